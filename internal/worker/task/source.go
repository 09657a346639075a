package task

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/repair"
	"ottla.dev/ottla/internal/sys/wakeup"
	"ottla.dev/ottla/internal/worker/store"
)

const (
	// recordOverhead is the memory that a buffered record takes besides its data.
	recordOverhead = 320

	// waitingForAcks is Details.WaitingFor while the buffer is full or a commit drains it.
	waitingForAcks = "Kafka, to acknowledge records"
)

var (
	errStopped     = errors.New("the task has stopped")
	errStopTimeout = errors.New("timeout waiting for Kafka to acknowledge records and offsets while stopping")
)

// source runs one attempt of a source task, and implements connect.SourceTask. The connector calls Emit with a record
// and its position, such as a line and its offset in a file. The task converts and produces the record, and stores the
// position only after Kafka has acknowledged all records up to it, so that a restart skips nothing.
//
// Records are not tracked one by one. The records between two commits form a commitWindow, which counts how many are
// unacknowledged and keeps the last position of each source partition; see commit.go.
//
// Three kinds of goroutines use it: the connector's, which call Emit; commitPeriodically; and the
// producer's, which calls acknowledged. A commit may wait for acknowledgements while it holds mu,
// so acknowledged must never take mu.
type source struct {
	Config
	pipeline *pipeline
	producer *kgo.Client
	admin    *kadm.Client
	graceCtx context.Context         // ends when the grace period is over
	fail     context.CancelCauseFunc // ends the context of the connector's Source function
	failed   atomic.Pointer[error]   // the first error that lost a record
	buffer   *buffer
	unused   sync.Pool    // of *outgoing
	limits   sync.Map     // the largest record by topic, as int32; the producer reads it without mu
	commits  atomic.Int64 // how many commits have succeeded
	synced   atomic.Int64 // the value of commits at the last Sync of Offsets
	onCommit atomic.Pointer[[]func(connect.Position)]
	stopping atomic.Bool // the source has returned

	capture       *Capture
	background    sync.WaitGroup // sweeps and requests
	tablesChanged wakeup.Signal  // nil without Config.WatchTables

	connected atomic.Bool
	settled   *time.Timer // reports a connected source without work as healthy

	committing sync.Mutex // serializes commits without transactions; taken before mu

	mu            sync.Mutex
	window        *commitWindow
	topics        map[string]*topic
	collisions    collisions
	sweeps        []*sweep
	last          *topic // the topic of the latest record; saves a map lookup
	closed        bool   // finish has started, so Emit fails
	positioned    bool   // some record has had a position
	lacksPosition bool   // the latest record has no position, so a restart would repeat it
	commitDue     bool   // a commit was postponed until the next record with a position
}

// topic is the state of a topic to which the source has written.
type topic struct {
	name string
	limits
	use        topicUse
	keyless    keylessOutcome
	hasHistory bool  // see keepHistory
	partitions int32 // see providePartition
}

// runSource runs a source until ctx ends, the source fails, or it reaches the end of its data.
func runSource(ctx context.Context, cfg Config, p *pipeline) error {
	running, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	graceCtx, end := Linger(running, cfg.Grace)
	defer end()
	s := &source{Config: cfg, pipeline: p, graceCtx: graceCtx, fail: fail, topics: map[string]*topic{}}
	s.buffer = &buffer{limit: cfg.Producer.Config.Int("buffer.memory"), freed: wakeup.New()}
	s.window = s.newWindow()
	s.capture = &Capture{Config: cfg, source: s, running: running}
	cfg.Meter.buffer.Store(s.buffer)

	// The clients outlive running by the grace period, so that a stopping task can still commit.
	admin, err := cfg.Admin.Open(kgo.WithContext(graceCtx))
	if err != nil {
		return err
	}
	defer closeWith(graceCtx, admin.Close)()
	s.admin = kadm.NewClient(admin)
	if err := s.openProducer(running); err != nil {
		return err
	}
	defer closeWith(graceCtx, s.producer.Close)()
	if err := s.takeOver(running); err != nil {
		return err
	}
	s.settled = time.AfterFunc(math.MaxInt64, s.Healthy) // Connected starts it
	if !cfg.Spec.Connector.Connects {
		s.Connected()
	}

	if cfg.WatchTables != nil {
		s.tablesChanged = wakeup.New()
		s.background.Go(func() { cfg.WatchTables(running, s.tablesChanged) })
	}
	var committer sync.WaitGroup
	committer.Go(func() { s.commitPeriodically(running) })
	err = Protect(func() error { return cfg.Spec.Connector.Source(running, cfg.Env, s) })
	s.settled.Stop()
	finished := err == nil && running.Err() == nil
	if ctx.Err() != nil {
		err = nil // the source was told to stop
	}
	// Make the last commit. A source that has finished by itself may take as long as it needs for that.
	if !finished {
		fail(nil) // starts the grace period
	}
	commitErr := s.finish(finished)
	fail(nil)
	committer.Wait()
	s.background.Wait()

	// After abort, the source sees only a canceled context; report the cause instead.
	if lost := s.failed.Load(); lost != nil && (err == nil || errors.Is(err, context.Canceled)) {
		err = *lost
	}
	if err = cmp.Or(err, commitErr); err != nil && ctx.Err() != nil {
		return &StopError{err}
	}
	return err
}

