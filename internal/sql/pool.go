package sql

import (
	"context"
	"slices"
	"sync"
	"time"

	"ottla.dev/ottla/internal/data/sqlstate"
)

const (
	// poolWait is how long a statement waits for memory. Open cursors can hold memory indefinitely, even cursors of the
	// waiting client.
	poolWait = time.Minute
	// smallShare is the most that a statement gets without waiting, so that scans cannot hold up lookups. The limits on
	// connections and cursors bound the sum.
	smallShare = 256 << 10
)

// Pool accounts for the memory that all statements and queries of a server share. Without it, a hundred concurrent
// scans could exhaust the server's memory, although each stays within its own limit. A query therefore reserves bytes
// before it starts, and waits in a FIFO queue while the pool is full. The pool only counts, and allocates nothing. It
// is safe for concurrent use.
type Pool struct {
	limit int64
	hint  string
	// reclaim, which may be nil, releases some memory that is only a cache, and reports whether there was any.
	reclaim func() bool

	mu      sync.Mutex
	used    int64
	idle    int64 // the part of used that statements hold between their runs
	waiting []*poolWaiter
}

type poolWaiter struct {
	bytes   int64
	granted chan struct{}
}

// NewPool returns a pool of limit bytes. Its errors name the property that sets the limit.
func NewPool(limit int64, property string) *Pool { return &Pool{limit: limit, hint: property} }

// Used returns the bytes that are taken now.
func (p *Pool) Used() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.used
}

// Acquire reserves memory, and waits for it behind earlier callers. It returns the reserved bytes, which are at most a
// third of the pool: a statement needs one share for its text and another to run, and prepared statements may hold the
// last third.
func (p *Pool) Acquire(ctx context.Context, bytes int64) (taken int64, _ error) {
	w := &poolWaiter{bytes: min(bytes, p.limit/3)}
	// The cache calls Release when it evicts, so this must happen before the lock is taken.
	p.makeRoom(w.bytes)
	p.mu.Lock()
	// A small request is granted even beyond the limit, and ahead of the queue.
	if w.bytes <= smallShare || p.hasRoom(w.bytes) {
		p.used += w.bytes
		p.mu.Unlock()
		return w.bytes, nil
	}
	w.granted = make(chan struct{})
	p.waiting = append(p.waiting, w)
	p.mu.Unlock()

	timeout := time.NewTimer(poolWait)
	defer timeout.Stop()
	var err error
	select {
	case <-w.granted:
		return w.bytes, nil
	case <-ctx.Done():
		err = ctx.Err()
	case <-timeout.C:
		err = sqlstate.Errorf(sqlstate.OutOfMemory,
			"out of memory: for %v, other queries and open cursors have held the %d MiB that all share (%s)",
			poolWait, p.limit>>20, p.hint)
	}
	p.abandon(w)
	return 0, err
}

// makeRoom takes memory back from the cache while there is too little for a request.
func (p *Pool) makeRoom(bytes int64) {
	for p.reclaim != nil && p.Used()+bytes > p.limit && p.reclaim() {
	}
}

// hasRoom reports whether a request fits without overtaking a waiter. The caller holds p.mu.
func (p *Pool) hasRoom(bytes int64) bool { return len(p.waiting) == 0 && p.used+bytes <= p.limit }

// abandon withdraws a waiter that has timed out or been canceled.
func (p *Pool) abandon(w *poolWaiter) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := slices.Index(p.waiting, w); i >= 0 {
		p.waiting = slices.Delete(p.waiting, i, i+1)
	} else { // it was granted at the same time
		p.used -= w.bytes
	}
	// A smaller request behind this waiter may fit now.
	p.grant()
}

// grant serves the waiters in order, and stops at the first that does not fit, so that large requests do not starve.
// The caller holds p.mu.
func (p *Pool) grant() {
	for len(p.waiting) > 0 && p.used+p.waiting[0].bytes <= p.limit {
		p.used += p.waiting[0].bytes
		close(p.waiting[0].granted)
		p.waiting = p.waiting[1:]
	}
}

// Release returns memory.
func (p *Pool) Release(bytes int64) { p.adjust(-bytes) }

// adjust records that more or less memory is in use. The total may exceed the limit, which delays other queries.
func (p *Pool) adjust(bytes int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.used += bytes
	p.grant()
}

// tryAcquire reserves free memory for a running query, without waiting. It overtakes the queue, because the waiters
// need the running queries to end.
func (p *Pool) tryAcquire(bytes int64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.used+bytes > p.limit {
		return false
	}
	p.used += bytes
	return true
}

// Hold reserves memory for a prepared statement or a portal. These last until their clients close them, so waiting
// would not help, and together they get only a third of the pool.
func (p *Pool) Hold(bytes int64) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.idle+bytes > p.limit/3 {
		return sqlstate.Errorf(sqlstate.OutOfMemory,
			"out of memory: the prepared statements of all connections may take %d MiB, a third of %s; close some",
			p.limit/3>>20, p.hint)
	}
	p.idle += bytes
	p.used += bytes
	return nil
}

// Drop returns memory that Hold has reserved.
func (p *Pool) Drop(bytes int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.idle -= bytes
	p.used -= bytes
	p.grant()
}
