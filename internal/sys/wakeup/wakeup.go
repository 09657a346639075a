// Package wakeup tells a goroutine that it has work, without blocking the sender.
//
// A signal carries no value. The sender first changes the shared state, and the receiver reads that when it wakes, so
// signals that it has not received yet count as one.
package wakeup

import (
	"context"
	"time"
)

// A Signal wakes one goroutine, which calls Await or receives from it in a select of its own.
type Signal chan struct{}

// New returns a signal that is not raised.
func New() Signal { return make(Signal, 1) }

// Raise ends the current wait, or else the next one.
func (s Signal) Raise() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// Await returns when the signal is raised, the limit has passed or ctx ends.
func (s Signal) Await(ctx context.Context, limit time.Duration) {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-s:
	case <-timer.C:
	case <-ctx.Done():
	}
}

// IsClosed reports, without waiting, whether a channel that announces an end by being closed has done so.
func IsClosed(done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	default:
		return false
	}
}
