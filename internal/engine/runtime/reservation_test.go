package runtime

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/batch"
)

// oneBatch is a broker that responds to every fetch with the same batch.
type oneBatch []byte

func (b oneBatch) Request(context.Context, kmsg.Request) (kmsg.Response, error) {
	partitions := []kmsg.FetchResponseTopicPartition{{RecordBatches: b}}
	return &kmsg.FetchResponse{Topics: []kmsg.FetchResponseTopic{{Topic: "in", Partitions: partitions}}}, nil
}

func TestWorkersTakeTurnsWithLargeBatches(t *testing.T) {
	const workers = 20
	const reservations = 2 // half of the memory for fetches
	var builder batch.Builder
	builder.Reset(batch.Plain(0, 0))
	builder.Add(0, nil, make([]byte, reservationBytes/2))
	large, err := builder.Build()
	must(t, err)
	synctest.Test(t, func(t *testing.T) {
		storage := &Storage{memory: 32 << 20}
		shared := &Shared{common: &common{fetchPool: newFetchPool(storage.memory)}}
		storage.workers.Store(workers)
		c := &conn{ctx: t.Context()}
		c.cluster.Broker = func(int32) kmsg.Requestor { return oneBatch(large) }
		requests := []fetch.Request{{Cursor: fetch.NewCursor("in", [16]byte{}, 0, fetch.At(0))}}
		served := make(chan func(), workers)
		for i := range workers {
			go func() {
				f := newFetcher(newLoop(c), storage, shared)
				_, release := f.fetchWithinBudget(&fetchRound{requests: requests, behind: i%2 == 0})
				served <- release
			}()
		}
		expect := func(when string, want int) {
			synctest.Wait()
			if len(served) != want {
				t.Fatalf("%s, %d workers hold a batch, want %d", when, len(served), want)
			}
		}
		expect("at first", reservations)
		release := <-served
		release()
		release()
		expect("after one has read its batch", reservations)
		time.Sleep(reservationTimeout)
		expect("after the timeout", 2*reservations)
	})
}

// hungBroker never responds, and notes the limit of the first partition in a fetch.
type hungBroker chan int32

func (b hungBroker) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	b <- req.(*kmsg.FetchRequest).Topics[0].Partitions[0].PartitionMaxBytes
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestALoanKeepsThePartitionLimitAndDoesNotWaitForAHungBroker(t *testing.T) {
	const limit = 1000
	synctest.Test(t, func(t *testing.T) {
		storage := &Storage{memory: minMemory}
		storage.workers.Store(20)
		shared := &Shared{common: &common{fetchPool: newFetchPool(storage.memory)}}
		broker := make(hungBroker, 1)
		c := &conn{ctx: t.Context()}
		c.cluster.Broker = func(int32) kmsg.Requestor { return broker }
		go newFetcher(newLoop(c), storage, shared).fetchWithinBudget(&fetchRound{
			requests: []fetch.Request{{Cursor: fetch.NewCursor("in", [16]byte{}, 0, fetch.At(0))}},
			opts:     fetch.Options{PartitionMaxBytes: limit},
			behind:   true,
		})
		if got := <-broker; got != limit {
			t.Errorf("the partition's limit is %d bytes, want %d", got, limit)
		}
		time.Sleep(reservationTimeout / 2)
		if len(shared.fetchPool) > 0 {
			t.Error("the request still holds its reservation")
		}
	})
}
