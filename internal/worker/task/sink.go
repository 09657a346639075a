package task

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/worker/store"
)

// maxPutBytes limits the records of one Put, whose decoded form is larger than their bytes.
const maxPutBytes = 4 << 20

// waitingForSink is Details.WaitingFor during Put and Flush.
const waitingForSink = "the connector, to write records"

const (
	notCommitted  = -1 // differs from every offset, so that the first commit is always sent
	noLeaderEpoch = -1
)

// sink implements connect.SinkTask.
//
// One goroutine polls, calls the connector and commits. The consumer's rebalance callbacks run on
// another, but only between polls, when consume calls AllowRebalance.
type sink struct {
	Config
	pipeline     *pipeline
	graceCtx     context.Context // for commits; ends when the grace period is over
	workCtx      context.Context // for the connector's calls
	deadProducer *kgo.Client     // nil without a dead-letter topic
	lag          lag
	fetch        *fetchSizer
	merge        *merge // nil unless the sink has a Merger; guarded by mu
	audit        *audit // nil unless it is an AuditingSink

	// mu is held by the poll loop and by the consumer's rebalance callbacks.
	mu         sync.Mutex
	sink       connect.Sink // nil once closed
	partitions map[connect.TopicPartition]*partition
	starts     map[connect.TopicPartition]int64 // where the consumer began; negative at the start of the log
	pending    map[connect.TopicPartition]int64 // from the last Flush: the first offset that is still buffered
	active     time.Time                        // of the last assignment or record; zero before the group is joined

	rejects  sync.Mutex                     // a sink may call Reject from several goroutines
	batch    []*kgo.Record                  // of the current Put
	index    map[connect.Origin]*kgo.Record // batch by origin; built by the first Reject
	deadErr  error                          // the first failure; set by promises, and read after deadSent.Wait
	deadSent sync.WaitGroup

	deadMu     sync.Mutex // held while a dead letter is produced
	deadLimits limits
}

// partition is the progress in an assigned partition. safe is behind next while a BufferedSink
// holds records that it has not written.
type partition struct {
	next       int64 // after the last record that was delivered or skipped
	safe       int64 // the offset to commit
	committed  int64 // notCommitted until this task has, because the group may have no offset
	end        int64 // the high watermark of the last fetch
	use        topicUse
	assignment connect.Assignment // set by the first fetch
	// nextEpoch is the leader epoch of the record before next, and safeEpoch what it was when safe last
	// reached next. Both are nil until then.
	nextEpoch, safeEpoch *int32
	fetched              bool
}

// runSink stops in three stages: running ends the polling, work ends the connector's calls, and
// graceCtx ends the commit and the Kafka clients.
func runSink(ctx context.Context, cfg Config, p *pipeline) (err error) {
	running, stop := context.WithCancel(ctx)
	defer stop()
	graceCtx, end := Linger(running, cfg.Grace)
	defer end()
	// A Put in progress may finish within half of the grace period, so that a stop causes no duplicates.
	work, endWork := Linger(running, cfg.Grace/2)
	defer endWork()

	s := &sink{
		Config:     cfg,
		pipeline:   p,
		graceCtx:   graceCtx,
		workCtx:    work,
		starts:     map[connect.TopicPartition]int64{},
		partitions: map[connect.TopicPartition]*partition{},
		lag:        lag{meter: cfg.Meter},
	}
	if err := s.openDeadLetters(running); err != nil {
		return err
	}
	if s.deadProducer != nil {
		defer closeWith(graceCtx, s.deadProducer.Close)()
	}
	if s.sink, err = cfg.Spec.Connector.Sink(work, cfg.Env, s); err != nil {
		return err
	}

	if _, ok := s.sink.(connect.CommittingSink); ok {
		s.lag.pending = true
		s.CommitInterval = min(s.CommitInterval, committingInterval)
	}
	s.merge = newMerge(s)
	s.audit = newAudit(s)
	s.fetch = newFetchSizer(cfg.Consumer.Config)
	consumer, err := cfg.Consumer.Open(append(
		slices.Concat(consumerOptions(cfg), s.fetch.options()),
		kgo.WithContext(graceCtx),
		kgo.AdjustFetchOffsetsFn(s.startAt),
		kgo.OnPartitionsAssigned(s.assigned),
		kgo.OnPartitionsRevoked(s.revoked),
		kgo.OnPartitionsLost(s.lost),
	)...)
	if err != nil {
		return errors.Join(err, s.sink.Close())
	}
	defer consumer.CloseAllowingRebalance()
	var watcher sync.WaitGroup
	defer watcher.Wait()
	watcher.Go(func() { s.lag.watch(running, kadm.NewClient(consumer)) })

	err = Protect(func() error { return s.consume(running, work, consumer) })
	if ctx.Err() != nil {
		err = nil
	}
	stop()

	// Commit after a failure too, so that the next attempt does not repeat what has been written.
	s.mu.Lock()
	defer s.mu.Unlock()
	s.commitBuffered()
	if failed := s.commit(consumer); failed != nil && ctx.Err() != nil {
		err = &StopError{failed}
	}
	if closeErr := Protect(s.sink.Close); closeErr != nil {
		s.Env.Log.Warn("cannot close the sink", "error", closeErr)
	}
	s.sink = nil // closing the consumer still calls revoked
	return err
}

