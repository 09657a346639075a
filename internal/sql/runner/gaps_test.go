package runner

import (
	"errors"
	"testing"
	"time"

	"ottla.dev/ottla/internal/sql"
)

func TestGapsFailAQueryThatHasCaughtUpOrKeepsThem(t *testing.T) {
	var g gaps
	nan := errors.New("NaN")
	start := time.Unix(1, 0)
	running := true
	expect := func(lag int64, after time.Duration, want error) {
		t.Helper()
		if got := g.failure(running, lag, start.Add(after)); !errors.Is(got, want) {
			t.Errorf("with a lag of %d after %v: got %v, want %v", lag, after, got, want)
		}
	}
	expect(0, 0, nil)
	g.set(1, nan)
	expect(1, 0, nil)
	expect(0, 0, nan)
	expect(1, sql.GapTimeout, nan)
	g.set(1, nil)
	running = false // the task has been closed for a rebalance
	expect(0, sql.GapTimeout, nan)
	running = true
	expect(0, sql.GapTimeout, nil)
}
