package runtime

import (
	"sync"
	"time"

	"ottla.dev/ottla/internal/sys/panics"
)

// A loop lets one goroutine own all state of a worker without blocking on the network. A fetch, for example, may wait
// 200 ms for records, during which the worker should run its other tasks. So the request runs in the background, and
// returns a function that applies the response. The owning goroutine runs these functions in collect, which is why they
// can change the worker's state without locks.
type loop struct {
	conn    *conn
	results chan func() error
	pending sync.WaitGroup
}

func newLoop(c *conn) *loop { return &loop{conn: c, results: make(chan func() error, 16)} }

// background runs work in another goroutine. If work returns a function, a later collect runs that function.
func (l *loop) background(work func() func() error) {
	l.pending.Go(func() {
		var result func() error
		// Turn a panic into an error of the loop, so that it stops this application and not the whole process.
		failure := panics.Call(func() error {
			result = work()
			return nil
		})
		if failure != nil {
			result = func() error { return failure }
		}
		if result != nil {
			// After close, nothing collects results, and the send could block for ever.
			select {
			case l.results <- result:
			case <-l.conn.ctx.Done():
			}
		}
	})
}

// wake ends the current or the next wait of collect. Any goroutine may call it.
func (l *loop) wake() {
	select {
	case l.results <- func() error { return nil }:
	default: // collect has results, and will not wait
	}
}

// collect runs the results that have arrived. If there are none, it waits up to the given time or until done is closed.
func (l *loop) collect(wait time.Duration, done <-chan struct{}) error {
	if wait > 0 && len(l.results) == 0 {
		timer := time.NewTimer(wait)
		defer timer.Stop()
		select {
		case result := <-l.results:
			return result()
		case <-timer.C:
		case <-done:
		}
	}
	// Take only the results that are already there, so that a steady flow of new results cannot keep the caller from
	// its work.
	for range len(l.results) {
		if err := (<-l.results)(); err != nil {
			return err
		}
	}
	return nil
}

// close ends the background work, and closes the connections.
func (l *loop) close() {
	// Closing first cancels the requests for which the background goroutines wait.
	l.conn.close()
	l.pending.Wait()
}