// Connected reports that the source has reached its system. Connectors call it through connect.Connected.
func (s *source) Connected() {
	if !s.connected.Swap(true) {
		s.Started()
		s.settled.Reset(settleTime)
	}
}

// takeOver fences the task's predecessor and then reads its offsets.
//
// In the other order, the predecessor could still commit after the read, and its open transaction
// would block Sync.
func (s *source) takeOver(ctx context.Context) error {
	defer s.Meter.await("Kafka, to read the committed offsets")()
	if s.TransactionalID != "" {
		if err := store.InitProducer(ctx, s.producer); err != nil {
			return fmt.Errorf("cannot initialize transactional ID %s: %w",
				s.TransactionalID, store.Use{TransactionalID: s.TransactionalID}.Explain(err))
		}
		if err := s.Fenced(ctx); err != nil {
			return err
		}
	}
	return s.Offsets.Sync(ctx)
}

func (s *source) producerOptions() []kgo.Opt {
	cfg := s.Producer.Config
	opts := append(producerOptions(cfg, s.TransactionalID != ""), kgo.WithContext(s.graceCtx),
		kgo.ProducerBatchMaxBytesFn(func(topic string) int32 {
			if limit, ok := s.limits.Load(topic); ok {
				return limit.(int32)
			}
			return int32(cfg.Int("max.request.size"))
		}))
	if cfg.String("compression.type") == "zstd" {
		opts = append(opts, kgo.WithCompressor(&zstdCompressor{}))
	}
	if s.TransactionalID == "" {
		return opts
	}
	timeout := time.Minute + s.interval()
	if cfg.String("transaction.timeout.ms") != "" {
		timeout = cfg.Millis("transaction.timeout.ms")
	}
	return append(opts, kgo.TransactionalID(s.TransactionalID), kgo.TransactionTimeout(timeout))
}

// abort fails the task because a record or an offset may be lost. Nothing is committed afterwards.
//
// It returns the first such error, which need not be err.
func (s *source) abort(err error) error {
	if s.TransactionalID != "" && errclass.Fenced(err) {
		err = fmt.Errorf(
			"the producer was fenced, because another instance of the task started or its transaction timed out: %w",
			err)
	}
	if s.graceCtx.Err() != nil && (errors.Is(err, context.Canceled) || errors.Is(err, kgo.ErrClientClosed)) {
		err = errStopTimeout
	}
	s.failed.CompareAndSwap(nil, &err)
	s.fail(err)
	return *s.failed.Load()
}

// usable returns the error that prevents further records. The caller holds s.mu.
func (s *source) usable() error {
	if err := s.failed.Load(); err != nil {
		return *err
	}
	if s.closed {
		return errStopped
	}
	return nil
}

func (s *source) Offset(ctx context.Context, partition connect.SourcePartition, v any) (bool, error) {
	// A source must see its own commits, which Offsets knows only once it has read them back.
	if commits := s.commits.Load(); commits != s.synced.Load() {
		if err := s.Offsets.Sync(ctx); err != nil {
			return false, err
		}
		s.synced.Store(commits)
	}
	text := s.Offsets.Get(s.Env.Connector, []byte(partition))
	if text == nil {
		return false, nil
	}
	if err := json.Unmarshal(text, v); err != nil {
		return false, fmt.Errorf("invalid stored offset %.500s of partition %s: %w", text, partition, err)
	}
	return true, nil
}

