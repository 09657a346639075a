package task

import (
	"cmp"
	"container/heap"
	"context"
	"encoding/binary"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/connect"
)

// maxQueuedBytes is the total size of queued records above which the partitions with the largest queues are paused.
const maxQueuedBytes = 16 << 20

// A merge delivers the records of all partitions to a sink in the order of the times that a connect.Merger gives them.
// Say partition 0 has records with the times 1 and 3, and partition 1 has time 2. A consumer may return all of
// partition 0 first, and if 2 and 3 change the same row, the older change would win.
//
// Fetched records therefore wait in a queue for each partition. The earliest head of a queue is delivered once every
// other partition either has a head too, or is known to have no earlier record; merge_ends.go decides that from
// listings of the end offsets. The delivered records are thus always a prefix of the merged order, and a restart needs
// no other state than the offsets.
type merge struct {
	task   *sink
	merger connect.Merger

	queues  map[connect.TopicPartition]*queue
	records int   // in all queues
	bytes   int64 // in all queues

	latest        *listing  // nil until a listing has succeeded
	listedAt      time.Time // when the last listing was attempted
	active        bool      // records have arrived since then
	catchUpTarget *listing  // an older listing to report to Merger.CaughtUp once it is delivered
}

// A queue is the records of a partition that have been fetched and not delivered.
type queue struct {
	connect.TopicPartition
	records []*kgo.Record
	bytes   int64
	paused  bool

	head *connect.SinkRecord // records[0], once it is converted
	time int64               // of head

	started  bool  // position comes from a fetch
	position int64 // the first offset that has not been queued

	// cleared tells which records of other partitions need not wait for this queue: the partition has no unfetched
	// record that is earlier than the records below the ends of cleared.
	cleared *listing
	awaited *listing // once position reaches its end, the listing before it becomes cleared
	// stalledSince is when the queue was first found empty and short of an end; zero after progress.
	stalledSince time.Time
}

// newMerge returns nil for a sink that takes its partitions in any order.
func newMerge(s *sink) *merge {
	merging, ok := s.sink.(connect.MergingSink)
	if !ok || merging.Merger() == nil {
		return nil
	}
	return &merge{task: s, merger: merging.Merger(), queues: map[connect.TopicPartition]*queue{}}
}

func (m *merge) client() *kgo.Client { return m.task.client() }

func (m *merge) queue(tp connect.TopicPartition) *queue {
	q := m.queues[tp]
	if q == nil {
		q = &queue{TopicPartition: tp}
		m.queues[tp] = q
	}
	if !q.started {
		q.position = max(m.task.starts[tp], 0)
	}
	return q
}

// forget drops the queue of a partition that the task no longer owns.
func (m *merge) forget(tp connect.TopicPartition) {
	if q := m.queues[tp]; q != nil {
		m.records -= len(q.records)
		m.bytes -= q.bytes
		m.setPaused(q, false)
		delete(m.queues, tp)
	}
	// The next assignment may have other topics, which the listings lack.
	m.latest = nil
	m.catchUpTarget = nil
}

// process queues the records of a poll, and delivers the queued records that need not wait for another partition.
func (m *merge) process(ctx context.Context, fetches kgo.Fetches) (err error) {
	fetches.EachPartition(func(f kgo.FetchTopicPartition) {
		if err == nil && len(f.Records) > 0 {
			err = m.enqueue(ctx, f)
		}
	})
	if err != nil {
		return err
	}
	if err := m.followEnds(ctx); err != nil {
		return err
	}
	// Before the first listing, some partitions may have no queue yet, so nothing can be delivered.
	for more := m.latest != nil; more && m.records > 0; {
		var b mergedBatch
		more, err = m.take(ctx, &b)
		if len(b.fetched) > 0 || err != nil {
			// If the sink only holds back the topic of the bad record (see holds), the other topics continue.
			more = more || err != nil
			err = m.task.holds.write(ctx, b.fetched, b.converted, err)
		}
		if err != nil {
			return err
		}
	}
	if len(m.task.holds.topics) == 0 {
		m.reportCaughtUp()
	}
	// Pause only queues above their even share. An empty queue must keep fetching, because the others wait for it.
	for _, q := range m.queues {
		m.setPaused(q, m.bytes > maxQueuedBytes && q.bytes > maxQueuedBytes/int64(len(m.queues)))
	}
	return nil
}

// enqueue adds fetched records to their queue, and reports the offsets that are missing before and between them.
func (m *merge) enqueue(ctx context.Context, f kgo.FetchTopicPartition) error {
	q := m.queue(connect.TopicPartition{Topic: f.Topic, Partition: f.Partition})
	if err := m.skipTo(ctx, q, min(f.LogStartOffset, f.Records[0].Offset), true); err != nil {
		return err
	}
	for _, r := range f.Records {
		if !isAbortMarker(r) {
			if err := m.skipTo(ctx, q, r.Offset, false); err != nil {
				return err
			}
		}
		q.position = r.Offset + 1
		q.bytes += size(r)
		m.bytes += size(r)
	}
	q.started = true
	q.stalledSince = time.Time{}
	q.records = append(q.records, f.Records...)
	m.records += len(f.Records)
	m.active = true
	return nil
}

