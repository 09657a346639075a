// Package wait is the one way for tests and benchmarks to wait for a condition.
//
// It polls with time.Sleep, so it works in real time and in the fake time of a testing/synctest
// bubble. The interval grows with the time that has passed: a condition that holds soon is seen
// soon, and one that takes minutes is not checked every millisecond.
//
// In real time, a limit only ends a test that hangs; it must never assert that something is fast.
package wait

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"
)

// Limit is the longest wait of For and Until. It leaves room for a machine that is busy with other work.
const Limit = 2 * time.Minute

// Forever is the limit of a wait that only its context ends.
const Forever = time.Duration(math.MaxInt64)

const (
	shortestInterval = time.Millisecond
	longestInterval  = 250 * time.Millisecond
	// overshootDivisor limits the delay with which a condition is seen to a tenth of the time before it.
	overshootDivisor = 10
)

var errFalse = errors.New("the condition is false")

// T is the part of testing.TB that this package uses.
type T interface {
	Helper()
	Fatalf(format string, args ...any)
}

// For calls try until it returns nil. After Limit, it fails the test with what and the last error.
func For(t T, what string, try func() error) {
	t.Helper()
	Within(t, Limit, what, try)
}

// Until is For for a condition that has no error to report.
func Until(t T, what string, holds func() bool) {
	t.Helper()
	Within(t, Limit, what, True(holds))
}

// Within is For with another limit. In fake time, the limit can be an assertion.
func Within(t T, limit time.Duration, what string, try func() error) {
	t.Helper()
	// Not the test's context: that is canceled before the cleanup functions run, and they wait too.
	if err := Poll(context.Background(), limit, try); err != nil {
		t.Fatalf("waiting for %s: %v", what, err)
	}
}

// True adapts a condition for Within and Poll.
func True(holds func() bool) func() error {
	return func() error {
		if holds() {
			return nil
		}
		return errFalse
	}
}

// Stop marks an error of try as final, such as the exit of the process that is awaited.
func Stop(err error) error { return finalError{err} }

type finalError struct{ error }

// Poll calls try until it returns nil or an error of Stop, limit has passed or ctx is done. The error
// that it returns wraps the last one of try. It calls try once more at the limit, so that a stall of
// the whole machine does not count as a failure.
func Poll(ctx context.Context, limit time.Duration, try func() error) error {
	return poll(ctx, limit, try, func(waited time.Duration) time.Duration {
		return min(max(waited/overshootDivisor, shortestInterval), longestInterval)
	})
}

// Every is Poll with a fixed interval. A short one suits a benchmark that measures the wait, or a try
// that does the work which it waits for. A long one suits a try that is expensive.
func Every(ctx context.Context, interval, limit time.Duration, try func() error) error {
	return poll(ctx, limit, try, func(time.Duration) time.Duration { return interval })
}

func poll(ctx context.Context, limit time.Duration, try func() error, pause func(time.Duration) time.Duration) error {
	start := time.Now()
	for {
		waited := time.Since(start)
		err := try()
		if err == nil {
			return nil
		}
		if final, ok := errors.AsType[finalError](err); ok {
			return final.error
		}
		if waited >= limit {
			return fmt.Errorf("after %v: %w", limit, err)
		}
		select {
		case <-time.After(min(pause(waited), limit-waited)):
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", context.Cause(ctx), err)
		}
	}
}
