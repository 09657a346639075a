package runtime

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/batch"
	"ottla.dev/ottla/internal/client/fetch"
)

// oneBatch is a broker that responds to every fetch with the same batch.
type oneBatch []byte

func (b oneBatch) Request(context.Context, kmsg.Request) (kmsg.Response, error) {
	partitions := []kmsg.FetchResponseTopicPartition{{RecordBatches: b}}
	return &kmsg.FetchResponse{Topics: []kmsg.FetchResponseTopic{{Topic: "in", Partitions: partitions}}}, nil
}

func TestWorkersTakeTurnsWithLargeBatches(t *testing.T) {
	const workers = 20
	const loans = 2 // half of the memory for fetches
	var builder batch.Builder
	builder.Reset(batch.Plain(0, 0))
	builder.Add(0, nil, make([]byte, loanBytes/2))
	large, err := builder.Build()
	must(t, err)
	synctest.Test(t, func(t *testing.T) {
		storage := &Storage{memory: 32 << 20}
		shared := &Shared{lender: newLender(storage.memory)}
		storage.workers.Store(workers)
		c := &conn{ctx: t.Context()}
		c.cluster.Broker = func(int32) kmsg.Requestor { return oneBatch(large) }
		requests := []fetch.Request{{Cursor: fetch.NewCursor("in", [16]byte{}, 0, fetch.At(0))}}
		served := make(chan func(), workers)
		for i := range workers {
			go func() {
				f := newFetcher(newLoop(c), storage, shared)
				_, repay := f.fetchWithinBudget(&fetchRound{requests: requests, behind: i%2 == 0})
				served <- repay
			}()
		}
		expect := func(when string, want int) {
			synctest.Wait()
			if len(served) != want {
				t.Fatalf("%s, %d workers hold a batch, want %d", when, len(served), want)
			}
		}
		expect("at first", loans)
		repay := <-served
		repay()
		repay()
		expect("after one has read its batch", loans)
		time.Sleep(loanTerm)
		expect("after the term", 2*loans)
	})
}
