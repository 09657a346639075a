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
)

type requestorFunc func(context.Context, kmsg.Request) (kmsg.Response, error)

func (f requestorFunc) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	return f(ctx, req)
}

// Partition 1 moves to the broker at which a fetch of partition 0 is waiting, and is then rejected once.
func TestALongWaitDoesNotDelayAPartitionThatHasMoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const maxWait = time.Minute
		moved := make(chan struct{})
		var hasMoved, rejected, served atomic.Bool
		metadata := func(context.Context, kmsg.Request) (kmsg.Response, error) {
			partitions := []kmsg.MetadataResponseTopicPartition{{Partition: 0}, {Partition: 1, Leader: 1}}
			if hasMoved.Load() {
				partitions[1].Leader = 0
			}
			topic := kmsg.MetadataResponseTopic{Topic: new(fakeTopic), Partitions: partitions}
			return &kmsg.MetadataResponse{Topics: []kmsg.MetadataResponseTopic{topic}}, nil
		}
		formerLeader := func(_ context.Context, r kmsg.Request) (kmsg.Response, error) {
			result := kmsg.FetchResponseTopicPartition{Partition: 1}
			if r.(*kmsg.FetchRequest).MaxWaitMillis > 0 {
				<-moved
				result.ErrorCode = kerr.NotLeaderForPartition.Code
			}
			topic := kmsg.FetchResponseTopic{Topic: fakeTopic}
			topic.Partitions = append(topic.Partitions, result)
			return &kmsg.FetchResponse{Topics: []kmsg.FetchResponseTopic{topic}}, nil
		}
		leader := func(ctx context.Context, r kmsg.Request) (kmsg.Response, error) {
			req := r.(*kmsg.FetchRequest)
			wait := time.Duration(req.MaxWaitMillis) * time.Millisecond
			topic := kmsg.FetchResponseTopic{Topic: fakeTopic}
			for _, p := range req.Topics[0].Partitions {
				result := kmsg.FetchResponseTopicPartition{Partition: p.Partition}
				if p.Partition == 1 && !rejected.Swap(true) {
					result.ErrorCode = kerr.NotLeaderForPartition.Code
					wait = 0
				} else if p.Partition == 1 {
					served.Store(true)
				}
				topic.Partitions = append(topic.Partitions, result)
			}
			select {
			case <-time.After(wait):
				return &kmsg.FetchResponse{Topics: []kmsg.FetchResponseTopic{topic}}, nil
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
		brokers := []requestorFunc{leader, formerLeader}
		cluster := fetch.Cluster{
			Any:    requestorFunc(metadata),
			Broker: func(id int32) kmsg.Requestor { return brokers[id] },
		}
		go func() {
			ignore := func(fetch.Update) error { return nil }
			_ = fetch.Follow(t.Context(), fetch.NewTopic(cluster, fakeTopic), fetch.Config{MaxWait: maxWait}, ignore)
		}()
		time.Sleep(time.Second)
		hasMoved.Store(true)
		close(moved)
		time.Sleep(2 * time.Second)
		if !served.Load() {
			t.Error("the partition is not being fetched")
		}
	})
}
