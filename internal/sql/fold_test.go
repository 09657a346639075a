package sql_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"testing"

	"ottla.dev/ottla/internal/engine/driver"
	"ottla.dev/ottla/internal/test/seed"
)

// unfolded returns the view with a window that passes on each partial row, instead of merging them.
func (v view) unfolded(t *testing.T) view {
	t.Helper()
	var plan map[string]json.RawMessage
	var steps []map[string]json.RawMessage
	must(t, json.Unmarshal(v.Plan, &plan))
	must(t, json.Unmarshal(plan["steps"], &steps))
	found := false
	for _, step := range steps {
		if string(step["kind"]) == `"window"` && step["state"] != nil {
			delete(step, "state")
			found = true
		}
	}
	if !found {
		t.Fatalf("no window merges rows in\n%s", v.explain)
	}
	plan["steps"], _ = json.Marshal(steps) // it was JSON
	v.Plan, _ = json.Marshal(plan)
	return v
}

// Late rows have no counterpart in a query over history, so the windows that merge rows are held
// against those that do not.
func TestWindowsThatMergeRowsTreatLateRowsAlike(t *testing.T) {
	const columns = `SELECT window_start, window_end, count(*) AS n, sum(x) AS s, max(x) AS m`
	for _, text := range []string{
		columns + `, k FROM SESSION(t, ms, INTERVAL '1 s', k) GROUP BY k, window_start, window_end`,
		columns + ` FROM SESSION(t, ms, INTERVAL '300 milliseconds') GROUP BY window_start, window_end`,
		`SELECT k, window_end FROM SESSION(t, ms, INTERVAL '2 s', k) GROUP BY k, window_end`,
		columns + `, k FROM HOP(t, ms, INTERVAL '2 s', INTERVAL '5 s') GROUP BY k, window_start, window_end`,
		columns + ` FROM HOP(t, ms, INTERVAL '1 s', INTERVAL '3 s') GROUP BY window_start, window_end`,
	} {
		v, err := planView(t, topics{"t": nil}, nil,
			"CREATE MATERIALIZED VIEW v WITH (partitions = 2, corrections = 0) AS "+text)
		must(t, err)
		for _, s := range seed.Each(6) {
			got, late := v.runDisordered(t, s)
			if want, wantLate := v.unfolded(t).runDisordered(t, s); got != want || late != wantLate || late == 0 {
				t.Errorf("seed %d: %s\n got %d late rows, and %s\nwant %d late rows, and %s",
					s, text, late, got, wantLate, want)
			}
		}
	}
}

// runDisordered returns the records that each commit adds to the view, and the number of late rows.
func (v view) runDisordered(t *testing.T, s uint64) (records string, late int64) {
	t.Helper()
	r := rand.New(rand.NewPCG(s, 0))
	d := v.start(t, driver.Config{DefaultPartitions: 1, CacheBytes: []int64{1, 2000, 1 << 20}[s%3]})
	for i, now := 0, 0; i < 400; i++ {
		now += 100*r.IntN(5) + 20_000*(r.IntN(100)/99)
		write(t, d, "t",
			jsonTopic(fmt.Sprintf(`{"k":%d,"x":%d,"ms":%d}`, r.IntN(3), r.IntN(100), now-100*r.IntN(1+r.IntN(120))))[0])
		if n := r.IntN(12); n == 0 {
			must(t, cmp.Or(d.Commit(), d.Restart()))
		} else if n < 3 {
			must(t, d.Commit())
		}
		records += show(read(d, "v")) + ";"
	}
	must(t, d.End())
	return records + show(read(d, "v")), d.Counts().Late
}
