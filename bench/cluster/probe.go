package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/sys/retry"
)

const (
	// backoff is the delay between a prober's attempts.
	backoff = time.Millisecond
	// requestTimeout is how long a prober waits for a response before it looks up the leader again.
	requestTimeout = 200 * time.Millisecond
)

// tracker records the gaps between acknowledgements for each partition of a topic.
type tracker struct {
	c     *cluster
	topic string

	leaders []atomic.Int32 // leader ID by partition; -1 if unknown

	mu    sync.Mutex
	last  []time.Time     // time of the last acknowledgement
	gap   []time.Duration // longest gap since the last call of mark
	acks  int64
	fatal map[string]int // counts of non-retriable errors
}

// probe starts one prober per partition of a topic. The probers run until ctx is cancelled.
func (c *cluster) probe(ctx context.Context, topic string, partitions int) (*tracker, *sync.WaitGroup) {
	t := &tracker{
		c:       c,
		topic:   topic,
		leaders: make([]atomic.Int32, partitions),
		last:    make([]time.Time, partitions),
		gap:     make([]time.Duration, partitions),
		fatal:   map[string]int{},
	}
	var wg sync.WaitGroup
	for p := range partitions {
		t.leaders[p].Store(-1)
		wg.Go(func() { t.run(ctx, int32(p)) })
	}
	wg.Go(func() { t.watch(ctx) })
	return t, &wg
}

// watch polls every node for metadata, every few milliseconds, while any leader is unknown. Each
// node has its own goroutine, so an unresponsive node does not delay the others.
func (t *tracker) watch(ctx context.Context) {
	var wg sync.WaitGroup
	for i := range t.c.nodes {
		wg.Go(func() {
			for ctx.Err() == nil {
				t.refreshLeaders(ctx, i)
				_ = retry.Sleep(ctx, 2*backoff)
			}
		})
	}
	wg.Wait()
}

func (t *tracker) refreshLeaders(ctx context.Context, at int) {
	unknown := false
	for p := range t.leaders {
		unknown = unknown || t.leaders[p].Load() < 0
	}
	if !unknown {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	meta, err := t.c.metadata(ctx, at, t.topic)
	if err != nil {
		return
	}
	for _, p := range meta.Topics[0].Partitions {
		if int(p.Partition) < len(t.leaders) && p.Leader > 0 {
			t.leaders[p.Partition].CompareAndSwap(-1, p.Leader)
		}
	}
}

// run writes records to one partition sequentially.
func (t *tracker) run(ctx context.Context, p int32) {
	value := probeBatch()
	var cl *wire.Client
	var at int32
	for ctx.Err() == nil {
		leader := t.leaders[p].Load()
		if leader < 0 {
			_ = retry.Sleep(ctx, backoff)
			continue
		}
		if cl == nil || at != leader {
			if cl != nil {
				cl.Close()
			}
			cl = nil
			at = leader
			limited, cancel := context.WithTimeout(ctx, requestTimeout)
			got, err := dial(limited, t.c.nodes[leader-1].Addr)
			cancel()
			if err != nil {
				t.leaders[p].CompareAndSwap(leader, -1)
				_ = retry.Sleep(ctx, backoff)
				continue
			}
			cl = got
		}
		limited, cancel := context.WithTimeout(ctx, requestTimeout)
		err := produce(limited, cl, t.topic, p, value)
		cancel()
		if err == nil {
			t.acked(p)
			_ = retry.Sleep(ctx, backoff)
			continue
		}
		if k := kerr.TypedErrorForCode(kerrCode(err)); k != nil && !k.Retriable && ctx.Err() == nil {
			t.mu.Lock()
			t.fatal[k.Message]++
			t.mu.Unlock()
		}
		if kerrCode(err) == 0 { // a connection error
			cl.Close()
			cl = nil
		}
		t.leaders[p].CompareAndSwap(leader, -1)
		_ = retry.Sleep(ctx, backoff)
	}
	if cl != nil {
		cl.Close()
	}
}

func (t *tracker) acked(p int32) {
	now := time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.last[p].IsZero() {
		t.gap[p] = max(t.gap[p], now.Sub(t.last[p]))
	}
	t.last[p] = now
	t.acks++
}

// mark resets the longest gap of each partition.
func (t *tracker) mark() {
	t.mu.Lock()
	defer t.mu.Unlock()
	clear(t.gap)
}

// longest returns the longest gap of any partition since mark, including gaps that are still open.
func (t *tracker) longest() (most time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for p, gap := range t.gap {
		most = max(most, gap, time.Since(t.last[p]))
	}
	return most
}

// since returns an error unless every partition has had an acknowledgement after at.
func (t *tracker) since(at time.Time) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	for p, last := range t.last {
		if !last.After(at) {
			return fmt.Errorf("no new acknowledgement on partition %d", p)
		}
	}
	return nil
}

// probeBatch returns an encoded batch of one record with a value of 100 bytes.
func probeBatch() []byte {
	b := batch.NewCodecs().NewBuilder(batch.Plain(0, 0))
	b.Add(time.Now().UnixMilli(), nil, make([]byte, 100))
	out, err := b.Build()
	if err != nil {
		panic("BUG: " + err.Error())
	}
	return out
}

// kerrCode returns the Kafka error code of err, or 0 if err is not a Kafka error.
func kerrCode(err error) int16 {
	if k := (*kerr.Error)(nil); errors.As(err, &k) {
		return k.Code
	}
	return 0
}

// produce writes a batch with acks=all, and waits for the acknowledgement.
func produce(ctx context.Context, cl *wire.Client, topic string, p int32, records []byte) error {
	req := kmsg.NewPtrProduceRequest()
	req.SetVersion(9)
	req.Acks = -1
	req.TimeoutMillis = 10_000
	t := kmsg.NewProduceRequestTopic()
	t.Topic = topic
	rp := kmsg.NewProduceRequestTopicPartition()
	rp.Partition = p
	rp.Records = records
	t.Partitions = append(t.Partitions, rp)
	req.Topics = append(req.Topics, t)
	resp, err := cl.Do(ctx, req)
	if err != nil {
		return err
	}
	got := resp.(*kmsg.ProduceResponse).Topics[0].Partitions[0]
	return kerr.ErrorForCode(got.ErrorCode)
}