func (s *sink) consume(ctx, work context.Context, consumer *kgo.Client) error {
	most := int(s.Consumer.Config.Int("max.poll.records"))
	budget := s.Consumer.Config.Millis("max.poll.interval.ms") / 4
	limit := most
	lastCommit := time.Now()
	for ctx.Err() == nil {
		// A poll ends even without records, so that flushes and commits continue on idle topics.
		poll, cancel := context.WithTimeout(ctx, s.pollTimeout())
		fetches := consumer.PollRecords(poll, limit)
		cancel()

		started := time.Now()
		if err := s.process(work, fetches); err != nil {
			return err
		}
		limit = nextPollLimit(limit, most, fetches.NumRecords(), time.Since(started), budget)
		if time.Since(lastCommit) >= s.CommitInterval {
			s.mu.Lock()
			_ = s.commit(consumer) // after a failure, the next commit sends the same offsets
			s.mu.Unlock()
			lastCommit = time.Now()
		}
		consumer.AllowRebalance()
	}
	return nil
}

func (s *sink) pollTimeout() time.Duration {
	const shortest = 50 * time.Millisecond
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.merge != nil && s.merge.records > 0 {
		return shortest // the records may become due without a fetch
	}
	return min(time.Second, max(s.CommitInterval, shortest))
}

// nextPollLimit keeps the time for a poll's records within budget, given that n records took elapsed.
// A task that delays a rebalance for max.poll.interval.ms is removed from the group and cannot
// commit. When it joins again, the same happens to the next task, and records repeat without end.
func nextPollLimit(limit, most, n int, elapsed, budget time.Duration) int {
	fit := int(min(float64(n)*float64(budget)/float64(max(elapsed, 1)), float64(most)))
	if n > 0 && elapsed > budget {
		return max(fit, 1)
	}
	return max(fit, limit)
}

// process delivers the records of one poll, which may have none.
func (s *sink) process(ctx context.Context, fetches kgo.Fetches) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.audit != nil {
		if err := s.audit.process(ctx, fetches); err != nil {
			return err
		}
	}
	now := time.Now()
	fetches.EachPartition(func(f kgo.FetchTopicPartition) {
		if len(f.Records) == 0 {
			return
		}
		tp := connect.TopicPartition{Topic: f.Topic, Partition: f.Partition}
		if s.partitions[tp] == nil {
			first := f.Records[0].Offset
			if s.audit != nil {
				first = s.audit.startOf(tp, first)
			}
			s.partitions[tp] = &partition{next: first, safe: first, committed: notCommitted}
		}
		s.partitions[tp].end = f.HighWatermark
		s.active = now
		s.Meter.use(f.Topic, &s.partitions[tp].use, now.UnixMilli())
	})

	s.describeAssignments(fetches)
	// A task that has joined its group and has had no records for a while counts as healthy, because
	// no Put will prove it.
	idle := !s.active.IsZero() && now.Sub(s.active) > settleTime/2
	if len(s.partitions) > 0 || idle { // otherwise the lag is not known yet
		s.lag.update(s.partitions)
	}

	if s.merge != nil {
		if err := s.merge.process(ctx, fetches); err != nil {
			return err
		}
		idle = idle && s.merge.records == 0
	}
	records := fetches.Records()
	if len(records) == 0 || s.merge != nil {
		records = nil
		if err := s.flush(ctx); err != nil {
			return err
		}
		if idle {
			s.Healthy()
		}
	}
	for len(records) > 0 {
		n := 0
		bytes := int64(0)
		for ; n < len(records) && bytes < maxPutBytes; n++ {
			bytes += size(records[n])
		}
		if err := s.deliver(ctx, records[:n]); err != nil {
			return err
		}
		records = records[n:]
	}
	return s.fetchError(fetches)
}

