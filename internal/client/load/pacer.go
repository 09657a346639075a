package load

import (
	"context"
	"errors"
	"sync"
	"time"
)

// errFinished cancels the workers that are still waiting for responses when the grace period ends.
var errFinished = errors.New("benchmark finished")

// workerPool holds the goroutines and connections of one run.
type workerPool struct {
	work    []func(context.Context) error // each returns when the run ends or its context is cancelled
	running sync.WaitGroup
	close   []func()
}

// finish waits for the workers and closes their connections. Workers that are still waiting for a
// response at the end of the grace period are cancelled.
func (c *workerPool) finish(ctx context.Context, cancel context.CancelCauseFunc) {
	done := make(chan struct{})
	go func() {
		c.running.Wait()
		close(done)
	}()
	late := time.NewTimer(grace)
	defer late.Stop()
	select {
	case <-done:
	case <-ctx.Done():
	case <-late.C:
		cancel(errFinished)
	}
	for _, f := range c.close {
		f()
	}
	<-done
}

// pacer schedules the requests of one connection. Times are relative to the start of the run.
type pacer struct {
	t     *recorder
	every time.Duration // interval between requests; 0 means no rate limit
	due   time.Duration // scheduled time of the next request
	// hasMore, if not nil, reports whether work remains after the end of the run.
	hasMore func() bool
}

// pacer returns the pacer for connection i of n, which together send rate requests per second.
func (t *recorder) pacer(rate float64, i, n int) *pacer {
	c := &pacer{t: t}
	if rate > 0 {
		c.every = time.Duration(float64(n) / rate * float64(time.Second))
		c.due = c.every * time.Duration(i) / time.Duration(n)
	}
	return c
}

// next waits until the next request is due and returns its scheduled time; ok is false when the run
// has ended. A backlog from the warm-up is dropped, so that it does not affect the measurement.
func (c *pacer) next(ctx context.Context) (due time.Duration, ok bool) {
	const lateness = 100 * time.Millisecond
	if c.every == 0 {
		now := c.t.now()
		return now, (now < c.t.to || c.hasMore != nil && c.hasMore()) && ctx.Err() == nil
	}
	due = c.due
	if due >= c.t.to {
		return 0, false
	}
	if now := c.t.now(); due < c.t.from && now-due > lateness {
		due = min(now, c.t.from)
	}
	if !c.t.sleep(ctx, due) {
		c.due = due
		return 0, false
	}
	c.due = due + c.every
	return due, true
}

// missed records the scheduled requests that were never sent as unanswered.
func (c *pacer) missed() {
	for ; c.every > 0 && c.due < c.t.to; c.due += c.every {
		c.t.recordUnanswered(c.due)
	}
}

// ready reports whether another request is already due.
func (c *pacer) ready() bool {
	now := c.t.now()
	return now < c.t.to && (c.every == 0 || c.due <= now)
}

// sleep waits until the given time since the start of the run, as precisely as the system allows.
// It returns false if ctx is cancelled.
func (t *recorder) sleep(ctx context.Context, at time.Duration) bool {
	// Go's timers can be cancelled, but can fire a millisecond late in an idle process.
	const coarse = 20 * time.Millisecond
	if left := at - t.now(); left > coarse {
		timer := time.NewTimer(left - coarse)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-ctx.Done():
			return false
		}
	}
	for left := at - t.now(); left > 0; left = at - t.now() {
		t.timers.Sleep(left)
	}
	return ctx.Err() == nil
}
