package retry

import (
	"context"
	"iter"
	"time"
)

// A Policy has the pauses and the limits of a retry loop. It has no state, so loops can share one.
type Policy struct {
	// First, Max and Exact define the pauses, as in Backoff.
	First, Max time.Duration
	Exact      bool
	// Attempts limits the number of attempts, unless it is 0.
	Attempts int
	// PauseFirst also puts a pause before the first attempt, for a caller that has just made one of its own.
	PauseFirst bool

	timeout    time.Duration
	hasTimeout bool
}

// Doubling returns a policy whose pauses double from first up to longest, with jitter.
func Doubling(first, longest time.Duration) Policy { return Policy{First: first, Max: longest} }

// Every returns a policy whose pauses all have one length. Every(0) suits a loop that chooses each with SetPause.
func Every(pause time.Duration) Policy { return Policy{First: pause, Max: pause, Exact: true} }

// Within returns p with a time limit, which starts with the loop. The first attempt that ends after the limit is the
// last one, so a timeout of 0 allows one attempt. Unlike the deadline of a context, the limit interrupts no attempt,
// and the last error therefore names the cause.
func (p Policy) Within(timeout time.Duration) Policy {
	p.timeout = timeout
	p.hasTimeout = true
	return p
}

// Times returns p with a limit on the number of attempts.
func (p Policy) Times(attempts int) Policy {
	p.Attempts = attempts
	return p
}

// Loop yields attempts with pauses between them, until the body leaves the loop, a limit is reached, or ctx ends.
// Without PauseFirst, the first attempt runs even if ctx has ended, so that the caller always has a result.
func (p Policy) Loop(ctx context.Context) iter.Seq[*Attempt] {
	return func(yield func(*Attempt) bool) {
		a := &Attempt{policy: p, began: time.Now(), backoff: Backoff{First: p.First, Max: p.Max, Exact: p.Exact}}
		if p.PauseFirst && Sleep(ctx, a.Pause()) != nil {
			return
		}
		for {
			a.Number++
			a.hasPause = false
			a.knowsLast = false
			if !yield(a) || a.IsLast() || Sleep(ctx, a.Pause()) != nil {
				return
			}
		}
	}
}

// Do repeats try while it fails with an error for which again is true. It returns the result of the last attempt, also
// when ctx has ended.
func (p Policy) Do(ctx context.Context, again func(error) bool, try func() error) error {
	var err error
	for range p.Loop(ctx) {
		if err = try(); err == nil || !again(err) {
			return err
		}
	}
	if err == nil { // ctx has ended in the pause before the first attempt
		return ctx.Err()
	}
	return err
}

// Until repeats done until it returns true, and reports whether it has.
func (p Policy) Until(ctx context.Context, done func() bool) bool {
	for range p.Loop(ctx) {
		if done() {
			return true
		}
	}
	return false
}

// An Attempt is one iteration of a Loop. Its methods concern what follows the iteration.
type Attempt struct {
	Number int // from 1

	policy  Policy
	began   time.Time
	backoff Backoff

	pause             time.Duration
	hasPause          bool
	isLast, knowsLast bool
}

// Elapsed returns the time since the start of the loop.
func (a *Attempt) Elapsed() time.Duration { return time.Since(a.began) }

// IsLast reports whether the policy's limits allow no further attempt. The loop keeps to the answer, even if the time
// limit passes afterwards. So if the body returns whenever IsLast is true, only the context can end the loop.
func (a *Attempt) IsLast() bool {
	if !a.knowsLast {
		a.isLast = a.Number == a.policy.Attempts || a.policy.hasTimeout && a.Elapsed() >= a.policy.timeout
		a.knowsLast = true
	}
	return a.isLast
}

// Pause returns the pause that follows this attempt, for example to log it.
func (a *Attempt) Pause() time.Duration {
	if !a.hasPause {
		a.SetPause(a.backoff.Next())
	}
	return a.pause
}

// SetPause replaces the pause that follows this attempt, as when a server has asked for a longer one. Unless Pause has
// been called first, the attempt does not make the later pauses grow.
func (a *Attempt) SetPause(d time.Duration) {
	a.pause = d
	a.hasPause = true
}

// Reset makes the next pause the first again, after an attempt that has made progress. The limits are not renewed.
func (a *Attempt) Reset() {
	a.backoff.Reset()
	a.hasPause = false
}
