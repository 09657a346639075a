package runtime

import (
	"context"
	"sync"
	"time"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/kafka/batch"
)

// A broker returns at least one whole batch, whatever the limit of the request. With many workers on a Storage, a batch
// is larger than a worker's share of the budget. Half of the memory for fetches is then lent to the workers in turn.
const (
	// loanBytes is the size of a loan, and of the largest batch that brokers accept by default.
	loanBytes = 1 << 20
	// loanTerm is how long a worker that is stuck can keep another one waiting.
	loanTerm = 2 * time.Second
	// slowResponse is how long a request to a broker that hangs can keep the readers of other brokers waiting.
	slowResponse = 250 * time.Millisecond
	// decodedRecordBytes estimates what a record takes in the buffers of a task and of its operators.
	decodedRecordBytes = 512
	minBatchRecords    = 32
)

// A lender has an element for each outstanding loan. Waiting workers are served in order.
type lender chan struct{}

func newLender(memory int64) lender {
	whole := (&Storage{memory: memory}).fetchBytes() // a single worker's share
	return make(lender, max(whole/2/loanBytes, 1))
}

// borrow waits for a loan, or until ctx ends. repay may be called more than once.
func (l lender) borrow(ctx context.Context) (repay func()) {
	select {
	case l <- struct{}{}:
		return l.startTerm()
	case <-ctx.Done():
		return func() {}
	}
}

// tryBorrow is like borrow, but returns nil instead of waiting.
func (l lender) tryBorrow() (repay func()) {
	select {
	case l <- struct{}{}:
		return l.startTerm()
	default:
		return nil
	}
}

func (l lender) startTerm() (repay func()) {
	free := sync.OnceFunc(func() { <-l })
	term := time.AfterFunc(loanTerm, free)
	return func() {
		term.Stop()
		free()
	}
}

// A loan covers a response until its feeds have been read.
type loan struct {
	ends  map[*feed]int64
	repay func()
}

func newLoan(feeds []*feed, repay func()) loan {
	l := loan{ends: map[*feed]int64{}, repay: repay}
	for _, fd := range feeds {
		l.ends[fd] = fd.cursor.Position().Offset
	}
	return l
}

func (l loan) repayIfRead() (repaid bool) {
	for fd, end := range l.ends {
		if !fd.closed && fd.position < end {
			return false
		}
	}
	l.repay()
	return true
}

// weigh estimates the memory that it takes to read a response.
func weigh(results []fetch.Result) (bytes int64) {
	var mostCompressed int64 // records in one batch; they are decompressed together
	for i := range results {
		for _, b := range results[i].Batches {
			bytes += int64(len(b.Data))
			if !b.Legacy() && b.Data.Codec() != batch.None {
				mostCompressed = max(mostCompressed, int64(b.Data.Count()))
			}
		}
	}
	return bytes + mostCompressed*decodedRecordBytes
}

// crowded reports whether there are so many workers that they need loans.
func (f *fetcher) crowded() bool {
	return f.shared != nil && f.storage.workers.Load() > 1 && f.storage.fetchBytes() < 2*loanBytes
}

// batchRecords returns how many records a task gets at once. Its buffers grow to that size, and keep it.
func (f *fetcher) batchRecords() int {
	if !f.crowded() {
		return topology.MaxBatch
	}
	share := f.storage.memory / 16 / max(f.storage.tasks.Load(), 1)
	return int(min(max(share/decodedRecordBytes, minBatchRecords), topology.MaxBatch))
}
