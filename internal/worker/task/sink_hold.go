package task

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/sys/retry"
)

const (
	firstHoldRetry = 100 * time.Millisecond
	lastHoldRetry  = 4 * time.Second
	// After a retry that has written nothing, all retries pause for holdRetryPause times its duration. Slow failures
	// thus leave most of the time to the other topics.
	holdRetryPause = 4
	// maxRetryTime is how long retries may go on between two polls.
	maxRetryTime = time.Second
	// The consumer pauses a held topic once this many of its records or bytes are waiting.
	maxHeldRecords = 1000
	maxHeldBytes   = 256 << 10
)

// holds lets a connect.IsolatingSink go on when it cannot write one topic. Say the target rejects an order whose
// customer is still in another topic. That record and the later records of its topic then wait in memory, and their
// offsets do not advance. The other topics continue, so a retry finds the customer. No record is fetched twice.
//
// The holds are guarded by sink.mu. Every sink's records pass through this type, but only an IsolatingSink gets holds.
type holds struct {
	task      *sink
	enabled   bool
	topics    map[string]*hold
	notBefore time.Time // the earliest time for the next retry of any topic
	skips     skips

	// inherited are the held topics of the task's previous attempt. They stay in the status until this attempt has
	// reached them, or until inheritedUntil.
	inherited      []connectstatus.Table
	inheritedUntil time.Time
}

// A hold is the state of one topic whose records wait for a retry.
type hold struct {
	cause    error
	rejected *kgo.Record   // the bad record; nil if the failure concerns the whole topic
	records  []*kgo.Record // in the order in which they are to be written
	bytes    int64
	// recheck is set for an incomplete topic, which keeps no records; see holdIncomplete.
	recheck func(context.Context) error

	since    time.Time // when the hold started or last made progress
	retryAt  time.Time
	backoff  retry.Backoff
	retrying bool // the sink has the records, and has not failed again
	paused   bool
	shown    bool // the hold appears in the task's status
}

// A putError is an error of Put, as opposed to an error of the Flush after it.
type putError struct{ error }

func (e putError) Unwrap() error { return e.error }

func newHolds(s *sink) *holds {
	isolating, canIsolate := s.sink.(connect.IsolatingSink)
	// errors.tolerance=none is the default, but a user who sets it explicitly wants a bad record to fail the task.
	mustFail := s.Spec.Common.IsSet("errors.tolerance") && !s.pipeline.tolerant
	return &holds{
		task:           s,
		enabled:        canIsolate && isolating.IsolatesTopics() && !mustFail,
		topics:         map[string]*hold{},
		skips:          skips{allowed: map[connect.TopicPartition]span{}, done: map[connect.Origin]bool{}},
		inherited:      connectstatus.HeldOf(s.Meter.Details().Tables),
		inheritedUntil: time.Now().Add(settleTime),
	}
}

// waits reports whether the records of a topic must not reach the sink.
func (h *holds) waits(topic string) bool { return h.topics[topic] != nil && !h.topics[topic].retrying }

// isFull reports whether a topic is held and takes no more records.
func (h *holds) isFull(topic string) bool {
	t := h.topics[topic]
	return t != nil && (t.recheck != nil || len(t.records) >= maxHeldRecords || t.bytes >= maxHeldBytes)
}

// rejectedBy returns the bad record that has caused an error, if its topic should be held at that record. It returns
// nil if the record is not at fault, as during an outage of a schema registry, or if errors.tolerance=all handles bad
// records.
func (h *holds) rejectedBy(err error) *kgo.Record {
	failure, ok := errors.AsType[*RecordError](err)
	if !h.enabled || !ok || isRetriable(err) || h.task.pipeline.tolerant || h.task.workCtx.Err() != nil {
		return nil
	}
	return failure.fetched
}

// deliver converts and writes a batch. The records before a bad one are still written, so that the task resumes at the
// bad record.
func (h *holds) deliver(ctx context.Context, batch []*kgo.Record) error {
	for batch = h.divert(batch); len(batch) > 0; batch = h.divert(batch) {
		records, n, bad := h.task.convert(ctx, batch) // n includes control, filtered and skipped records
		// Include the bad record, so that write can start the hold with it.
		if h.rejectedBy(bad) != nil {
			n++
		}
		if err := h.write(ctx, batch[:n], records, bad); err != nil {
			return err
		}
		batch = batch[n:]
	}
	return nil
}

