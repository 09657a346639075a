package catalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/client/follower"
	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/kafka/model"
)

const (
	topic           = model.IcebergTopic
	transactionalID = "ottla-iceberg"

	usualReplicas = 3
	// segmentBytes bounds the uncompacted part of the topic, which an instance reads when it starts.
	segmentBytes       = "16777216"
	transactionTimeout = 15 * time.Second
	maxEntries         = 100_000
	maxRecordBytes     = 512 << 10

	minBackoff = 20 * time.Millisecond
	maxBackoff = 500 * time.Millisecond
)

// A store follows the topic and appends to it.
type store struct {
	options  []kgo.Opt
	log      *slog.Logger
	follower *follower.Follower

	mu    sync.RWMutex // never held across I/O
	state *state
	// awaited is the sequence number of this instance's last attempt at a transaction. winner is the ID of the
	// change that got that number, once it has been read.
	awaited int64
	winner  string

	turn       chan struct{} // a lock on the fields below
	writer     *kgo.Client   // nil, or the client that last held the transactional ID
	lastChange string        // the ID of the writer's last change
}

func clientOptions(cfg Config) []kgo.Opt {
	return slices.Concat(cfg.ClientOptions, []kgo.Opt{
		kgo.ClientID("ottla-iceberg-catalog"),
		kgo.DefaultProduceTopic(topic),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerLinger(0),
		kgo.MetadataMinAge(100 * time.Millisecond),
	})
}

// prepareTopic reports whether the topic exists, and is an error if its settings would lose records.
func prepareTopic(ctx context.Context, cfg Config, create bool) (exists bool, _ error) {
	cl, err := kgo.NewClient(clientOptions(cfg)...)
	if err != nil {
		return false, err
	}
	defer cl.Close()
	admin := kadm.NewClient(cl)
	err = retry(ctx, func() error {
		meta, err := admin.Metadata(ctx, topic)
		if err != nil {
			return err
		}
		found := meta.Topics[topic]
		exists = found.Err == nil
		switch missing := errors.Is(found.Err, kerr.UnknownTopicOrPartition); {
		case missing && create:
			configs := map[string]*string{"cleanup.policy": new("compact"), "segment.bytes": new(segmentBytes)}
			_, err := admin.CreateTopic(ctx, 1, replicas(len(meta.Brokers)), configs, topic)
			exists = err == nil
			return err
		case missing:
			return nil
		case found.Err != nil:
			return found.Err
		case len(found.Partitions) != 1:
			return permanent{fmt.Errorf("it has %d partitions and must have one", len(found.Partitions))}
		}
		return checkCompacted(ctx, admin)
	})
	if err != nil {
		return false, fmt.Errorf("topic %s: %w", topic, err)
	}
	return exists, nil
}

// replicas returns the topic's replication factor. A cluster that is starting does not list all of its brokers yet,
// so their number must not lower it. With the brokers' default, creation fails until enough of them are up.
func replicas(brokers int) int16 {
	const brokersDefault = -1
	if brokers < usualReplicas {
		return brokersDefault
	}
	return usualReplicas
}

func checkCompacted(ctx context.Context, admin *kadm.Client) error {
	all, err := admin.DescribeTopicConfigs(ctx, topic)
	if err != nil {
		return err
	}
	configs, err := all.On(topic, nil)
	for _, c := range configs.Configs {
		if c.Key == "cleanup.policy" && c.MaybeValue() != "compact" {
			return permanent{fmt.Errorf("cleanup.policy is %s, so retention would delete tables; set it to compact",
				c.MaybeValue())}
		}
	}
	return cmp.Or(err, configs.Err)
}

func openStore(cfg Config) (_ *store, err error) {
	s := &store{options: clientOptions(cfg), log: cfg.Log, state: newState(), turn: make(chan struct{}, 1)}
	s.follower, err = follower.Start(follower.Config{Topic: topic, Options: s.options, Apply: s.apply})
	return s, err
}

