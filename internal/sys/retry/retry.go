// Package retry repeats an operation, or polls for a condition. What is worth another attempt is the caller's decision;
// for Kafka's errors, package errclass has the classes.
//
// A Policy has the pauses and limits, and its Loop is the only retry loop. Do and Until are short forms of it.
//
//	for attempt := range retry.Doubling(10*time.Millisecond, time.Second).Times(5).Loop(ctx) {
//		err := send()
//		if !errclass.Retriable(err) || attempt.IsLast() {
//			return err
//		}
//		log.Warn("cannot send; retrying", "error", err, "wait", attempt.Pause())
//	}
//	return ctx.Err()
//
// Sleep is a single pause, or the condition of a loop that does periodic work. Backoff is for a state machine that
// computes the time of its next attempt, and does not wait for it.
//
// All work on the fake time of testing/synctest. The seed of the cluster simulation also determines the jitter.
//
// A Streak tells a caller when the failures have lasted long enough to report them, or to give up.
package retry

import (
	"context"
	"math/rand/v2"
	"time"

	"ottla.dev/ottla/internal/sys/wakeup"
)

// Sleep waits for d. If ctx ends first, or has already ended, it returns the context's error.
func Sleep(ctx context.Context, d time.Duration) error {
	SleepUnless(ctx.Done(), d)
	return ctx.Err()
}

// SleepUnless is Sleep for a caller that is stopped by closing a channel. It reports whether the channel is still open.
func SleepUnless(stop <-chan struct{}, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-stop:
	case <-timer.C:
	}
	return !wakeup.IsClosed(stop)
}

// Backoff yields pauses that double from First up to Max. It is not safe for concurrent use.
//
// Each pause is shortened by up to half at random, so that callers who failed together do not return together. It is
// never lengthened, so Max is a true bound.
type Backoff struct {
	First, Max time.Duration
	// Exact turns the jitter off. It is for pauses that a documented property prescribes, and for a caller that gives
	// up after a number of attempts, which must take a known time.
	Exact bool

	failures int
}

// After returns the pause that follows the given number of failures in a row, which is at least 1. It is for a caller
// that counts them itself.
func (b *Backoff) After(failures int) time.Duration {
	limit := min(b.First, b.Max)
	for ; failures > 1 && 0 < limit && limit < b.Max; failures-- {
		limit += min(limit, b.Max-limit) // doubles without overflow
	}
	if limit <= 0 {
		return 0
	}
	if b.Exact {
		return limit
	}
	return limit - rand.N(limit/2+1) //nolint:gosec // jitter
}

// Next counts a failure, and returns the pause that follows it.
func (b *Backoff) Next() time.Duration {
	b.failures++
	return b.After(b.failures)
}

// Wait counts a failure, and sleeps for the pause that follows it.
func (b *Backoff) Wait(ctx context.Context) error { return Sleep(ctx, b.Next()) }

// Failures returns the number of failures that Next and Wait have counted since the last Reset.
func (b *Backoff) Failures() int { return b.failures }

// Reset makes the next pause the first again.
func (b *Backoff) Reset() { b.failures = 0 }
