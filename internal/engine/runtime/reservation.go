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
	// reservationBytes is the size of a loan, and of the largest batch that brokers accept by default.
	reservationBytes = 1 << 20
	// reservationTimeout is how long a worker that is stuck can keep another one waiting.
	reservationTimeout = 2 * time.Second
	// slowResponse is how long a request to a broker that hangs can keep the readers of other brokers waiting.
	slowResponse = 250 * time.Millisecond
	// decodedRecordBytes estimates what a record takes in the buffers of a task and of its operators.
	decodedRecordBytes = 512
	minBatchRecords    = 32
)

// A lender has an element for each outstanding loan. Waiting workers are served in order.
type fetchPool chan struct{}

func newFetchPool(memory int64) fetchPool {
	whole := (&Storage{memory: memory}).fetchBytes() // a single worker's share
	return make(fetchPool, max(whole/2/reservationBytes, 1))
}

// reserve waits for a loan, or until ctx ends. release may be called more than once.
func (p fetchPool) reserve(ctx context.Context) (release func()) {
	select {
	case p <- struct{}{}:
		return p.startTimeout()
	case <-ctx.Done():
		return func() {}
	}
}

// tryReserve is like borrow, but returns nil instead of waiting.
func (p fetchPool) tryReserve() (release func()) {
	select {
	case p <- struct{}{}:
		return p.startTimeout()
	default:
		return nil
	}
}

func (p fetchPool) startTimeout() (release func()) {
	free := sync.OnceFunc(func() { <-p })
	timer := time.AfterFunc(reservationTimeout, free)
	return func() {
		timer.Stop()
		free()
	}
}

// A loan covers a response until its feeds have been read.
type reservation struct {
	ends    map[*feed]int64
	release func()
}

func newReservation(feeds []*feed, release func()) reservation {
	r := reservation{ends: map[*feed]int64{}, release: release}
	for _, fd := range feeds {
		r.ends[fd] = fd.cursor.Position().Offset
	}
	return r
}

func (r reservation) releaseIfRead() (released bool) {
	for fd, end := range r.ends {
		if !fd.closed && fd.position < end {
			return false
		}
	}
	r.release()
	return true
}

// responseMemory estimates the memory that it takes to read a response.
func responseMemory(results []fetch.Result) (bytes int64) {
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

// lowOnMemory reports whether there are so many workers that they need loans.
func (f *fetcher) lowOnMemory() bool {
	return f.shared != nil && f.storage.workers.Load() > 1 && f.storage.fetchBytes() < 2*reservationBytes
}

// batchRecords returns how many records a task gets at once. Its buffers grow to that size, and keep it.
func (f *fetcher) batchRecords() int {
	if !f.lowOnMemory() {
		return topology.MaxBatch
	}
	share := f.storage.memory / 16 / max(f.storage.tasks.Load(), 1)
	return int(min(max(share/decodedRecordBytes, minBatchRecords), topology.MaxBatch))
}
