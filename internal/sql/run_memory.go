package sql

import (
	"slices"

	"ottla.dev/ottla/internal/engine/store"
)

// This file reserves the memory of a running query from the server's Pool. If every query reserved its whole limit, a
// lookup of one record would wait like a sort of millions, and few queries could run at once. So a query starts with an
// estimate from the number of records that it will read. If its state outgrows that, the reservation doubles while the
// pool has free memory, up to Options.Memory. Beyond that, the state spills to disk.

const (
	// guessedRecord is the memory that a record is expected to take, as a row of state or in a fetch.
	guessedRecord = 1 << 10
	// recordOverhead is about the size of a kgo.Record.
	recordOverhead = 256
	// fetchesInUse counts the fetch that is being processed, its decoded rows, and the fetch that is polled meanwhile.
	fetchesInUse = 3
	// largestFetch is about the most that the records of one poll take.
	largestFetch = 8 << 20
	// leastState keeps a query from writing a file for every few rows.
	leastState = 64 << 10
	// mostAtFirst limits the state that a query waits for, so that a high limit does not keep others from starting.
	mostAtFirst = 16 << 20
)

// runMemory is a run's reservation in the pool, split between operator state and fetched records.
type runMemory struct {
	pool     *Pool // nil if there is none
	budget   *store.Budget
	maxState int64 // the limit up to which state may grow
	state    int64
	fetches  int64
	// reserved is the number of bytes taken from the pool, which exceeds state + fetches; see withGarbage.
	reserved int64
}

// withGarbage returns the bytes to reserve for an amount of live memory. Go's heap grows to twice the live memory
// between two collections. The pool grants requests of up to smallShare bytes without waiting. These first bytes are
// not doubled, so that a small query, such as a lookup, stays within that size.
func withGarbage(live int64) int64 { return live + max(0, live-smallShare) }

// withoutGarbage is the inverse of withGarbage.
func withoutGarbage(reserved int64) int64 { return reserved - max(0, reserved-smallShare)/2 }

// acquireMemory waits until the run may start. The operators must have been built, because that creates r.inputs.
func (r *run) acquireMemory() error {
	if r.Pool == nil {
		return nil
	}
	var all, longest int64
	for _, in := range r.inputs {
		all += in.remaining * guessedRecord
		// A cached table is read from memory, without fetches.
		if !in.isCached() {
			longest = max(longest, in.remaining*guessedRecord)
		}
	}
	m := &r.memory
	*m = runMemory{pool: r.Pool, budget: r.env.Budget, maxState: r.Memory}
	fetches := min(longest, fetchesInUse*largestFetch) // a query over history reads one input at a time
	if r.Follow {
		fetches = min(all, fetchesInUse*largestFetch*int64(len(r.inputs)))
	}
	// A quarter is enough for most queries, and lets more of them run at once.
	state := min(max(all, leastState), r.Memory/4, mostAtFirst)
	reserved, err := r.Pool.Acquire(r.ctx, withGarbage(fetches+state))
	if err != nil {
		return err
	}
	// The pool may have granted less than was requested. State may then take what the fetches leave, or half if that is
	// more.
	live := withoutGarbage(reserved)
	m.reserved = reserved
	m.state = min(state, max(live-fetches, live/2))
	m.fetches = live - m.state
	m.budget.SetLimit(m.state)
	m.budget.OnShortage(m.growState)
	return nil
}

// growState doubles the memory for state if it can.
func (m *runMemory) growState() bool {
	more := min(m.state, m.maxState-m.state)
	wanted := withGarbage(m.fetches + m.state + more)
	if more <= 0 || !m.pool.tryAcquire(wanted-m.reserved) {
		return false
	}
	m.reserved = wanted
	m.state += more
	m.budget.SetLimit(m.state)
	return true
}

// accountFor corrects the estimate with the actual size of a processed fetch. That memory is already in use, so it does
// not wait.
func (r *run) accountFor(f Fetch) {
	m := &r.memory
	if m.pool == nil {
		return
	}
	var size int64
	for _, record := range f.Records {
		size += int64(len(record.Key) + len(record.Value) + recordOverhead)
	}
	// Large values that functions have computed from this fetch, such as repeat('x', n), live about as long as its
	// rows.
	fetches := fetchesInUse*size + r.problems.builtBytes
	state := m.state
	// A live query that has caught up may last for days, so its reservation shrinks to four times its present state. It
	// needs a margin because operator caches may fill only half of the budget, and to grow before the next fetch.
	if r.Follow && !slices.ContainsFunc(r.inputs, func(in *input) bool { return !in.caughtUp }) {
		state = min(state, max(leastState, 4*r.scratch.InMemory()))
	} else {
		// While existing records remain, a small fetch may be followed by a large one, so this part never shrinks.
		fetches = max(fetches, m.fetches)
	}
	if reserved := withGarbage(fetches + state); reserved != m.reserved {
		m.pool.adjust(reserved - m.reserved)
		m.reserved = reserved
		m.fetches = fetches
		m.state = state
		m.budget.SetLimit(state)
	}
}

func (m *runMemory) release() {
	if m.pool != nil {
		m.pool.Release(m.reserved)
	}
}