// fetchError returns the first error that the consumer does not recover from by itself.
func (s *sink) fetchError(fetches kgo.Fetches) error {
	for _, f := range fetches.Errors() {
		var loss *kgo.ErrDataLoss
		var session *kgo.ErrGroupSession

		// The consumer joins its group again after a network error or a retriable error code.
		transient := errors.As(f.Err, &session) && errclass.Rejoinable(f.Err)
		switch err := s.reading(f.Topic).Explain(f.Err); {
		case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled): // the end of a poll
		case transient, errors.As(err, &loss), errors.Is(err, kerr.UnknownMemberID),
			errors.Is(err, kerr.IllegalGeneration):
			s.Meter.SetError(err.Error())
			s.Env.Log.Warn("the consumer reported an error and continues", "error", err)
		case errors.Is(err, kgo.ErrMaxDecompress):
			return fmt.Errorf(
				"record batch too large: the next one of %s-%d has more than %d bytes after decompression; "+
					"raise consumer.override.max.partition.fetch.bytes, 64 times which is the limit",
				f.Topic,
				f.Partition,
				s.fetch.maxBatch(),
			)
		case session != nil:
			return fmt.Errorf("consumer group %s: %w", ConsumerGroup(s.Env.Connector, s.Consumer.Config), err)
		case f.Topic == "":
			return fmt.Errorf("cannot consume: %w", err)
		case f.Partition < 0:
			return fmt.Errorf("cannot consume topic %s: %w", f.Topic, err)
		default:
			return fmt.Errorf("cannot consume %s-%d: %w", f.Topic, f.Partition, err)
		}
	}
	return nil
}

func (s *sink) reading(topic string) store.Use {
	return store.Use{Operation: "Read", Topic: topic, Group: ConsumerGroup(s.Env.Connector, s.Consumer.Config)}
}

func origin(r *kgo.Record) connect.Origin {
	return connect.Origin{
		TopicPartition: connect.TopicPartition{Topic: r.Topic, Partition: r.Partition},
		Offset:         r.Offset,
	}
}

// convert returns the records for the sink. If one fails, it returns those before it, and how many
// records of the batch they account for.
func (s *sink) convert(ctx context.Context, batch []*kgo.Record) (records []*connect.SinkRecord, n int, _ error) {
	records = make([]*connect.SinkRecord, 0, len(batch))
	var assignment connect.Assignment
	for i, in := range batch {
		if i == 0 || batch[i-1].Partition != in.Partition || batch[i-1].Topic != in.Topic {
			assignment = s.partitions[origin(in).TopicPartition].assignment
		}
		if in.Attrs.IsControl() {
			continue
		}
		out, failure := s.decode(ctx, in, assignment)
		if failure != nil {
			if err := s.skip(ctx, in, failure); err != nil {
				return records, i, err
			}
			if s.audit != nil {
				s.audit.sink.Skipped(origin(in))
			}
		} else if out != nil {
			records = append(records, out)
		}
	}
	return records, len(batch), nil
}

// decode runs the converters and transforms. It returns no record if one fails or filters it out.
func (s *sink) decode(
	ctx context.Context, in *kgo.Record, assignment connect.Assignment,
) (*connect.SinkRecord, *RecordError) {
	out := &connect.SinkRecord{
		Origin:      origin(in),
		Size:        int(size(in)),
		LeaderEpoch: in.LeaderEpoch,
		Assignment:  assignment,
	}
	keep, failure := s.pipeline.decode(ctx, in, out)
	if failure != nil {
		keep, failure = s.pipeline.retry(ctx, failure, func() (bool, *RecordError) {
			return s.pipeline.decode(ctx, in, out)
		})
	}
	if failure != nil || !keep {
		return nil, failure
	}
	return out, nil
}

