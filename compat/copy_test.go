package compat_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/wait"
)

// Group members copy one topic to another in transactions that include the consumed offsets, while
// nodes are killed, paused and stopped. The copy must contain every record exactly once, and no
// committed offset may ever decrease.
func TestACopyInTransactionsIsExactlyOnce(t *testing.T) {
	fullOnly(t)
	if run.target != "ottla" {
		t.Skip("three JVMs are not what is tested here")
	}
	seed := faultSeed(t)
	nodes := newCluster(t, 3, "broker.session.timeout.ms=3000", "broker.heartbeat.interval.ms=500")
	replicated(t, nodes, "from", killPartitions)
	replicated(t, nodes, "to", killPartitions)
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var sent atomic.Int64
	producing, stopProducing := context.WithCancel(ctx)
	defer stopProducing()
	var producer, copiers sync.WaitGroup
	producer.Go(func() {
		cl := newClient(t, nodes[0].Addr, seeds(nodes), kgo.ProducerLinger(time.Millisecond),
			kgo.MaxBufferedRecords(200))
		defer cl.Close()
		for producing.Err() == nil {
			n := sent.Load()
			err := cl.ProduceSync(ctx, &kgo.Record{Topic: "from", Value: fmt.Append(nil, n)}).FirstErr()
			if err != nil {
				if ctx.Err() == nil {
					t.Errorf("record %d was given up: %v", n, err)
				}
				return
			}
			sent.Add(1)
		}
	})
	copying, stopCopying := context.WithCancel(ctx)
	defer stopCopying()
	for i := range 2 {
		copiers.Go(func() {
			for copying.Err() == nil {
				if err := copyAll(copying, nodes, fmt.Sprint("copier-", i)); err != nil && copying.Err() == nil {
					t.Logf("copier %d begins again: %v", i, err)
				}
			}
		})
	}
	watching, stopWatching := context.WithCancel(ctx)
	defer stopWatching()
	var watcher sync.WaitGroup
	var w commits
	watcher.Go(func() {
		w.watch(watching, func() *kgo.Client { return newClient(t, nodes[0].Addr, seeds(nodes)) }, "copy")
	})
	rng := rand.New(rand.NewPCG(seed, 99))
	topics := []string{"from", "to", "__consumer_offsets", "__transaction_state"}
	await(t, w.total, 100)
	injectFaults(t, nodes, processFaults(t, nodes, rng, topics...), rng, topics, func() {
		await(t, w.total, 10+rng.Int64N(100))
	})
	stopProducing()
	producer.Wait()
	wait.For(t, "the copy", func() error {
		if c, s := w.total(), sent.Load(); c < s {
			return fmt.Errorf("%d of %d are copied", c, s)
		}
		return nil
	})
	stopCopying()
	copiers.Wait()
	stopWatching()
	watcher.Wait()
	w.check(t)
	times := make(map[string]int)
	readCommitted(t, nodes, "to", func(r *kgo.Record) { times[string(r.Value)]++ })
	eachOnce(t, times, sent.Load())
}

// copyAll copies records until ctx ends or the session fails. Progress must be read from the
// group's committed offsets, because a client that loses a commit response does not know the
// outcome.
func copyAll(ctx context.Context, nodes []*broker, id string) error {
	s, err := kgo.NewGroupTransactSession(
		seeds(nodes), kgo.TransactionalID(id), kgo.ConsumerGroup("copy"), kgo.ConsumeTopics("from"),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.SessionTimeout(6*time.Second),
		kgo.MetadataMinAge(50*time.Millisecond),
		kgo.TransactionTimeout(20*time.Second),
		kgo.RetryBackoffFn(func(int) time.Duration { return 50 * time.Millisecond }),
	)
	if err != nil {
		return err
	}
	defer s.Close()
	for ctx.Err() == nil {
		fetches := s.PollFetches(ctx)
		if fetches.NumRecords() == 0 {
			continue
		}
		if err := s.Begin(); err != nil {
			return fmt.Errorf("begin: %w", err)
		}
		var failed atomic.Value
		fetches.EachRecord(func(r *kgo.Record) {
			s.Produce(ctx, &kgo.Record{Topic: "to", Value: r.Value}, func(_ *kgo.Record, err error) {
				if err != nil {
					failed.Store(err)
				}
			})
		})
		err := s.Client().Flush(ctx)
		why, _ := failed.Load().(error)
		if _, end := s.End(ctx, kgo.TransactionEndTry(err == nil && why == nil)); end != nil {
			return fmt.Errorf("end: %w", errors.Join(end, why))
		}
	}
	return nil
}

// await waits until a count has grown by n.
func await(t *testing.T, count func() int64, n int64) {
	t.Helper()
	want := count() + n
	wait.For(t, "progress", func() error {
		if got := count(); got < want {
			return fmt.Errorf("at %d, waiting for %d", got, want)
		}
		return nil
	})
}

// readCommitted reads the committed records of a topic from its start to its current end.
func readCommitted(t *testing.T, nodes []*broker, topic string, each func(*kgo.Record)) {
	t.Helper()
	cl := newClient(t, nodes[0].Addr, seeds(nodes))
	defer cl.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var ends map[int32]int64
	wait.For(t, "the end offsets", func() (err error) {
		ends, err = listEnds(ctx, cl, topic)
		return err
	})
	reader := newClient(t, nodes[0].Addr, seeds(nodes), kgo.ConsumeTopics(topic),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.KeepControlRecords())
	defer reader.Close()
	left := make(map[int32]int64)
	for p, end := range ends {
		if end > 0 {
			left[p] = end
		}
	}
	for len(left) > 0 {
		f := reader.PollFetches(ctx)
		if err := ctx.Err(); err != nil {
			t.Fatalf("reading %s: %v left", topic, left)
		}
		f.EachRecord(func(r *kgo.Record) {
			if !r.Attrs.IsControl() {
				each(r)
			}
			if r.Offset+1 >= left[r.Partition] {
				delete(left, r.Partition)
			}
		})
	}
}
