package workcheck

import (
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/condition"
)

// Each letter is one observation, and they are five seconds apart.
//
// Assessments: w working, d degraded, p paused, n no worker, h handover, c crashed, and + for a part that is working,
// but whose count of crashes has risen. r is working with a count of 0, as after a user's restart.
// Parts: the first letter of the state.
func TestHistoryHidesOnlyWhatPasses(t *testing.T) {
	for name, c := range map[string]struct{ assessments, want string }{
		"a restart":                         {"wnnnhw", "wssssw"},
		"no worker returns":                 {"wnnnnnw", "wsssffw"},
		"no worker from the start":          {"nnnn", "sssf"},
		"a rebalance that does not end":     {"whhhhhh", "wsssssf"},
		"a crash that passes":               {"wcw", "wsw"},
		"a crash that lasts, and a repair":  {"wccccw", "wsfffw"},
		"a failure outlasts a rebalance":    {"cchhcw", "sffffw"},
		"a warning outlasts a rebalance":    {"dhhd", "dddd"},
		"a warning gives way to a failure":  {"dnnnn", "ddddf"},
		"a pause ends a failure":            {"ccp", "sfp"},
		"restarts, and a minute without":    {"wcwcwcwwwwwwwwwwww", "wswswffffffffffffw"},
		"restarts between observations":     {"w+++w", "wwwff"},
		"a user's restart ends the series":  {"w+++r", "wwwfw"},
		"crashes from before the first one": {"+++w", "wwww"},
		"rare crashes":                      {"wcwcwwwwwwwwwwwwc", "wswswwwwwwwwwwwws"},
	} {
		var h history
		var got strings.Builder
		var crashes int64
		now := time.Now()
		for _, letter := range c.assessments {
			f := working(condition.Task, "out-0")
			switch letter {
			case 'd':
				f = f.with(condition.Degraded, "a warning", "")
			case 'p':
				f = f.with(condition.Paused, "", "")
			case 'n':
				f = f.failedAfter(restartGrace, "no worker", "")
			case 'h':
				f = f.failedAfter(handoverGrace, "unassigned", "")
			case 'c':
				f = f.failedAfter(crashGrace, "an error", "")
				f.crashed = true
			case '+':
				crashes++
			case 'r':
				crashes = 0
			}
			f.crashes = crashes
			var parts []condition.Part
			h, parts = h.next([]assessment{f}, now)
			got.WriteByte(parts[0].State[0])
			now = now.Add(5 * time.Second)
		}
		if got.String() != c.want {
			t.Errorf("%s: %s gives %s, want %s", name, c.assessments, got.String(), c.want)
		}
	}
}

func TestATableWithTwoSinksIsListedOnce(t *testing.T) {
	table := working(condition.Table, "db.a")
	_, parts := history{}.next([]assessment{table, table.failedAfter(0, "broken", ""), table}, time.Now())
	if err := match(describe(parts), "table db.a failed broken"); err != nil {
		t.Error(err)
	}
}
