package fetch_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/batch"
)

const watchWait = 3 * time.Second

// A quietBroker has empty partitions, until partition 0 gets its news.
type quietBroker struct {
	news     kmsg.FetchResponseTopicPartition
	arrived  chan struct{}
	requests atomic.Int64
}

func (b *quietBroker) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	b.requests.Add(1)
	topic := kmsg.FetchResponseTopic{Topic: fakeTopic}
	var arrived chan struct{}
	first := 0
	for i, p := range req.(*kmsg.FetchRequest).Topics[0].Partitions {
		topic.Partitions = append(topic.Partitions, kmsg.FetchResponseTopicPartition{Partition: p.Partition})
		if p.Partition == 0 {
			arrived = b.arrived
			first = i
		}
	}
	select {
	case <-arrived:
		topic.Partitions[first] = b.news
	case <-time.After(watchWait):
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	return &kmsg.FetchResponse{Topics: []kmsg.FetchResponseTopic{topic}}, nil
}

// watchOn returns a function that starts a reader of a partition.
func watchOn(t *testing.T, b *quietBroker) func(topicID byte, partition int32) chan fetch.Result {
	ctx := t.Context()
	cluster := fetch.Cluster{Broker: func(int32) kmsg.Requestor { return b }}
	w := fetch.NewWatcher(ctx, cluster, fetch.ReadCommitted, watchWait)
	return func(topicID byte, partition int32) chan fetch.Result {
		requests := []fetch.Request{{Cursor: fetch.NewCursor(fakeTopic, [16]byte{topicID}, partition, fetch.At(0))}}
		result := make(chan fetch.Result, 1)
		go func() { result <- w.Fetch(ctx, ctx, cluster, 1, requests, fetch.Options{})[0] }()
		synctest.Wait()
		return result
	}
}

func TestAWatcherWakesOnlyTheReadersWithNews(t *testing.T) {
	stored := new(fakeBroker).append(1).log[0]
	for name, c := range map[string]struct {
		news    kmsg.FetchResponseTopicPartition
		batches int
	}{
		"a batch":         {kmsg.FetchResponseTopicPartition{LastStableOffset: 1, RecordBatches: stored}, 1},
		"a full response": {kmsg.FetchResponseTopicPartition{LastStableOffset: 1}, 0},
		"a partial batch": {kmsg.FetchResponseTopicPartition{RecordBatches: stored[:batch.HeaderSize]}, 0},
		"a denial":        {kmsg.FetchResponseTopicPartition{ErrorCode: kerr.TopicAuthorizationFailed.Code}, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			b := &quietBroker{news: c.news, arrived: make(chan struct{})}
			read := watchOn(t, b)
			other := read(1, 1)
			woken := []chan fetch.Result{read(1, 0), read(1, 0)}
			time.Sleep(10*watchWait - time.Second)
			if n := b.requests.Load(); n != 3+10 {
				t.Errorf("%s: %d requests, want one for each reader and 10 shared ones", name, n)
			}
			close(b.arrived)
			synctest.Wait()
			for _, result := range woken {
				if len(result) == 0 {
					t.Fatalf("%s: a reader still waits", name)
				}
				if r := <-result; r.Err != nil || len(r.Batches) != c.batches {
					t.Errorf("%s: got %d batches and error %v", name, len(r.Batches), r.Err)
				}
			}
			if len(other) > 0 {
				t.Errorf("%s: the reader of another partition was woken", name)
			}
		})
	}
}

func TestAReaderThatJoinsAWatcherMissesNoTime(t *testing.T) {
	for delay := time.Duration(0); delay < 2*watchWait; delay += 700 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			b := &quietBroker{arrived: make(chan struct{})}
			b.news.RecordBatches = new(fakeBroker).append(1).log[0]
			read := watchOn(t, b)
			read(1, 1)
			time.Sleep(time.Second)
			result := read(1, 0)
			time.Sleep(delay)
			close(b.arrived)
			start := time.Now()
			if r := <-result; len(r.Batches) != 1 || time.Since(start) > 0 {
				t.Errorf("%v after joining: %d batches took %v", delay, len(r.Batches), time.Since(start))
			}
		})
	}
}

func TestAWatcherKeepsTopicsWithOneNameApart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		read := watchOn(t, &quietBroker{})
		first := read(1, 0)
		recreated := read(2, 0)
		time.Sleep(2 * watchWait)
		if len(first) != 0 || len(recreated) != 1 {
			t.Error("only the second reader should have returned to its own connection")
		}
	})
}

func TestRecentMetadataIsSharedUntilItsMaximumAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, c, _ := newFakeCluster(t)
		recent := fetch.NewRecentMetadata(c, time.Second)
		for leader := range int32(3) {
			c.elect(leader, leader, nil)
			for range 5 {
				m := fetch.NewMetadata(fetch.Cluster{Any: recent}, fakeTopic)
				if err := m.Refresh(ctx); err != nil || m.Topic(fakeTopic).Leader(0).ID != leader {
					t.Fatalf("got %v and error %v, want leader %d", m.Topic(fakeTopic), err, leader)
				}
			}
			time.Sleep(time.Second)
		}
		if c.requests != 3 {
			t.Errorf("%d requests, want 3", c.requests)
		}
	})
}
