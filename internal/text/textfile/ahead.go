package textfile

import (
	"errors"
	"time"
)

// errIdle reports that the source had nothing to read before the deadline.
var errIdle = errors.New("idle")

// ahead reads items from a blocking source, optionally with a deadline. A read that misses the
// deadline continues in its goroutine, and the next call returns its result.
type ahead[T any] struct {
	read    func() (T, error)
	pending chan result[T]
}

type result[T any] struct {
	item T
	err  error
}

// next returns the next item, or errIdle when deadline fires. A nil deadline never fires.
func (a *ahead[T]) next(deadline <-chan time.Time) (item T, err error) {
	if a.pending == nil {
		if deadline == nil {
			return a.read()
		}
		done := make(chan result[T], 1)
		a.pending = done
		go func() {
			item, err := a.read()
			done <- result[T]{item, err}
		}()
	}
	select {
	case r := <-a.pending:
		a.pending = nil
		return r.item, r.err
	case <-deadline:
		return item, errIdle
	}
}

// deadline returns a channel that fires when a look-ahead that starts now must end, or nil if
// Options.Wait is not set.
func (o Options) deadline() <-chan time.Time {
	if o.Wait <= 0 {
		return nil
	}
	return time.After(o.Wait)
}
