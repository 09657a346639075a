package retry_test

import (
	"context"
	"errors"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/sys/retry"
)

func TestSleepEndsWithItsTimeOrItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		for _, step := range []struct {
			sleep, lasts time.Duration
			want         error
		}{
			{sleep: -time.Second},
			{sleep: time.Second, lasts: time.Second},
			{sleep: time.Hour, lasts: 2 * time.Second, want: context.DeadlineExceeded},
		} {
			began := time.Now()
			if err := retry.Sleep(ctx, step.sleep); !errors.Is(err, step.want) || time.Since(began) != step.lasts {
				t.Errorf("%+v: %v after %v", step, err, time.Since(began))
			}
		}
	})
}

// A select chooses at random among ready cases, so a loop with short pauses could outlive its owner.
func TestAStopWinsOverAnExpiredTimer(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	if !retry.SleepUnless(ctx.Done(), 0) {
		t.Error("an open channel counts as closed")
	}
	cancel()
	for range 100 {
		if retry.Sleep(ctx, 0) == nil || retry.SleepUnless(ctx.Done(), 0) {
			t.Fatal("the stop went unnoticed")
		}
	}
}

func TestPausesDoubleUpToTheMaximum(t *testing.T) {
	const huge = math.MaxInt64
	for _, c := range []struct {
		first, longest time.Duration
		want           []time.Duration
	}{
		{first: 10, longest: 50, want: []time.Duration{10, 20, 40, 50, 50}},
		{first: 70, longest: 50, want: []time.Duration{50, 50}},
		{first: 0, longest: 50, want: []time.Duration{0, 0}},
		{first: -1, longest: 50, want: []time.Duration{0, 0}},
		{first: huge/2 + 1, longest: huge, want: []time.Duration{huge/2 + 1, huge, huge}},
	} {
		backoff := retry.Backoff{First: c.first, Max: c.longest, Exact: true}
		var got []time.Duration
		for range c.want {
			got = append(got, backoff.Next())
		}
		if !slices.Equal(got, c.want) || backoff.Failures() != len(c.want) {
			t.Errorf("%+v: got %v", c, got)
		}
		if last := backoff.After(math.MaxInt); last != got[len(got)-1] {
			t.Errorf("%+v: %v after countless failures", c, last)
		}
		backoff.Reset()
		if first := backoff.Next(); first != c.want[0] {
			t.Errorf("%+v: %v after Reset", c, first)
		}
	}
}

func TestJitterShortensAPauseByUpToHalf(t *testing.T) {
	backoff := retry.Backoff{First: 4, Max: 8}
	var seen []time.Duration
	for range 1000 {
		seen = append(seen, backoff.After(3))
	}
	slices.Sort(seen)
	if got, want := slices.Compact(seen), []time.Duration{4, 5, 6, 7, 8}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestWaitSleepsForTheNextPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		backoff := retry.Backoff{First: time.Second, Max: time.Minute, Exact: true}
		began := time.Now()
		var woke []time.Duration
		for backoff.Wait(ctx) == nil {
			woke = append(woke, time.Since(began))
		}
		if want := []time.Duration{time.Second, 3 * time.Second, 7 * time.Second}; !slices.Equal(woke, want) {
			t.Errorf("woke after %v, want %v", woke, want)
		}
	})
}