// isAbortMarker reports whether a record ends an aborted transaction, which explains a gap before it.
func isAbortMarker(r *kgo.Record) bool {
	const typeAt = 2 // after the version
	return r.Attrs.IsControl() && len(r.Key) >= typeAt+2 &&
		kmsg.ControlRecordKeyType(binary.BigEndian.Uint16(r.Key[typeAt:])) == kmsg.ControlRecordKeyTypeAbort
}

// skipTo advances a queue over offsets without records.
func (m *merge) skipTo(ctx context.Context, q *queue, offset int64, deleted bool) error {
	if offset <= q.position {
		return nil
	}
	gap := connect.Gap{TopicPartition: q.TopicPartition, From: q.position, To: offset, Deleted: deleted}
	q.position = offset
	q.started = true
	return m.task.reportMissing(ctx, gap, m.merger.Missing)
}

func (m *merge) setPaused(q *queue, paused bool) {
	if q.paused == paused {
		return
	}
	q.paused = paused
	partitions := map[string][]int32{q.Topic: {q.Partition}}
	if paused {
		m.client().PauseFetchPartitions(partitions)
	} else {
		m.client().ResumeFetchPartitions(partitions)
	}
}

// A mergedBatch is the records of one Put.
type mergedBatch struct {
	fetched   []*kgo.Record // includes control, filtered and skipped records
	converted []*connect.SinkRecord
	bytes     int64
}

// take moves the records that are due into a batch, and reports whether it stopped only because the batch is full. It
// returns an error if a record cannot be converted. That record is the last of the batch if its topic can be held (see
// holds.rejectedBy), and otherwise stays in its queue.
func (m *merge) take(ctx context.Context, b *mergedBatch) (full bool, err error) {
	var heads queueHeap
	limit := deliveryLimit{unlimited: true}
	advance := func(q *queue) (hasHead bool, err error) {
		if err := m.convertHead(ctx, q, b); err != nil {
			return false, err
		}
		if q.head == nil {
			limit.restrict(q.cleared)
		}
		return q.head != nil, nil
	}

	// Each queue either contributes its head to the heap or, if it is empty, restricts which records may be delivered.
	for _, q := range m.queues {
		if m.task.holds.isFull(q.Topic) { // a held topic that is paused must not block the others
			continue
		}
		hasHead, err := advance(q)
		if err != nil {
			return false, err
		}
		if hasHead {
			heads = append(heads, q)
		}
	}

	// Take the earliest head until an empty queue could still get an earlier record.
	heap.Init(&heads)
	for len(heads) > 0 && limit.covers(heads[0].head.Origin) {
		if b.bytes >= maxPutBytes {
			return true, nil
		}
		q := heads[0]
		b.converted = append(b.converted, q.head)
		m.pop(q, b)
		hasHead, err := advance(q)
		if err != nil {
			return false, err
		}
		if hasHead {
			heap.Fix(&heads, 0)
		} else {
			heap.Pop(&heads)
		}
	}
	return false, nil
}

// convertHead sets the head of a queue to its first record that is meant for the sink. Control, filtered and skipped
// records before the head move into b, so that the offsets advance past them.
func (m *merge) convertHead(ctx context.Context, q *queue, b *mergedBatch) error {
	for q.head == nil && len(q.records) > 0 {
		converted, _, err := m.task.convert(ctx, q.records[:1])
		if m.task.holds.rejectedBy(err) != nil {
			m.pop(q, b)
		}
		if err != nil {
			return err
		}
		if len(converted) == 0 {
			m.pop(q, b)
			continue
		}
		q.head = converted[0]
		q.time = m.merger.Time(q.head)
	}
	return nil
}

func (m *merge) pop(q *queue, b *mergedBatch) {
	r := q.records[0]
	q.records[0] = nil
	q.records = q.records[1:]
	q.head = nil
	q.bytes -= size(r)
	m.bytes -= size(r)
	m.records--
	b.fetched = append(b.fetched, r)
	b.bytes += size(r)
}

// A queueHeap has the queue with the earliest head first.
type queueHeap []*queue

func (h queueHeap) Len() int      { return len(h) }
func (h queueHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *queueHeap) Push(q any)   { *h = append(*h, q.(*queue)) }

func (h queueHeap) Less(i, j int) bool {
	a := h[i]
	b := h[j]
	if a.time != b.time {
		return a.time < b.time
	}
	return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition)) < 0
}

func (h *queueHeap) Pop() any {
	last := len(*h) - 1
	q := (*h)[last]
	*h = (*h)[:last]
	return q
}