func (s *source) Emit(ctx context.Context, r *connect.SourceRecord) error { return s.emit(ctx, r, nil) }

// emit implements Emit and EmitRow. row is nil for Emit.
func (s *source) emit(ctx context.Context, r *connect.SourceRecord, row *readRow) (err error) {
	// Back-pressure. The wait is outside s.mu, so that commits continue.
	if s.buffer.full() {
		done := s.Meter.await(waitingForAcks)
		s.buffer.wait(ctx, s.graceCtx)
		done()
	}
	if err := cmp.Or(ctx.Err(), s.graceCtx.Err()); err != nil {
		return err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	defer recoverTo(&err)
	if err := s.usable(); err != nil {
		return err
	}

	out := s.newOutgoing()
	original, keep, failure := s.pipeline.prepare(ctx, &r.Record, out)

	// Check that the record can be produced. Here, failure concerns only this record, while err fails the call.
	keep = keep && s.inspect(&out.Record, row)
	if keep {
		if failure, err = s.admit(ctx, &out.Record); err != nil {
			return err
		}
	}
	if keep && failure == nil {
		if err := s.providePartition(ctx, s.last, out.Partition, r.TopicPartitions); err != nil {
			return err
		}
	}
	if keep && failure == nil && r.NeedsHistory {
		if failure, err = s.keepHistory(ctx, s.last); err != nil {
			return err
		}
	}

	// The connector's callbacks get a bad record first. Without a callback that applies, errors.tolerance decides.
	if failure != nil {
		if r.NeedsTopic != nil && errors.Is(failure.Err, errCollision) {
			r.NeedsTopic(failure.Err)
			s.advance(r.Position)
			return nil
		}
		failure.Position = describe(r.Position, original.Topic)
		failure.key = original.Key
		failure.value = original.Value
		if r.Rejected != nil && !isRetriable(failure.Err) && ctx.Err() == nil {
			s.Meter.SetError(failure.Error())
			failure.key = original.Key
			failure.value = original.Value
			r.Rejected(failure)
			s.advance(r.Position)
			return nil
		}
		if err := s.pipeline.tolerate(ctx, failure, original.Key, original.Value); err != nil {
			return err
		}
	}

	return s.send(ctx, r, out, keep && failure == nil)
}

// send is the last step of emit. It produces the record if produced is set, and notes its position. The caller holds
// s.mu.
func (s *source) send(ctx context.Context, r *connect.SourceRecord, out *outgoing, produced bool) (err error) {
	// A filtered or skipped record is not produced, but its position counts all the same.
	switch {
	case produced && r.AllPartitions:
		err = s.broadcast(ctx, out, r)
	case produced && out.Key == nil && r.NeedsKey != nil:
		err = s.produceKeyless(out, r)
	case produced:
		err = s.produce(out, r.Done)
	default:
		s.reuse(out)
		if r.Done != nil {
			r.Done(connect.Origin{Offset: -1}, nil)
		}
	}
	if err != nil {
		return err
	}
	s.advance(r.Position)
	if s.commitDue && !s.lacksPosition {
		_ = s.commitTransaction() // a failure reaches this record through Done, and the next call through usable
	}
	return nil
}

func describe(p connect.Position, topic string) string {
	if p.Partition == "" {
		return "for topic " + topic
	}
	offset, _ := json.Marshal(p.Offset) // only for a message
	return fmt.Sprintf("for topic %s at source partition %s, offset %s", topic, p.Partition, offset)
}

// admit prepares the record's topic and checks that the record can be produced. A RecordError is
// subject to errors.tolerance, whereas a failure in the producer always fails the task. That is why
// the name and the size are checked here. The caller holds s.mu.
func (s *source) admit(ctx context.Context, r *kgo.Record) (*RecordError, error) {
	reject := func(err error) (*RecordError, error) {
		return &RecordError{Stage: "KAFKA_PRODUCE", Class: s.Spec.Connector.Class, Err: err}, nil
	}
	// Only the first record of a topic pays for the checks of its name and the requests to the cluster.
	if s.last == nil || s.last.name != r.Topic {
		if s.last = s.topics[r.Topic]; s.last == nil {
			if !validTopic(r.Topic) {
				return reject(fmt.Errorf(
					"invalid topic name %.300q: it must have 1 to 249 letters, digits, '.', '_' or '-'", r.Topic))
			}
			if err := s.collisions.check(ctx, s.admin, r.Topic); err != nil {
				return reject(err)
			}
			t, err := s.prepareTopic(ctx, r.Topic)
			if err != nil {
				return nil, err
			}
			s.last = t
			s.topics[r.Topic] = t
		}
	}

	if n := batchSize(r); n > s.last.record {
		return reject(fmt.Errorf("%w: %d bytes, and the limit is %d; %s",
			repair.ErrTooLarge, n, s.last.record, raiseLimits))
	}
	if err := s.last.flushIfFull(ctx, s.producer, s.Meter, r); err != nil {
		return nil, err
	}

	now := time.Now()
	if r.Timestamp.IsZero() {
		r.Timestamp = now
	}
	s.Meter.lastRecord.Store(now.UnixMilli())
	s.Meter.use(r.Topic, &s.last.use, now.UnixMilli())
	return nil, nil
}

func validTopic(name string) bool {
	for _, c := range []byte(name) {
		if !('a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '.' || c == '_' || c == '-') {
			return false
		}
	}
	return name != "" && name != "." && name != ".." && len(name) <= 249
}

// prepareTopic creates a topic if the config has topic.creation.* properties, and looks up the topic's size limits.
func (s *source) prepareTopic(ctx context.Context, name string) (*topic, error) {
	t, ok := s.Spec.NewTopic(name)
	if ok && s.CreateTopics {
		if err := t.Create(ctx, s.admin); err != nil {
			return nil, err
		}
	}
	t.Name = name
	l := topicLimits(ctx, s.admin, s.Producer.Config, t)
	s.limits.Store(name, int32(l.record))
	return &topic{name: name, limits: l}, nil
}

// produce adds a record to the current commit window and sends it. The caller holds s.mu.
func (s *source) produce(o *outgoing, done func(connect.Origin, error)) error {
	if err := s.begin(); err != nil {
		return err
	}
	o.window = s.window
	o.done = done
	o.memory = o.footprint()
	o.window.pending.Add(1)
	s.buffer.used.Add(o.memory)
	s.producer.Produce(s.graceCtx, &o.Record, o.promise)
	return nil
}

func (s *source) Advance(p connect.Position) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p.Partition != "" {
		s.advance(p)
	}
}

