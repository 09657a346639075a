package session

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/sql/catalog"
)

const (
	// statesLifetime is how long the states of inputs are used, so that a lookup does not read them.
	statesLifetime = time.Second
	// unknownLifetime is the same for an error, and statesTimeout limits the attempt that has ended with it.
	unknownLifetime = 10 * time.Second
	statesTimeout   = 5 * time.Second
)

// observed are the states of some inputs at one time. They are never modified.
type observed[State any] struct {
	byName map[string]State
	err    error     // why they are unknown
	asked  time.Time // before they were read
	known  time.Time // after that
}

func (o *observed[State]) isFresh() bool {
	if o.err != nil {
		return time.Since(o.known) < unknownLifetime
	}
	return time.Since(o.known) < statesLifetime
}

// recent has the last states that a session has read.
type recent[State any] struct {
	reading sync.Mutex
	last    atomic.Pointer[observed[State]]
}

// get returns recent states that were not read before since.
func (r *recent[State]) get(
	ctx context.Context, since time.Time, read func(context.Context) (map[string]State, error),
) *observed[State] {
	usable := func(o *observed[State]) bool { return o != nil && !o.asked.Before(since) }
	last := r.last.Load()
	if usable(last) && last.isFresh() {
		return last
	}
	if !r.reading.TryLock() {
		if usable(last) && time.Since(last.known) < catalog.ReportInterval { // one call waits for the new ones
			return last
		}
		r.reading.Lock()
	}
	defer r.reading.Unlock()
	if last = r.last.Load(); usable(last) && last.isFresh() {
		return last
	}

	states := &observed[State]{asked: time.Now()}
	readCtx, cancel := context.WithTimeout(ctx, statesTimeout)
	defer cancel()
	states.byName, states.err = read(readCtx)
	states.known = time.Now()
	if ctx.Err() == nil { // one call's cancellation is no result for the others
		r.last.Store(states)
	}
	return states
}
