package wait

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"
)

type recorder struct{ failure string }

func (*recorder) Helper()                             {}
func (r *recorder) Fatalf(format string, args ...any) { r.failure = fmt.Sprintf(format, args...) }

func TestAConditionIsSeenSoonAfterItHolds(t *testing.T) {
	for _, after := range []time.Duration{0, 20 * time.Millisecond, time.Second, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			Until(t, "the time", func() bool { return time.Since(start) >= after })
			if late := time.Since(start) - after; late < 0 || late > min(after/10, longestInterval) {
				t.Errorf("a condition that holds after %v was seen %v late", after, late)
			}
		})
	}
}

func TestAFailureNamesTheConditionAndTheLastError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r recorder
		start := time.Now()
		Within(&r, 3*time.Second, "a leader", func() error { return fmt.Errorf("none at %v", time.Since(start)) })
		if want := "waiting for a leader: after 3s: none at 3s"; r.failure != want {
			t.Errorf("got %q, want %q", r.failure, want)
		}
	})
}

func TestASlowAttemptIsFollowedByAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		attempts := 0
		Until(t, "the second attempt", func() bool {
			time.Sleep(2 * Limit)
			attempts++
			return attempts == 2
		})
	})
}

func TestEveryKeepsItsInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		attempts := 0
		err := Every(t.Context(), 5*time.Millisecond, Forever, True(func() bool {
			attempts++
			return attempts > 1000
		}))
		if err != nil || time.Since(start) != 5*time.Second {
			t.Errorf("1000 intervals took %v (%v)", time.Since(start), err)
		}
	})
}

func TestPollEndsEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		if err := Poll(t.Context(), Limit, func() error { return Stop(io.EOF) }); err != io.EOF {
			t.Errorf("with a final error: got %v", err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := Poll(ctx, Limit, func() error { return io.EOF })
		if !errors.Is(err, io.EOF) || !errors.Is(err, context.DeadlineExceeded) || time.Since(start) != time.Second {
			t.Errorf("with a context: got %v after %v", err, time.Since(start))
		}
	})
}
