package mirror

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/sys/retry"
)

const (
	// syncInterval is how often queued offset syncs are written.
	syncInterval = 250 * time.Millisecond
	// maxQueued limits the offset syncs of a partition that wait to be written.
	maxQueued = 64
)

// syncQueue chooses the records of a partition that get an offset sync.
type syncQueue struct {
	queued         []offsetSync
	latest, synced offsetSync // of the last acknowledged record, and of the last one that was queued
	started        bool
}

// add notes an acknowledged record. It gets an offset sync if it is the first, if maxLag records
// have passed since the last sync, or if it does not follow its predecessor.
func (q *syncQueue) add(s offsetSync, maxLag int64) {
	due := !q.started || s.downstream-q.synced.downstream > maxLag || s.upstream != q.latest.upstream+1 ||
		s.downstream <= q.latest.downstream
	q.latest = s
	q.started = true
	if due {
		q.queueLatest()
	}
}

func (q *syncQueue) queueLatest() {
	if len(q.queued) == maxQueued { // halve the density, and keep the first
		for i := range maxQueued / 2 {
			q.queued[i] = q.queued[2*i]
		}
		q.queued = q.queued[:maxQueued/2]
	}
	q.queued = append(q.queued, q.latest)
	q.synced = q.latest
}

// take removes the queued syncs. With all, they include that of the latest record.
func (q *syncQueue) take(all bool) []offsetSync {
	if all && q.latest != q.synced {
		q.queueLatest()
	}
	taken := q.queued
	q.queued = nil
	return taken
}

// syncWriter writes the offset syncs of a source task. A failure is a warning: records are still
// copied, and a missing sync only makes a translated offset lag further behind.
type syncWriter struct {
	*flow
	producer *kgo.Client // nil if offset syncs are disabled
	maxLag   int64
	due      atomic.Bool  // offsets were committed, so the latest record of each partition needs a sync
	latency  atomic.Int64 // the age in milliseconds of the last record when it was acknowledged, or -1

	mu     sync.Mutex
	queues map[topicPartition]*syncQueue
}

func newSyncWriter(f *flow) (_ *syncWriter, err error) {
	w := &syncWriter{flow: f, maxLag: f.Config.Int("offset.lag.max"), queues: map[topicPartition]*syncQueue{}}
	w.latency.Store(-1)
	location := f.Config.String("offset-syncs.topic.location")
	if f.Config.Bool("emit.offset-syncs.enabled") {
		w.producer, err = f.open(
			location,
			"producer",
			kgo.DefaultProduceTopic(f.syncsTopic(location)),
			kgo.AllowAutoTopicCreation(),
			kgo.RecordPartitioner(kgo.ManualPartitioner()),
			kgo.ProducerLinger(0),
			kgo.ProducerBatchCompression(kgo.NoCompression()),
			kgo.AllowIdempotentProduceCancellation(),
		)
	}
	return w, err
}

// acknowledgement returns the SourceRecord.Done of a record's copy.
func (w *syncWriter) acknowledgement(tp topicPartition, r *kgo.Record) func(connect.Origin, error) {
	upstream := r.Offset
	timestamp := r.Timestamp.UnixMilli()
	return func(at connect.Origin, err error) {
		if err != nil || at.Offset < 0 {
			return
		}
		if timestamp >= 0 {
			w.latency.Store(max(0, time.Now().UnixMilli()-timestamp))
		}
		if w.producer == nil {
			return
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		q := w.queues[tp]
		if q == nil {
			q = &syncQueue{}
			w.queues[tp] = q
		}
		q.add(offsetSync{upstream, at.Offset}, w.maxLag)
	}
}

func (w *syncWriter) run(ctx context.Context) {
	for round := 1; w.producer != nil && retry.Sleep(ctx, syncInterval) == nil; round++ {
		w.flush(ctx, round%4 == 0 && w.due.Swap(false)) // transactions commit many times a second
	}
}

func (w *syncWriter) flush(ctx context.Context, all bool) {
	var records []*kgo.Record
	var written []*syncQueue
	w.mu.Lock()
	for tp, q := range w.queues {
		taken := q.take(all)
		for _, s := range taken {
			records = append(records, &kgo.Record{Key: appendPartition(nil, tp), Value: s.appendTo(nil)})
		}
		if len(taken) > 0 {
			written = append(written, q)
		}
	}
	w.mu.Unlock()
	if len(records) == 0 {
		return
	}
	limited, cancel := context.WithTimeout(ctx, w.Config.Millis("admin.timeout.ms"))
	defer cancel()
	err := w.producer.ProduceSync(limited, records...).FirstErr()
	if err == nil {
		w.warn("offset syncs")
		return
	}
	w.mu.Lock()
	for _, q := range written {
		q.synced = offsetSync{-1, -1} // so that the latest record gets a sync again
	}
	w.mu.Unlock()
	w.due.Store(true)
	if ctx.Err() == nil {
		location := w.Config.String("offset-syncs.topic.location")
		w.warn("offset syncs",
			fmt.Sprintf("cannot write to topic %s in %s, so group offsets cannot be translated: %v; "+
				"grant WRITE, change offset-syncs.topic.location, or set emit.offset-syncs.enabled=false",
				w.syncsTopic(location), w.cluster(location), err))
		_ = retry.Sleep(ctx, time.Second)
	}
}

// close writes the remaining syncs. run must have returned.
func (w *syncWriter) close(ctx context.Context) {
	if w.producer != nil {
		w.flush(ctx, true)
		w.producer.Close()
	}
}
