package runtime

import (
	"sync"
	"time"

	"ottla.dev/ottla/internal/sys/panics"
)

// A loop is the goroutine that owns some state. Requests run in the background, and their results come
// back to it as functions.
type loop struct {
	conn    *conn
	results chan func() error
	pending sync.WaitGroup
}

func newLoop(c *conn) *loop { return &loop{conn: c, results: make(chan func() error, 16)} }

// background runs work in another goroutine, and then its result, if that is not nil, in the loop.
func (l *loop) background(work func() func() error) {
	l.pending.Go(func() {
		var result func() error
		failure := panics.Call(func() error {
			result = work()
			return nil
		})
		if failure != nil {
			result = func() error { return failure }
		}
		if result != nil {
			select {
			case l.results <- result:
			case <-l.conn.ctx.Done():
			}
		}
	})
}

// collect runs the results that have arrived. If there are none, it waits up to the given time or until done.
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
	for range len(l.results) {
		if err := (<-l.results)(); err != nil {
			return err
		}
	}
	return nil
}

// close ends the background work, and closes the connections.
func (l *loop) close() {
	l.conn.close()
	l.pending.Wait()
}