// deliver writes a batch. The records before a bad one are still written, so that the task
// restarts at the bad record.
func (s *sink) deliver(ctx context.Context, batch []*kgo.Record) error {
	records, n, bad := s.convert(ctx, batch) // n includes control, filtered and skipped records
	return s.write(ctx, batch[:n], records, bad)
}

// write passes the converted records of a batch to the sink, and advances past the batch. bad is the
// error of the record that follows it, or nil.
func (s *sink) write(ctx context.Context, batch []*kgo.Record, records []*connect.SinkRecord, bad error) error {
	if len(records) > 0 {
		s.batch = batch
		s.index = nil

		count := len(records)
		bytes := totalSize(records)
		first := records[0].Origin
		skipped := s.Meter.skipped.Load()

		err := s.put(ctx, records)
		s.batch = nil
		s.index = nil
		if written := s.keepWritten(records, err); written > 0 {
			s.countWritten(written, totalSize(records[:written]), skipped)
			if written < count {
				count -= written
				first = records[written].Origin
			}
		}
		if failure := (*RecordError)(nil); errors.As(err, &failure) {
			return err
		} else if err != nil {
			return fmt.Errorf("cannot write %d records starting with %s: %w", count, first, err)
		}
		s.countWritten(count, bytes, skipped)
	}

	// Advance each partition past its last record in the batch, once nothing of it can be lost.
	if err := s.awaitDeadLetters(); err != nil {
		return err
	}
	for i, r := range batch {
		if i == len(batch)-1 || batch[i+1].Partition != r.Partition || batch[i+1].Topic != r.Topic {
			p := s.partitions[origin(r).TopicPartition]
			p.next = r.Offset + 1
			p.nextEpoch = new(r.LeaderEpoch)
		}
	}
	if err := s.flush(ctx); err != nil {
		return err
	}
	s.lag.update(s.partitions)
	if bad == nil {
		s.Healthy()
	}
	return bad
}

func totalSize(records []*connect.SinkRecord) (bytes int) {
	for _, r := range records {
		bytes += r.Size
	}
	return bytes
}

// countWritten adds the records of a Put to the meter, except those that the sink rejected during
// it. skipped is the meter's count of skipped records before the Put.
func (s *sink) countWritten(records, bytes int, skipped int64) {
	s.Meter.records.Add(max(0, int64(records)-(s.Meter.skipped.Load()-skipped)))
	s.Meter.bytes.Add(int64(bytes))
	s.Meter.lastRecord.Store(time.Now().UnixMilli())
}

// keepWritten makes the records that a failed Put has written safe to commit, and returns their number.
//
// It does not apply to a BufferedSink, where only Flush tells what is stored.
func (s *sink) keepWritten(records []*connect.SinkRecord, err error) int {
	var partial connect.PartialError
	_, buffered := s.sink.(connect.BufferedSink)
	if buffered || !errors.As(err, &partial) || s.awaitDeadLetters() != nil {
		return 0
	}
	written := records[:max(0, min(partial.Written, len(records)))]
	for _, r := range written {
		p := s.partitions[r.Origin.TopicPartition]
		p.next = r.Origin.Offset + 1
		p.safe = r.Origin.Offset + 1
	}
	return len(written)
}

func (s *sink) put(ctx context.Context, records []*connect.SinkRecord) error {
	defer s.Meter.await(waitingForSink)()
	return s.sink.Put(ctx, records)
}

// flush determines the offsets that are safe to commit.
func (s *sink) flush(ctx context.Context) error {
	if buffered, ok := s.sink.(connect.BufferedSink); ok {
		defer s.Meter.await(waitingForSink)()
		pending, err := buffered.Flush(ctx)
		if err != nil {
			return err
		}
		s.pending = maps.Clone(pending)
	}
	for tp, p := range s.partitions {
		p.safe = p.next
		if first, ok := s.pending[tp]; ok {
			p.safe = min(first, p.next)
		}
		if p.safe == p.next {
			p.safeEpoch = p.nextEpoch
		}
	}
	return nil
}