// divert adds the records of held topics to their holds, and returns the others.
func (h *holds) divert(batch []*kgo.Record) (others []*kgo.Record) {
	if len(h.topics) == 0 {
		return batch
	}
	for _, r := range batch {
		if h.waits(r.Topic) {
			t := h.topics[r.Topic]
			t.records = append(t.records, r)
			t.bytes += size(r)
		} else {
			others = append(others, r)
		}
	}
	return others
}

// write calls sink.write. If Put fails because of one topic, write holds that topic and tries again with the remaining
// records. bad is the conversion error that has ended the batch, or nil. If rejectedBy finds a record for bad, that
// record is the last of the batch.
func (h *holds) write(ctx context.Context, batch []*kgo.Record, records []*connect.SinkRecord, bad error) error {
	batch = h.divert(batch)
	if rejected := h.rejectedBy(bad); rejected != nil {
		if !h.waits(rejected.Topic) {
			batch = h.holdFrom(batch, len(batch)-1, bad)
		}
		bad = nil
	}
	for len(batch) > 0 {
		records = h.within(batch, records)
		err := h.task.write(ctx, batch, records, bad)
		if err == nil {
			h.noteWritten(batch)
		}
		// Only a failure of Put can start a hold. When Flush fails, the positions have already moved past the batch.
		if !h.enabled || !errors.As(err, new(putError)) || ctx.Err() != nil {
			return err
		}
		records = h.unwritten(records, err)
		first := h.firstToHold(batch, records, err)
		if first < 0 {
			return err
		}
		batch = h.holdFrom(batch, first, err)
	}
	return bad
}

// within removes the converted records whose originals have moved from the batch into a hold.
func (h *holds) within(batch []*kgo.Record, records []*connect.SinkRecord) []*connect.SinkRecord {
	if len(h.topics) == 0 {
		return records
	}
	ends := map[connect.TopicPartition]int64{}
	for _, r := range batch {
		ends[origin(r).TopicPartition] = r.Offset + 1
	}
	return slices.DeleteFunc(records, func(r *connect.SinkRecord) bool {
		return r.Origin.Offset >= ends[r.Origin.TopicPartition]
	})
}

// unwritten returns the records that a failed Put has not taken.
func (h *holds) unwritten(records []*connect.SinkRecord, err error) []*connect.SinkRecord {
	partial, _ := errors.AsType[connect.PartialError](err)
	n := max(0, min(partial.Written, len(records)))
	// For a sink without a buffer, sink.write has already counted the written records.
	if _, buffered := h.task.sink.(connect.BufferedSink); buffered && n > 0 {
		h.task.countWritten(n, totalSize(records[:n]), h.task.Meter.skipped.Load())
	}
	return records[n:]
}

// firstToHold returns the index of the first record that must wait after an error of Put, or -1 if the task must fail.
func (h *holds) firstToHold(batch []*kgo.Record, unwritten []*connect.SinkRecord, err error) int {
	if rejected := h.rejectedBy(err); rejected != nil {
		return slices.Index(batch, rejected)
	}
	failure, _ := errors.AsType[connect.TopicError](err)
	i := slices.IndexFunc(unwritten, func(r *connect.SinkRecord) bool { return r.Origin.Topic == failure.Topic })
	return slices.IndexFunc(batch, func(r *kgo.Record) bool { return i >= 0 && origin(r) == unwritten[i].Origin })
}

// holdFrom holds the record batch[first] and the later records of its topic, and returns the others.
func (h *holds) holdFrom(batch []*kgo.Record, first int, cause error) []*kgo.Record {
	t := h.start(batch[first].Topic, cause)
	others := slices.Clone(batch[:first])
	var held []*kgo.Record
	for _, r := range batch[first:] {
		if r.Topic == batch[first].Topic {
			held = append(held, r)
			t.bytes += size(r)
		} else {
			others = append(others, r)
		}
	}
	t.records = append(held, t.records...) // the sink may have rejected a later record first
	return others
}

