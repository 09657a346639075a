package sql_test

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/engine/driver"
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

func TestOnlyANewPlanNotesABrokenRecordWithoutAKey(t *testing.T) {
	data := topics{"t": keyedTopic(`1|{"id":1,"n":1}`)}
	table, _, err := createTable(t, data, "CREATE TABLE t (id int PRIMARY KEY, n int)")
	must(t, err)
	v, err := planView(t, data, []sql.Table{table}, "CREATE MATERIALIZED VIEW v AS SELECT sum(n) AS n FROM t")
	must(t, err)
	const field = `"needs_keys":true,`
	if !strings.HasSuffix(string(v.Plan), field+`"raises":true}`) {
		t.Errorf("the plan is %s", v.Plan)
	}

	released := strings.Replace(string(v.Plan), field, "", 1)
	for stored, isNew := range map[string]bool{string(v.Plan): true, released: false} {
		plan, err := sql.DecodePlanWith([]byte(stored), functionIndex)
		must(t, err)
		var drops sql.Drops
		options := sql.TaskOptions{Warn: func(string) {}, Dropped: func(all sql.Drops) { drops = all }}
		d, err := driver.New(plan.Topology(options), driver.Config{DefaultPartitions: 1})
		must(t, err)
		t.Cleanup(d.Close)
		write(t, d, "t", &kgo.Record{Value: []byte(`{"id":1,"n`), Timestamp: wallClock})
		must(t, d.Commit())
		faults := correctedFaults(t, stored)
		if drops.HasBroken() != isNew || strings.Contains(faults, "key cannot be read") == isNew {
			t.Errorf("got the drops %v and the faults %q for %s", drops, faults, stored)
		}
	}
}
