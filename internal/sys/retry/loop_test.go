package retry_test

import (
	"context"
	"errors"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/sys/retry"
)

func TestLoopKeepsToItsPausesAndLimits(t *testing.T) {
	const s = time.Second
	doubling := retry.Policy{First: s, Max: 4 * s, Exact: true}
	atThird := func(change func(*retry.Attempt)) func(*retry.Attempt) {
		return func(a *retry.Attempt) {
			if a.Number == 3 {
				change(a)
			}
		}
	}
	for name, c := range map[string]struct {
		policy retry.Policy
		body   func(*retry.Attempt)
		starts []int // of the attempts, in seconds
		end    int
	}{
		"the context":       {policy: doubling, starts: []int{0, 1, 3, 7, 11}, end: 13},
		"constant pauses":   {policy: retry.Every(5 * s), starts: []int{0, 5, 10}, end: 13},
		"attempts":          {policy: doubling.Times(3), starts: []int{0, 1, 3}, end: 3},
		"a time limit":      {policy: doubling.Within(4 * s), starts: []int{0, 1, 3, 7}, end: 7},
		"a time limit of 0": {policy: doubling.Within(0), starts: []int{0}},
		"a pause first": {
			policy: retry.Policy{First: s, Max: 4 * s, Exact: true, PauseFirst: true, Attempts: 3},
			starts: []int{1, 3, 7}, end: 7,
		},
		"a reset": {
			policy: doubling.Times(5), body: atThird((*retry.Attempt).Reset),
			starts: []int{0, 1, 3, 4, 6}, end: 6,
		},
		"a replaced pause": {
			policy: doubling.Times(5), body: atThird(func(a *retry.Attempt) { a.SetPause(0) }),
			starts: []int{0, 1, 3, 3, 7}, end: 7,
		},
		"a pause that is read": {
			policy: doubling.Times(4), body: func(a *retry.Attempt) { a.SetPause(max(a.Pause(), a.Pause())) },
			starts: []int{0, 1, 3, 7}, end: 7,
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 13*s)
			defer cancel()
			began := time.Now()
			var starts []int
			for attempt := range c.policy.Loop(ctx) {
				starts = append(starts, int(attempt.Elapsed()/s))
				if c.body != nil {
					c.body(attempt)
				}
			}
			if end := int(time.Since(began) / s); !slices.Equal(starts, c.starts) || end != c.end {
				t.Errorf("%s: attempts at %v and the end at %d, want %v and %d", name, starts, end, c.starts, c.end)
			}
		})
	}
}

// A caller returns its timeout error if IsLast is true, and the context's error after the loop. That would be nil if
// the time limit could end the loop behind its back.
func TestLoopKeepsToTheAnswerOfIsLast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var answers []bool
		for attempt := range retry.Every(0).Within(time.Second).Loop(t.Context()) {
			answers = append(answers, attempt.IsLast())
			_ = retry.Sleep(t.Context(), time.Minute)
		}
		if !slices.Equal(answers, []bool{false, true}) {
			t.Errorf("IsLast returned %v", answers)
		}
	})
}

func TestDoReturnsTheResultOfTheLastAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		policy := retry.Every(time.Second).Times(3)
		again := func(err error) bool { return !errors.Is(err, io.ErrClosedPipe) }
		for _, results := range [][]error{
			{nil},
			{io.EOF, nil},
			{io.EOF, io.ErrClosedPipe},
			{io.EOF, io.EOF, io.ErrUnexpectedEOF},
		} {
			calls := 0
			try := func() error {
				calls++
				return results[calls-1]
			}
			err := policy.Do(t.Context(), again, try)
			if calls != len(results) || !errors.Is(err, results[calls-1]) {
				t.Errorf("%v: %v after %d attempts", results, err, calls)
			}
			calls = 0
			if err := policy.Do(ended, again, try); calls != 1 || !errors.Is(err, results[0]) {
				t.Errorf("%v with an ended context: %v after %d attempts", results, err, calls)
			}
		}
		policy.PauseFirst = true
		if err := policy.Do(ended, again, func() error { return nil }); !errors.Is(err, context.Canceled) {
			t.Errorf("without any attempt: %v", err)
		}
	})
}

func TestUntilReportsWhetherTheConditionHolds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for limit, want := range map[time.Duration]bool{2 * time.Second: false, 3 * time.Second: true} {
			began := time.Now()
			done := func() bool { return time.Since(began) >= 3*time.Second }
			if got := retry.Every(time.Second).Within(limit).Until(t.Context(), done); got != want {
				t.Errorf("within %v: got %v", limit, got)
			}
		}
	})
}
