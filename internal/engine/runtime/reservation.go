package runtime

import (
	"context"
	"sync"
	"time"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/kafka/batch"
)

// A broker returns at least one whole batch, whatever the limit of the request. If 100 queries share 8 MiB for fetches,
// each has about 80 KiB, but they could all receive a batch of 1 MiB at once, and use 100 MiB.
//
// So when the shares become that small, half of the memory for fetches forms a pool. A worker reserves room in the pool
// for a large response, and releases it when the response has been read. The other workers wait. A reservation also
// ends after a timeout: exceeding the budget is better than letting one stuck query stop all others.

const (
	// reservationBytes is the size of a reservation, and about the largest batch that brokers accept by default.
	reservationBytes = 1 << 20
	// reservationTimeout is how long a stuck worker can keep other workers waiting.
	reservationTimeout = 2 * time.Second
	// slowResponse is how long a request to a broker that hangs can keep the readers of other brokers waiting.
	slowResponse = 250 * time.Millisecond
	// decodedRecordBytes estimates the memory of a record in the buffers of a task and of its operators.
	decodedRecordBytes = 512
	minBatchRecords    = 32
)

// A fetchPool is a semaphore with an element for each current reservation. Waiting workers are served in order.
type fetchPool chan struct{}

func newFetchPool(memory int64) fetchPool {
	whole := (&Storage{memory: memory}).fetchBytes() // without workers to divide it, this is all memory for fetches
	return make(fetchPool, max(whole/2/reservationBytes, 1))
}

// reserve waits for room in the pool, or until ctx ends. release may be called more than once.
func (p fetchPool) reserve(ctx context.Context) (release func()) {
	select {
	case p <- struct{}{}:
		return p.startTimeout()
	case <-ctx.Done():
		return func() {}
	}
}

// tryReserve is like reserve, but returns nil instead of waiting.
func (p fetchPool) tryReserve() (release func()) {
	select {
	case p <- struct{}{}:
		return p.startTimeout()
	default:
		return nil
	}
}

// startTimeout returns the function that ends a new reservation, which otherwise ends after reservationTimeout.
func (p fetchPool) startTimeout() (release func()) {
	free := sync.OnceFunc(func() { <-p })
	timer := time.AfterFunc(reservationTimeout, free)
	return func() {
		timer.Stop()
		free()
	}
}

// A reservation covers one fetch response until each of its partitions has been read up to the offset in ends.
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
	var mostCompressed int64 // the most records in one compressed batch, which may be decoded all at once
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

// lowOnMemory reports whether so many workers share the budget that large responses need reservations.
func (f *fetcher) lowOnMemory() bool {
	return f.shared != nil && f.storage.workers.Load() > 1 && f.storage.fetchBytes() < 2*reservationBytes
}

// batchRecords returns how many records a task gets at once. The task's buffers grow to that size and stay so, which is
// why the number shrinks when memory is short.
func (f *fetcher) batchRecords() int {
	if !f.lowOnMemory() {
		return topology.MaxBatch
	}
	share := f.storage.memory / 16 / max(f.storage.tasks.Load(), 1)
	return int(min(max(share/decodedRecordBytes, minBatchRecords), topology.MaxBatch))
}