// permanent marks an error that another attempt would repeat.
type permanent struct{ error }

func (p permanent) Unwrap() error { return p.error }

func isPermanent(err error) bool {
	if isLoss(err) || errors.As(err, new(permanent)) || errors.Is(err, follower.ErrClosed) || fetch.IsCorrupt(err) {
		return true
	}
	return slices.ContainsFunc([]error{
		kerr.TopicAuthorizationFailed, kerr.TransactionalIDAuthorizationFailed, kerr.ClusterAuthorizationFailed,
		kerr.SaslAuthenticationFailed, kerr.MessageTooLarge, kerr.PolicyViolation,
	}, func(code error) bool { return errors.Is(err, code) })
}

// retry repeats try with random back-off, so that instances that fence each other make progress.
func retry(ctx context.Context, try func() error) error {
	var last error
	for limit := minBackoff; ; limit = min(2*limit, maxBackoff) {
		err := try()
		if err == nil || isPermanent(err) {
			return err
		}
		if last == nil || ctx.Err() == nil {
			last = err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%w; last error: %w", ctx.Err(), last)
		case <-time.After(rand.N(limit)): //nolint:gosec // jitter
		}
	}
}

func (s *store) apply(records []*kgo.Record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range records {
		if err := s.state.replay(r); err != nil {
			s.log.Warn("skipping an invalid record of the catalog's topic", "offset", r.Offset, "error", err)
		}
		if s.state.header.Sequence == s.awaited {
			s.winner = s.state.header.Change
		}
	}
}

// view calls read with the current state, which read must neither modify nor keep.
func (s *store) view(read func(*state) error) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return read(s.state)
}

func (s *store) header() header {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.state.header
}

func (s *store) table(id iceberg.Identifier) (tableEntry, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.state.table(id)
}

// catchUp waits until the state has every change that any instance has acknowledged.
func (s *store) catchUp(ctx context.Context) error {
	return retry(ctx, func() error { return s.sync(ctx, fetch.ReadCommitted) })
}

func (s *store) sync(ctx context.Context, isolation fetch.Isolation) error {
	if err := s.follower.Sync(ctx, isolation); err != nil {
		return fmt.Errorf("reading topic %s: %w", topic, err)
	}
	return s.view(func(current *state) error {
		h := current.header
		if h.Version > formatVersion {
			return permanent{fmt.Errorf("topic %s has format version %d; upgrade Ottla", topic, h.Version)}
		}
		if current.entries() != h.Entries {
			return lossf("topic %s has %d of its %d namespaces and tables", topic, current.entries(), h.Entries)
		}
		return nil
	})
}

// oldestOffset returns the lowest offset of a record that compaction must keep, or limit if that is lower.
func (s *store) oldestOffset(limit int64) int64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, offset := range s.state.offsets {
		limit = min(limit, offset)
	}
	return limit
}

// A decision returns the edits of a transaction, and may change the next header. It does no I/O.
type decision func(current *state, next *header) ([]edit, error)

// A transaction is a decision on its way into the topic.
type transaction struct {
	decide decision
	// undecided is the ID of an attempt whose commit was requested, until its outcome is known.
	undecided string
}

// update commits a decision, which it may evaluate several times. If it returns nil, every instance serves the
// change. If it returns any error but iceberg.ErrCommitUnknown, the change has not been made and never will be.
func (s *store) update(ctx context.Context, decide decision) error {
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return unavailable(fmt.Errorf("waiting for other changes: %w", ctx.Err()))
	}
	t := transaction{decide: decide}
	var rejection error
	err := retry(ctx, func() (err error) {
		rejection, err = s.attempt(ctx, &t)
		if err != nil {
			s.dropWriter()
		}
		return err
	})
	if err != nil && t.undecided != "" {
		return fmt.Errorf("%w: %w", iceberg.ErrCommitUnknown, err)
	}
	return cmp.Or(unavailable(err), rejection)
}

