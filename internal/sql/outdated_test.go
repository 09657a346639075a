package sql_test

import (
	"strings"
	"testing"

	"ottla.dev/ottla/internal/sql"
)

// Each case turns a current plan into that of an earlier release, by replacing a part of its JSON.
func TestPlanNamesItsCorrectedFaults(t *testing.T) {
	for _, c := range []struct{ view, current, released, want string }{
		{"AS SELECT _offset AS a FROM t", `"version":2`, `"version":1`, "whole milliseconds"},
		{"AS SELECT 6 / _offset AS a FROM t", `,"raises":true`, ``, "writes NULL"},
		{"AS SELECT _offset AS a FROM t", `,"raises":true`, ``, ""},
		{"WITH (null_on_error = true) AS SELECT 6 / _offset AS a FROM t", `,"raises":true`, ``, ""},
		{"AS SELECT to_char(_timestamp, 'YYYY') AS a FROM t", `to_char 2`, `to_char`, "calls functions"},
	} {
		v, err := planView(t, topics{"t": nil}, nil, "CREATE MATERIALIZED VIEW v "+c.view)
		must(t, err)
		if got := correctedFaults(t, string(v.Plan)); got != "" {
			t.Errorf("%s: a new plan has the fault %q", c.view, got)
		}
		got := correctedFaults(t, strings.ReplaceAll(string(v.Plan), c.current, c.released))
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s without %s: got %q, want %q", c.view, c.current, got, c.want)
		}
	}
}

func correctedFaults(t *testing.T, stored string) string {
	t.Helper()
	plan, err := sql.DecodePlanWith([]byte(stored), functionIndex)
	must(t, err)
	return strings.Join(plan.CorrectedFaults(), "; ")
}