// advance notes the position of the latest record. The caller holds s.mu.
func (s *source) advance(p connect.Position) {
	if p.Partition == "" {
		// Some sources never give positions, and their transactions must not wait for a position.
		s.lacksPosition = s.positioned
		return
	}
	s.positioned = true
	s.lacksPosition = false
	if w := s.window; w.latest.Partition != p.Partition {
		w.saveLatest()
	}
	s.window.latest = p
}

func (s *source) OnCommit(f func(connect.Position)) {
	s.mu.Lock()
	defer s.mu.Unlock()

	// The list is copied on write, because committed reads it without s.mu.
	all := []func(connect.Position){f}
	if earlier := s.onCommit.Load(); earlier != nil {
		all = append(all, *earlier...)
	}
	s.onCommit.Store(&all)
}

func (s *source) Reject(where string, cause error) error {
	failure := RecordError{Stage: "TASK_POLL", Class: s.Spec.Connector.Class, Err: cause}
	if rejected, ok := errors.AsType[*RecordError](cause); ok { // from SourceRecord.Rejected
		failure = *rejected
	}
	failure.Position = hideRow(where, nil, nil) // it may be the row's key
	return s.pipeline.tolerate(s.graceCtx, &failure, failure.key, failure.value)
}

// buffer limits the bytes of unacknowledged records. It admits a record of any size while it is
// below the limit.
type buffer struct {
	limit int64
	used  atomic.Int64
	freed wakeup.Signal
}

func (b *buffer) full() bool { return b.used.Load() >= b.limit }

// wait returns when there is room or one of the contexts has ended.
func (b *buffer) wait(ctx, graceCtx context.Context) {
	defer b.freed.Raise() // for another waiter
	for b.full() {
		select {
		case <-b.freed:
		case <-ctx.Done():
			return
		case <-graceCtx.Done():
			return
		}
	}
}

func (b *buffer) release(n int64) {
	// Waking the source at three quarters lets it emit a run of records, not one per wake-up.
	if used, mark := b.used.Add(-n), b.limit/4*3; used < mark && used+n >= mark {
		b.freed.Raise()
	}
}