// attempt holds the transactional ID from before it reads until it commits. A client is never used after an error,
// because it could take the ID back without reading again.
func (s *store) attempt(ctx context.Context, t *transaction) (rejection, err error) {
	if err := s.follower.Err(); err != nil {
		return nil, err
	}
	if s.header().Change != s.lastChange { // another instance has fenced the writer
		s.dropWriter()
	}
	// An open transaction would mean that the writer has been fenced. It then fails sooner if it does not wait.
	isolation := fetch.ReadCommitted
	if s.writer == nil {
		isolation = fetch.ReadUncommitted
		own := []kgo.Opt{kgo.TransactionalID(transactionalID), kgo.TransactionTimeout(transactionTimeout)}
		s.writer, err = kgo.NewClient(slices.Concat(s.options, own)...)
		if err != nil {
			return nil, permanent{err}
		}
	}
	writer := s.writer
	release := context.AfterFunc(ctx, writer.Close) // a produce request in flight ignores ctx
	defer func() {
		if !release() {
			s.writer = nil
		}
	}()
	// This ends any earlier transaction. Reading to the end of the log then shows whether that was committed.
	if _, _, err := writer.ProducerID(ctx); err != nil {
		return nil, fmt.Errorf("initializing the transactional ID %s: %w", transactionalID, err)
	}
	if err := s.sync(ctx, isolation); err != nil {
		return nil, err
	}
	if committed, err := s.resolve(t); committed || err != nil {
		return nil, err
	}
	records, rejection := s.prepare(t.decide)
	if len(records) == 0 {
		return rejection, nil
	}
	if err := writer.BeginTransaction(); err != nil {
		return nil, err
	}
	if err := writer.ProduceSync(ctx, records...).FirstErr(); err != nil {
		return nil, fmt.Errorf("writing to topic %s: %w", topic, err)
	}
	t.undecided = s.lastChange
	if err := client.Commit(ctx, writer); err != nil {
		return nil, err
	}
	// Only once the records can be read does every instance serve them.
	return nil, s.follower.Await(ctx, 0, records[len(records)-1].Offset+1)
}

// resolve reports whether the transaction's previous attempt was committed although it failed.
func (s *store) resolve(t *transaction) (committed bool, _ error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	switch {
	case t.undecided == "":
		return false, nil
	case s.winner == t.undecided:
		return true, nil
	case s.winner == "" && s.state.header.Sequence > s.awaited:
		return false, permanent{errors.New("compaction has removed the record that would show it")}
	}
	t.undecided = ""
	return false, nil
}

// prepare evaluates a decision. It returns no records if that changes nothing.
func (s *store) prepare(decide decision) ([]*kgo.Record, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := s.state.header
	edits, err := decide(s.state, &next)
	if err != nil || len(edits) == 0 && reflect.DeepEqual(next, s.state.header) {
		return nil, err
	}
	next.Version = formatVersion
	next.Sequence++
	next.Change = iceberg.NewUUID()
	next.Entries = s.state.entriesAfter(edits)
	if next.Entries > maxEntries {
		return nil, invalid("the catalog is full: it has %d namespaces and tables", maxEntries)
	}
	records := encode(edits, next)
	for _, r := range records {
		if n := len(r.Key) + len(r.Value); n > maxRecordBytes {
			return nil, invalid("the catalog's record would have %d bytes, and the limit is %d", n, maxRecordBytes)
		}
	}
	s.awaited = next.Sequence
	s.winner = ""
	s.lastChange = next.Change
	return records, nil
}

func (s *store) dropWriter() {
	if s.writer != nil {
		s.writer.Close()
		s.writer = nil
	}
}

// close waits for a running update, which fails once the follower has stopped.
func (s *store) close() {
	s.follower.Close()
	s.turn <- struct{}{}
	s.dropWriter()
	<-s.turn
}
