package load

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client"
)

// clients returns workers that use franz-go, with one client per connection. They batch, compress
// and decode records as an application would.
func (l *Load) clients(ctx context.Context, c *Cluster, t *recorder) (*workerPool, error) {
	topic, err := c.describeTopic(ctx, l.Topic)
	if err != nil {
		return nil, err
	}
	w := &workerPool{}
	add := func(work func(context.Context, *kgo.Client) error, opts ...kgo.Opt) {
		client, cerr := kgo.NewClient(slices.Concat(c.Options,
			[]kgo.Opt{kgo.ClientID(clientID), kgo.WithHooks(hooks{t})}, opts)...)
		if cerr != nil {
			err = errors.Join(err, cerr)
			return
		}
		w.close = append(w.close, client.Close)
		w.work = append(w.work, func(ctx context.Context) error { return work(ctx, client) })
	}
	r := &clientRun{l: l, t: t, topic: topic}
	consumers := 0
	share := 1
	producers := l.Connections
	switch l.Kind {
	case Consume:
		consumers = l.Connections
		share = l.Connections
		producers = 0
	case Latency:
		consumers = l.Consumers
	}
	r.writers.Store(int32(producers))
	for i := range consumers {
		add(
			func(ctx context.Context, client *kgo.Client) error { return r.consume(ctx, client, r.from(i, share)) },
			kgo.FetchMaxPartitionBytes(l.Fetch),
		)
	}
	opts, oerr := l.producerOptions()
	err = errors.Join(err, oerr)
	write := r.produce
	rate := l.Rate
	if l.Transaction > 0 {
		write = r.transact
		rate = l.Rate / float64(l.Transaction)
	}
	for i := range producers {
		schedule := t.pacer(rate, i, producers)
		own := slices.Clip(opts)
		if l.Transaction > 0 {
			own = append(own, kgo.TransactionalID(fmt.Sprintf("%s-%s-%d", clientID, l.Topic, i)))
		}
		add(func(ctx context.Context, client *kgo.Client) error { return write(ctx, client, schedule) }, own...)
	}
	if err != nil {
		for _, f := range w.close {
			f()
		}
	}
	return w, err
}

func (l *Load) producerOptions() ([]kgo.Opt, error) {
	codec, ok := client.Compression(l.Compression)
	if !ok {
		return nil, fmt.Errorf("unknown compression %q: use none, gzip, snappy, lz4 or zstd", l.Compression)
	}
	opts := []kgo.Opt{
		kgo.DefaultProduceTopic(l.Topic),
		kgo.ProducerBatchCompression(codec),
		kgo.ProducerBatchMaxBytes(int32(max(l.Batch, l.Record+1000))),
		kgo.MaxBufferedRecords(max(1000, 2*l.Depth*l.records())),
	}
	acks := map[int16]kgo.Acks{-1: kgo.AllISRAcks(), 1: kgo.LeaderAck(), 0: kgo.NoAck()}[l.Acks]
	if !l.idempotent() {
		opts = append(
			opts,
			kgo.DisableIdempotentWrite(),
			kgo.RequiredAcks(acks),
			kgo.MaxProduceRequestsInflightPerBroker(l.Depth),
		)
	}
	return opts, nil
}

// clientRun is the state shared by the franz-go clients of one run.
type clientRun struct {
	l       *Load
	t       *recorder
	topic   *topic
	writers atomic.Int32 // producers that are still running
	written atomic.Int64 // records that were acknowledged
}

// from returns the partitions and start offsets of consumer i. The parameter share is the number of
// consumers that divide the partitions among themselves.
func (r *clientRun) from(i, share int) map[int32]kgo.Offset {
	at := r.topic.start
	if r.l.Kind == Latency {
		at = r.topic.end
	}
	whole := map[int32]string{} // a single dummy leader, so that planConns only divides the partitions
	for part := range at {
		whole[part] = ""
	}
	from := map[int32]kgo.Offset{}
	for _, part := range planConns(whole, share)[i%share].parts {
		from[part] = kgo.NewOffset().At(at[part])
	}
	return from
}

// stampSize is the size of the value prefix that holds the record's scheduled send time.
const stampSize = 8