// commit stores the safe offsets. A failure only causes duplicates later, so it does not fail the
// task. The coordinator rejects the commit of a zombie. The caller holds s.mu.
func (s *sink) commit(consumer *kgo.Client) error {
	changed := map[connect.TopicPartition]kgo.EpochOffset{}
	for tp, p := range s.partitions {
		if p.safe != p.committed {
			changed[tp] = kgo.EpochOffset{Epoch: s.epochToCommit(p), Offset: p.safe}
		}
	}
	ctx := s.graceCtx
	committed := func() {}
	if s.audit != nil {
		ctx, committed = s.audit.extend(ctx, changed)
	}
	if len(changed) == 0 {
		return nil
	}
	offsets := map[string]map[int32]kgo.EpochOffset{}
	for tp, offset := range changed {
		if offsets[tp.Topic] == nil {
			offsets[tp.Topic] = map[int32]kgo.EpochOffset{}
		}
		offsets[tp.Topic][tp.Partition] = offset
	}

	var failed error
	consumer.CommitOffsetsSync(
		ctx,
		offsets,
		func(_ *kgo.Client, _ *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
			failed = err
			if err != nil {
				return
			}
			for _, t := range resp.Topics {
				for _, p := range t.Partitions {
					if p.ErrorCode != 0 {
						failed = s.reading(t.Topic).Explain(kerr.ErrorForCode(p.ErrorCode))
					}
				}
			}
		},
	)
	if failed != nil {
		s.Env.Log.Warn("cannot commit offsets", "error", failed)
		s.Meter.SetError("cannot commit offsets: " + failed.Error())
		return failed
	}

	for _, p := range s.partitions {
		p.committed = p.safe
	}
	committed()
	s.Meter.lastCommit.Store(time.Now().UnixMilli())
	return nil
}

// pinLatest resolves auto.offset.reset=latest for newly assigned partitions, so that the next commit
// stores the result. Otherwise each restart would skip the records that arrived before it.
func (s *sink) pinLatest(
	ctx context.Context, offsets map[string]map[int32]kgo.Offset,
) (map[string]map[int32]kgo.Offset, error) {
	if s.Consumer.Config.String("auto.offset.reset") != "latest" {
		return offsets, nil
	}
	admin := kadm.NewClient(s.fetch.client)
	list := admin.ListEndOffsets
	if s.Consumer.Config.String("isolation.level") == "read_committed" {
		list = admin.ListCommittedOffsets
	}
	for topic, partitions := range offsets {
		var ends kadm.ListedOffsets
		for p, offset := range partitions {
			// A partition with a committed offset needs no reset.
			if offset.EpochOffset().Offset >= 0 {
				continue
			}
			if ends == nil {
				ends, _ = list(ctx, topic) // a partition that is missing is resolved by the consumer
			}
			if end, ok := ends.Lookup(topic, p); ok && end.Err == nil && end.Offset >= 0 {
				partitions[p] = kgo.NewOffset().At(end.Offset)
				s.mu.Lock()
				s.partitions[connect.TopicPartition{Topic: topic, Partition: p}] = &partition{
					next:      end.Offset,
					safe:      end.Offset,
					committed: notCommitted,
					end:       end.Offset,
				}
				s.mu.Unlock()
			}
		}
	}
	return offsets, nil
}

func (s *sink) assigned(context.Context, *kgo.Client, map[string][]int32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.active = time.Now()
}

func (s *sink) revoked(ctx context.Context, consumer *kgo.Client, topics map[string][]int32) {
	s.mu.Lock()
	if s.sink != nil && len(topics) > 0 {
		s.commitBuffered()
		_ = s.commit(consumer) // the next owner repeats the records
	}
	s.mu.Unlock()
	s.lost(ctx, consumer, topics)
}

// lost forgets partitions without a commit, because they may have another owner already.
func (s *sink) lost(_ context.Context, _ *kgo.Client, topics map[string][]int32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var all []connect.TopicPartition
	for topic, partitions := range topics {
		for _, p := range partitions {
			tp := connect.TopicPartition{Topic: topic, Partition: p}
			all = append(all, tp)
			delete(s.partitions, tp)
			delete(s.starts, tp)
			if s.audit != nil {
				delete(s.audit.partitions, tp)
			}
			if s.merge != nil {
				s.merge.forget(tp)
			}
		}
	}
	if buffered, ok := s.sink.(connect.BufferedSink); ok && len(all) > 0 {
		if err := Protect(func() error {
			buffered.Revoke(all)
			return nil
		}); err != nil {
			s.Env.Log.Error("the sink failed to release partitions", "error", err)
		}
	}
}
