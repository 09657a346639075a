package restproxy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
)

const (
	acksAll              = -1
	produceTimeoutMillis = 10_000
)

// A record is a record to produce, and then its result.
type record struct {
	key, value []byte
	headers    []batch.Header
	timestamp  int64 // in milliseconds
	partition  int32
	explicit   bool // the caller has chosen the partition
	ignoresKey bool // the key does not select the partition

	written bool
	offset  int64
	err     *Error
}

func (r *record) pending() bool { return !r.written && r.err == nil }

// A write sends records to one topic, in rounds of one batch for each partition.
//
// It builds its own Produce requests. franz-go's producer would mix concurrent requests in a batch, and fail all
// buffered records of a partition when the broker rejects one. It also does not split a batch that is too large, nor
// give up an idempotent batch at a deadline.
type write struct {
	client  *callerClient
	topic   string
	records []record
	// random selects the partition of all records without a key, which therefore stay in order.
	random int
	// independent is set if an invalid record must not fail the others, as in a v3 stream.
	independent bool

	layout   *topicLayout
	producer *producer
	queues   []*partitionQueue // that still have records

	// holders has the partitions that hold the key of a tombstone, and copies its records for all but the first.
	holders map[*record][]int32
	copies  map[*record][]*record
}

// run gives each pending record an offset or an error.
func (w *write) run(ctx context.Context, m *metrics) {
	var failure *Error
	if err := w.sendAll(ctx); err != nil {
		for _, q := range w.queues {
			q.fail(err)
		}
		failure = errorOf(err)
	}
	if w.producer != nil {
		w.removeFinished()
		w.client.returnProducer(w.producer)
	}
	w.failIncompleteTombstones()
	written := 0
	for i := range w.records {
		if r := &w.records[i]; r.written {
			written++
		} else if r.err == nil {
			r.err = failure
		}
	}
	m.produced.Add(float64(written))
	m.failed.Add(float64(len(w.records) - written))
}

func (w *write) sendAll(ctx context.Context) (err error) {
	if !slices.ContainsFunc(w.records, func(r record) bool { return r.pending() }) {
		return nil
	}
	var cached bool
	w.layout, cached = w.client.topics.get(w.topic)
	if !cached || slices.ContainsFunc(w.records, func(r record) bool { return w.layout.lacksPartition(&r) }) {
		if w.layout, err = w.client.loadLayout(ctx, w.topic); err != nil {
			return err
		}
	}
	if err := w.locateTombstones(ctx); err != nil {
		return err
	}
	if w.producer, err = w.client.takeProducer(ctx); err != nil {
		return err
	}
	if err := w.assign(); err != nil {
		return err
	}
	for attempt := range retries().Loop(ctx) {
		if attempt.Number > 1 {
			if err := w.refreshLayout(ctx); err != nil {
				return err
			}
		}
		if w.sendUntilRetry(ctx) {
			return nil
		}
	}
	return ctx.Err()
}

// sendUntilRetry sends rounds until a batch needs another attempt, and reports whether all queues are finished instead.
func (w *write) sendUntilRetry(ctx context.Context) (finished bool) {
	for len(w.queues) > 0 {
		w.sendRound(ctx)
		w.removeFinished()
		if slices.ContainsFunc(w.queues, func(q *partitionQueue) bool { return q.retrying != nil }) {
			return false
		}
	}
	return true
}

func (w *write) refreshLayout(ctx context.Context) error {
	layout, err := w.client.loadLayout(ctx, w.topic)
	if err != nil {
		return err
	}
	recreated := layout.id != w.layout.id
	w.layout = layout
	if recreated { // the new topic has none of the pending records, and may have other partitions
		w.holders = nil
		w.copies = nil
		return w.assign()
	}
	return nil
}