func (r *clientRun) produce(ctx context.Context, client *kgo.Client, schedule *pacer) error {
	defer r.writers.Add(-1)
	var failed atomic.Pointer[error]
	value := slices.Clone(newValues().next(max(r.l.Record, stampSize)))
	for failed.Load() == nil {
		due, ok := schedule.next(ctx)
		if !ok {
			break
		}
		rec := &kgo.Record{Value: value}
		if r.l.Kind == Latency {
			rec.Value = slices.Clone(value)
			binary.BigEndian.PutUint64(rec.Value, uint64(due))
		}
		client.Produce(ctx, rec, func(_ *kgo.Record, err error) {
			switch {
			case err != nil:
				failed.CompareAndSwap(nil, &err)
			case r.l.Kind == Latency:
				r.written.Add(1)
			case r.l.Acks != 0:
				r.t.recordLatency(due, r.t.now())
			}
		})
	}
	err := client.Flush(ctx)
	if ctx.Err() != nil {
		schedule.missed()
		return nil
	}
	if p := failed.Load(); p != nil {
		err = *p
	}
	return err
}

// transact commits transactions sequentially until the run ends.
func (r *clientRun) transact(ctx context.Context, client *kgo.Client, schedule *pacer) error {
	defer schedule.missed()
	value := slices.Clone(newValues().next(r.l.Record))
	records := make([]*kgo.Record, r.l.Transaction)
	for {
		due, ok := schedule.next(ctx)
		if !ok {
			return nil
		}
		for i := range records {
			records[i] = &kgo.Record{Value: value}
		}
		err := client.BeginTransaction()
		if err == nil {
			err = client.ProduceSync(ctx, records...).FirstErr()
		}
		if err == nil {
			err = client.EndTransaction(ctx, kgo.TryCommit)
		}
		switch {
		case ctx.Err() != nil:
			r.t.recordUnanswered(due)
			return nil
		case err != nil:
			return fmt.Errorf("transaction failed: %w", err)
		}
		r.t.recordLatency(due, r.t.now())
	}
}

// consume reads the given partitions until the run ends. They are assigned here rather than when
// the client is created, because franz-go would start fetching before the run starts.
func (r *clientRun) consume(ctx context.Context, client *kgo.Client, from map[int32]kgo.Offset) error {
	client.AddConsumePartitions(map[string]map[int32]kgo.Offset{r.l.Topic: from})
	read := int64(0)
	for r.t.now() < r.t.to || r.l.Kind == Latency && (r.writers.Load() > 0 || read < r.written.Load()) {
		poll, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		fetches := client.PollFetches(poll)
		cancel()
		if ctx.Err() != nil {
			return nil
		}
		for _, e := range fetches.Errors() {
			if !errors.Is(e.Err, context.DeadlineExceeded) {
				return fmt.Errorf("reading partition %d: %w", e.Partition, e.Err)
			}
		}
		if r.l.Kind == Latency {
			now := r.t.now()
			for rec := range fetches.RecordsAll() {
				r.t.recordLatency(time.Duration(binary.BigEndian.Uint64(rec.Value)), now)
				read++
			}
			continue
		}
		r.rewind(client, fetches)
	}
	return nil
}

// rewind seeks each partition that has been read to its end back to its start.
func (r *clientRun) rewind(client *kgo.Client, fetches kgo.Fetches) {
	back := map[int32]kgo.EpochOffset{}
	fetches.EachPartition(func(p kgo.FetchTopicPartition) {
		if n := len(p.Records); n > 0 && p.Records[n-1].Offset >= r.topic.end[p.Partition]-1 {
			back[p.Partition] = kgo.EpochOffset{Epoch: -1, Offset: r.topic.start[p.Partition]}
		}
	})
	if len(back) > 0 {
		client.SetOffsets(map[string]map[int32]kgo.EpochOffset{r.l.Topic: back})
	}
}

// hooks counts the records and compressed bytes of the batches that franz-go produces and fetches.
type hooks struct{ t *recorder }

func (h hooks) OnProduceBatchWritten(_ kgo.BrokerMetadata, _ string, _ int32, m kgo.ProduceBatchMetrics) {
	h.t.add(untimed, h.t.now(), counts{int64(m.NumRecords), int64(m.CompressedBytes)})
}

func (h hooks) OnFetchBatchRead(_ kgo.BrokerMetadata, _ string, _ int32, m kgo.FetchBatchMetrics) {
	if h.t.load.Kind == Consume {
		h.t.add(untimed, h.t.now(), counts{int64(m.NumRecords), int64(m.CompressedBytes)})
	}
}
