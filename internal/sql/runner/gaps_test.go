package runner

import (
	"testing"
	"time"

	"ottla.dev/ottla/internal/sql"
)

func TestGapsFailAQueryThatHasCaughtUpOrKeepsThem(t *testing.T) {
	var g gaps
	start := time.Unix(1, 0)
	running := true
	expect := func(lag int64, after time.Duration, want string) {
		t.Helper()
		if got := g.failure(running, lag, start.Add(after)); got != want {
			t.Errorf("with a lag of %d after %v: got %q, want %q", lag, after, got, want)
		}
	}
	expect(0, 0, "")
	g.set(1, "NaN")
	expect(1, 0, "")
	expect(0, 0, "NaN")
	expect(1, sql.GapTimeout, "NaN")
	g.set(1, "")
	running = false // the task has been closed for a rebalance
	expect(0, sql.GapTimeout, "NaN")
	running = true
	expect(0, sql.GapTimeout, "")
}