// assign distributes the pending records to new queues.
func (w *write) assign() error {
	w.queues = nil
	count := len(w.layout.leaders)
	byPartition := make([]*partitionQueue, count)
	keyless := w.layout.keylessPartition(w.random)
	murmur2 := kgo.StickyKeyPartitioner(nil).ForTopic(w.topic)
	var keyed kgo.Record
	enqueue := func(r *record) {
		if byPartition[r.partition] == nil {
			byPartition[r.partition] = w.addQueue(r.partition)
		}
		q := byPartition[r.partition]
		q.records = append(q.records, r)
	}
	for i := range w.records {
		r := &w.records[i]
		switch {
		case !r.pending():
			continue
		case w.layout.lacksPartition(r):
			err := unknownPartition(w.topic, r.partition, count)
			if !w.independent {
				return err
			}
			r.err = errorOf(err)
			continue
		case r.explicit:
		case r.key == nil, r.ignoresKey:
			r.partition = keyless
		default:
			keyed.Key = r.key
			r.partition = int32(murmur2.Partition(&keyed, count))
		}
		for _, further := range w.spread(r) {
			enqueue(further)
		}
		enqueue(r)
	}
	return nil
}

func (w *write) addQueue(partition int32) *partitionQueue {
	builder, ok := w.client.builders.Get().(*batch.Builder)
	if !ok {
		builder = new(batch.Builder)
	}
	q := &partitionQueue{
		partition:   partition,
		producerID:  w.producer.id,
		sequence:    w.producer.sequence(sequenceKey{w.topic, w.layout.id, partition}),
		independent: w.independent,
		builder:     builder,
		maxCount:    len(w.records),
	}
	w.queues = append(w.queues, q)
	return q
}

func (w *write) removeFinished() {
	w.queues = slices.DeleteFunc(w.queues, func(q *partitionQueue) bool {
		if len(q.records) > 0 {
			return false
		}
		// After a batch with an unknown outcome, the broker could drop the next batch as its duplicate. franz-go may
		// also still be reading the builder's buffer.
		if q.uncertain || q.restarted {
			w.producer.retired = true
		} else {
			w.client.builders.Put(q.builder)
		}
		return true
	})
}

// sendRound sends the next batch of each queue, to all leaders at once.
func (w *write) sendRound(ctx context.Context) {
	byLeader := map[int32][]*partitionQueue{}
	for _, q := range w.queues {
		if int(q.partition) >= len(w.layout.leaders) || w.layout.leaders[q.partition] < 0 {
			q.retrying = kerr.LeaderNotAvailable
			continue
		}
		if err := q.build(); err != nil {
			q.fail(err)
			continue
		}
		leader := w.layout.leaders[q.partition]
		byLeader[leader] = append(byLeader[leader], q)
	}
	var requests sync.WaitGroup
	for leader, queues := range byLeader {
		if len(byLeader) == 1 {
			w.send(ctx, leader, queues)
		} else {
			requests.Go(func() { w.send(ctx, leader, queues) })
		}
	}
	requests.Wait()
}

func (w *write) send(ctx context.Context, leader int32, queues []*partitionQueue) {
	topic := kmsg.ProduceRequestTopic{Topic: w.topic, TopicID: w.layout.id}
	for _, q := range queues {
		topic.Partitions = append(topic.Partitions,
			kmsg.ProduceRequestTopicPartition{Partition: q.partition, Records: q.built})
	}
	req := kmsg.NewPtrProduceRequest()
	req.Acks = acksAll
	req.TimeoutMillis = produceTimeoutMillis
	req.Topics = []kmsg.ProduceRequestTopic{topic}
	resp, err := req.RequestWith(ctx, w.client.kafka.Broker(int(leader)))
	results := map[int32]*kmsg.ProduceResponseTopicPartition{}
	if err == nil {
		for _, t := range resp.Topics {
			for i := range t.Partitions {
				results[t.Partitions[i].Partition] = &t.Partitions[i]
			}
		}
		err = errors.New("the response lacks the partition")
	}
	for _, q := range queues {
		if result := results[q.partition]; result != nil {
			q.handleResult(result)
		} else {
			q.handleError(fmt.Errorf("broker %d: %w", leader, err))
		}
	}
}