// start holds a topic, or replaces the cause of its hold.
func (h *holds) start(topic string, cause error) *hold {
	t := h.topics[topic]
	if t == nil {
		t = &hold{since: time.Now(), backoff: retry.Backoff{First: firstHoldRetry, Max: lastHoldRetry}}
		t.retryAt = t.since.Add(t.backoff.Next())
		t.shown = h.dropInherited(topic)
		h.topics[topic] = t
	}
	t.cause = cause
	t.rejected = h.rejectedBy(cause)
	t.retrying = false
	if failure, ok := errors.AsType[connect.TopicError](cause); ok && t.rejected == nil {
		t.cause = failure // without the position of the batch, which may be in another topic
	}
	return t
}

// follow runs after each poll. It retries the topics that are due, and fails if no topic is left to write.
func (h *holds) follow(ctx context.Context) error {
	h.skips.forgetPassed(h.task.partitions)
	defer h.publish()
	if len(h.topics) == 0 {
		return nil
	}
	if err := h.skipRequested(ctx); err != nil {
		return err
	}
	started := time.Now()
	byRetry := func(a, b string) int { return h.topics[a].retryAt.Compare(h.topics[b].retryAt) }
	for _, topic := range slices.SortedFunc(maps.Keys(h.topics), byRetry) {
		now := time.Now()
		if now.Before(h.topics[topic].retryAt) || now.Before(h.notBefore) || now.Sub(started) > maxRetryTime {
			break
		}
		if err := h.retry(ctx, topic); err != nil {
			return err
		}
	}
	h.pauseFull()
	return h.failIfAllHeld()
}

// untilRetry returns the time until the next retry, or limit if that is shorter.
func (h *holds) untilRetry(limit time.Duration) time.Duration {
	for _, t := range h.topics {
		limit = min(limit, max(time.Until(t.retryAt), time.Until(h.notBefore)))
	}
	return limit
}

// retry passes all waiting records of a topic to the sink, because a later record can make up for the first.
func (h *holds) retry(ctx context.Context, topic string) (err error) {
	t := h.topics[topic]
	started := time.Now()
	waiting := t.records
	if t.recheck != nil {
		err = h.recheck(ctx, topic)
	} else {
		t.records = nil
		t.bytes = 0
		t.retrying = true
		err = h.deliver(ctx, waiting)
	}
	switch {
	case err != nil:
		return err
	case t.retrying: // no record has failed again
		h.release(topic)
	case len(t.records) < len(waiting): // some records were written before the next failure
		t.since = time.Now()
		t.backoff.Reset()
	default:
		h.notBefore = time.Now().Add(holdRetryPause * time.Since(started))
	}
	t.retryAt = time.Now().Add(t.backoff.Next())
	return nil
}

// pauseFull stops fetching the topics whose holds are full, which bounds their memory. It pauses them again on each
// call, because the end of idle mode resumes all topics.
func (h *holds) pauseFull() {
	var full []string
	for topic, t := range h.topics {
		if h.isFull(topic) {
			full = append(full, topic)
		} else if t.paused {
			h.task.fetch.client.ResumeFetchTopics(topic)
		}
		t.paused = h.isFull(topic)
	}
	h.task.fetch.client.PauseFetchTopics(full...)
}

func (h *holds) release(topic string) {
	if h.topics[topic].shown {
		h.task.Env.Log.Info("the topic is no longer held", "topic", topic)
	}
	delete(h.topics, topic)
	h.task.fetch.client.ResumeFetchTopics(topic)
}

// discard drops the waiting records of a partition from an offset on, because the partition has another owner or has
// been truncated. The next retry finds out whether the rest of the topic must still wait.
func (h *holds) discard(tp connect.TopicPartition, from int64) {
	delete(h.skips.allowed, tp)
	t := h.topics[tp.Topic]
	if t == nil || h.task.sink == nil {
		return
	}
	t.records = slices.DeleteFunc(t.records, func(r *kgo.Record) bool {
		return r.Partition == tp.Partition && r.Offset >= from
	})
	t.retryAt = time.Now()
	isAssigned := slices.Contains(positions(h.task.starts).topics(), tp.Topic)
	if !isAssigned {
		h.release(tp.Topic)
	}
}
