package sql_test

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/engine/driver"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/test/seed"
)

const (
	pairs     = `SELECT a._timestamp AS e, a.x, b._timestamp AS f FROM t a `
	soonAfter = ` t b ON b.k = a.k AND b.x < 8 ` +
		`AND b._timestamp BETWEEN a._timestamp + INTERVAL '1 ms' AND a._timestamp + INTERVAL '2 s'`
	around = ` t b ON b.k = a.k AND b.x < a.x - 8 ` +
		`AND b._timestamp BETWEEN a._timestamp - INTERVAL '4 s' AND a._timestamp + INTERVAL '1 s'`
	// rates has deletions, because a version that fails the filter is one.
	rates = `(SELECT * FROM (SELECT DISTINCT ON (k) k, x FROM t ORDER BY k, _timestamp DESC) d WHERE x > 3) ` +
		`FOR SYSTEM_TIME AS OF `
	rated     = `SELECT a._timestamp AS e, r.x FROM t a LEFT JOIN ` + rates + `a._timestamp r ON r.k = a.x % 3`
	perWindow = `SELECT window_end AS e, count(*) AS n, max(x) AS m FROM `
)

// viewsByStep has each kind of step, with views in which a late row reaches it. Each view has a timestamp e, by which a
// reader can exclude the effects of a dropped row.
var viewsByStep = map[string][]string{
	"scan":        nil, // it has the first watermark, and passes on all rows
	"latest":      nil, // it is directly above a scan; see TestWindowsOverACorrectedView
	"filter":      {`SELECT k, e FROM ` + sums + ` a WHERE s > 12`},
	"project":     {`SELECT e, s + 1 AS s FROM ` + sums + ` a`},
	"check":       {`SELECT e, k FROM ` + sums + ` a GROUP BY e, k`},
	"repartition": {`SELECT e, sum(s) AS s FROM ` + sums + ` a GROUP BY e`},
	"unnest":      {`SELECT e, n FROM ` + sums + ` a, unnest(ARRAY[s, k]) n`},
	"union":       {`SELECT e, s FROM ` + sums + ` a UNION ALL SELECT e, -s FROM ` + sums + ` b`},
	"over":        {`SELECT e, k, sum(s) OVER (PARTITION BY e ORDER BY k) AS s FROM ` + sums + ` a`},
	"repeat":      {`SELECT e FROM ` + sums + ` a EXCEPT ALL SELECT e FROM ` + sums + ` b WHERE s > 15`},
	"aging":       {`SELECT e, s FROM ` + sums + ` a WHERE e < now()`},
	"combine":     {perWindow + tumbling + ` GROUP BY 1`},
	"aggregate":   {`SELECT window_end AS e, count(DISTINCT x) AS n FROM ` + hopping + ` GROUP BY 1`},
	"window": {
		perWindow + hopping + ` GROUP BY 1`,
		`SELECT k, window_start AS e, count(*) AS n FROM ` + sessions + ` GROUP BY 1, 2`,
		`SELECT k, x, window_start AS e FROM ` + sessions,
		`SELECT window_end AS e, sum(s) AS s FROM TUMBLE(` + sums + `, e, INTERVAL '6 s') GROUP BY 1`,
	},
	"sort": {
		`SELECT e, x FROM (SELECT window_end AS e, x, rank() OVER (PARTITION BY window_end ORDER BY x) AS r FROM ` +
			tumbling + `) q WHERE r <= 2`,
	},
	"occurrence": {
		`SELECT a.window_end AS e, b.x FROM ` + tumbling + ` a LEFT JOIN ` + tumbling +
			` b ON a.window_end = b.window_end AND a.x = b.k`,
	},
	"key": {`SELECT a.e, a.k, b.k AS j FROM ` + sums + ` a LEFT JOIN ` + sums + ` b ON a.e = b.e AND a.s > b.s + 5`},
	"join": {
		pairs + `JOIN` + soonAfter,
		pairs + `LEFT JOIN` + soonAfter,
		pairs + `LEFT JOIN` + around,
		pairs + `RIGHT JOIN` + around,
		pairs + `FULL JOIN` + around,
		perWindow + `TUMBLE((` + pairs + `LEFT JOIN` + around + `) p, e, INTERVAL '3 s') GROUP BY 1`,
		`SELECT a._timestamp AS e, w.s FROM t a LEFT JOIN ` + sums + ` w ON w.k = a.k AND w.s > 20 ` +
			`AND a._timestamp BETWEEN w.e - INTERVAL '2 s' AND w.e`,
		`SELECT p.e, p.f, c.x FROM (` + pairs + `LEFT JOIN` + around + `) p LEFT JOIN t c ON c.x = p.x - 1 ` +
			`AND c._timestamp BETWEEN p.e - INTERVAL '1 s' AND p.e + INTERVAL '3 s'`,
	},
	"temporal join": {
		rated,
		strings.Replace(rated, "LEFT", "", 1),
		strings.Replace(rated, "r.x", "r.x, q.x AS y", 1) + ` LEFT JOIN ` + rates + `a._timestamp q ON q.k = a.k`,
		strings.Replace(rated, "r.x", "r.x, q.x AS y", 1) + ` JOIN ` + rates + `a._timestamp q ON q.k = r.x % 3`,
		perWindow + `TUMBLE((` + rated + `) p, e, INTERVAL '3 s') GROUP BY 1`,
	},
}

// withStragglers returns a record for every 300 ms, each up to jitter steps behind. Two are nearly a minute behind.
func withStragglers(r *rand.Rand, jitter int) (records []*kgo.Record) {
	for i := range 250 {
		behind := r.IntN(jitter+1) * r.IntN(2)
		if i == 200 || i == 210 {
			behind = 150 + r.IntN(30)
		}
		ms := 60_000 + 300*(i-behind) + i // no two times are equal, so the order of versions is defined
		record := jsonTopic(fmt.Sprintf(`{"k":%d,"x":%d,"ms":%d}`, r.IntN(3), r.IntN(20), ms))[0]
		record.Partition = int32(i % 3)
		record.Offset = int64(i / 3)
		record.Timestamp = time.UnixMilli(int64(ms))
		records = append(records, record)
	}
	return records
}

// runInRealTime feeds records to a view while the wall clock runs. It returns the view's records, and the drops that its
// tasks report after a last restart.
func (v view) runInRealTime(t *testing.T, records []*kgo.Record, r *rand.Rand) (_ []*kgo.Record, drops sql.Drops) {
	t.Helper()
	plan, err := sql.DecodePlanWith(v.Plan, functionIndex)
	must(t, err)
	top := plan.Topology(sql.TaskOptions{
		Grace: 1000, Warn: func(string) {}, Dropped: func(more sql.Drops) { drops = drops.With(more...) },
	})
	d, err := driver.New(top, driver.Config{Now: wallClock.UnixMilli(), DefaultPartitions: 3, Batch: 1 + r.IntN(7)})
	must(t, err)
	defer d.Close()
	for _, record := range records {
		write(t, d, "t", record)
		must(t, d.AdvanceWallClock(300))
		if r.IntN(40) == 0 {
			must(t, cmp.Or(d.Commit(), d.Restart()))
		}
	}
	must(t, d.Commit())
	drops = nil
	must(t, cmp.Or(d.Restart(), d.End()))
	if (d.Counts().Late > 0) != (len(drops) > 0) {
		t.Errorf("got %+v, and the drops %v in\n%s", d.Counts(), drops, v.explain)
	}
	return read(d, "v"), drops
}

// mayRead reports whether a query of the view v fails because of one of the drops.
func (v view) mayRead(t *testing.T, text string, drops ...sql.Drop) bool {
	t.Helper()
	statements, err := syntax.Parse(text)
	must(t, err)
	q, err := sql.Prepare(t.Context(), statements[0], sql.Options{
		Source: &memorySource{topics: topics{"v": nil}}, Now: wallClock, Functions: functionIndex,
		Tables: func(context.Context, []string) ([]sql.Table, error) { return []sql.Table{v.table}, nil },
	})
	must(t, err)
	defer q.Close()
	return slices.ContainsFunc(drops, func(d sql.Drop) bool { return q.MayRead("v", d) })
}

// outside returns the widest condition on e that excludes the drops.
func outside(drops sql.Drops) string {
	conds := []string{"true"}
	for _, d := range drops {
		var parts []string
		for i, op := range []string{"<", ">"} {
			if limit := d.Ranges["e"][i]; value.ValidTime(limit) {
				parts = append(parts, fmt.Sprintf("e %s TIMESTAMPTZ '%s'", op,
					time.UnixMilli(limit).UTC().Format(time.RFC3339Nano)))
			}
		}
		conds = append(conds, "("+strings.Join(parts, " OR ")+")")
	}
	return strings.Join(conds, " AND ")
}

func TestEachStepIsRightOrFailsItsReaders(t *testing.T) {
	for _, kind := range sql.StepKinds() {
		views, isListed := viewsByStep[kind]
		if !isListed {
			t.Errorf("add views in which a late row reaches the step %q, and a case to reach.through", kind)
		}
		for i, text := range views {
			t.Run(fmt.Sprint(kind, i), func(t *testing.T) {
				t.Parallel()
				for _, s := range seed.Each(1) {
					r := rand.New(rand.NewPCG(s, uint64(i)))
					checkLateRows(t, kind, text, "", withStragglers(r, 100), r)
					checkLateRows(t, kind, text, ", corrections = '10 seconds'", withStragglers(r, 25), r)
					checkLateRows(t, kind, text, ", corrections = 0", withStragglers(r, 0), r)
				}
			})
		}
	}
}

// checkLateRows compares a view with its query: all rows by default, and otherwise those that a reader may get.
func checkLateRows(t *testing.T, kind, text, options string, records []*kgo.Record, r *rand.Rand) {
	t.Helper()
	data := topics{"t": records}
	v, err := planView(t, data, nil,
		fmt.Sprintf("CREATE MATERIALIZED VIEW v WITH (partitions = %d%s) AS %s", 1+r.IntN(3), options, text))
	must(t, err)
	if options == "" && !strings.Contains(string(v.Plan), `"kind":"`+kind+`"`) {
		t.Errorf("the view lacks the step:\n%s", v.explain)
	}
	written, drops := v.runInRealTime(t, records, r)
	if (options == "") != (len(drops) == 0) {
		t.Errorf("with the options %q, the drops are %v in\n%s", options, drops, v.explain)
	}
	query := "SELECT * FROM v WHERE " + outside(drops)
	if v.mayRead(t, query, drops...) || len(drops) > 0 && !v.mayRead(t, "SELECT * FROM v", drops...) {
		t.Errorf("%s does not exclude %v in\n%s", query, drops, v.explain)
	}
	got := setup{tables: []sql.Table{v.table}}.must(t, topics{"v": written}, query).rows(t, false)
	want := setup{}.must(t, data, "WITH v AS ("+text+") "+query).rows(t, false)
	if len(want) == 0 || !slices.Equal(got, want) {
		t.Errorf("with the options %q: %s\n%s\n%s", options, query, v.explain, difference(got, want))
	}
}

func TestConditionsThatExcludeADrop(t *testing.T) {
	drop := sql.Drop{Ranges: map[string]sql.TimeRange{"e": {2000, 4000}}}
	at := strings.NewReplacer("@", "TIMESTAMPTZ '1970-01-01 00:00:0", "#", "+00'")
	for _, options := range []string{"partitions = 1", "corrections = 0"} { // keyed, and append-only
		v, err := planView(t, topics{"t": nil}, nil,
			"CREATE MATERIALIZED VIEW v WITH ("+options+") AS "+perWindow+tumbling+" GROUP BY 1")
		must(t, err)
		for rest, want := range map[string]bool{
			"WHERE e > now() - INTERVAL '1 hour' AND n > 1": false,
			"WHERE e >= '2020-01-01'":                       false,
			"WHERE e > @4#":                                 false,
			"WHERE @2# > e":                                 false,
			"WHERE e = @5# OR e BETWEEN @0# AND @1#":        false,
			"WHERE e >= @4#":                                true,
			"WHERE e <= @2#":                                true,
			"WHERE e < @2.0001#":                            true,
			"WHERE e = @3#":                                 true,
			"WHERE e > @4# OR n > 1":                        true,
			"WHERE NOT e > @4#":                             true,
			"WHERE e IS NULL":                               true,
			"a JOIN v b ON a.n = b.n WHERE a.e > @4#":       true,
			"WHERE e > @4# AND n < (SELECT max(n) FROM v)":  true,
		} {
			if got := v.mayRead(t, "SELECT count(*) FROM v "+at.Replace(rest), drop); got != want {
				t.Errorf("%s, %s: got %v", options, rest, got)
			}
		}
		const ranked = "SELECT * FROM (SELECT e, rank() OVER (ORDER BY n) FROM v) r WHERE e > @4#"
		if !v.mayRead(t, at.Replace(ranked), drop) {
			t.Errorf("%s: a condition above a ranking excludes the drop", options)
		}
	}
}

func TestDropsStayBounded(t *testing.T) {
	columns := []sql.TableColumn{{Name: "a"}, {Name: "b"}, {Name: "c"}}
	var drops sql.Drops
	for i := range int64(100) {
		r := sql.TimeRange{engine.Start + i, engine.End - 1000 + i}
		ranges := map[string]sql.TimeRange{"a": r, "b": r, "c": r}
		drops = drops.With(sql.Drop{At: wallClock.UnixMilli() + i, Ranges: ranges})
	}
	if size := sql.MaxSavedWith(drops, columns); size > topology.MaxSaved || drops[0].Ranges["a"][0] != engine.Start {
		t.Errorf("got %d bytes for %v", size, drops)
	}
	if again := drops.With(drops...); len(again.After(drops.Last()-1)) != 1 || len(again) != len(drops) {
		t.Errorf("got %v from %v", again, drops)
	}

	long := strings.Repeat("x", 1000)
	for _, at := range []int64{wallClock.UnixMilli(), drops.Last() + 1} {
		both := drops.With(sql.BrokenDrop(at-1, long), sql.BrokenDrop(at, long))
		if size := sql.MaxSavedWith(both, columns); size > topology.MaxSaved || !both.HasBroken() || !both.HasLate() {
			t.Errorf("got %d bytes for %v", size, both)
		}
	}
}

func TestTopicsAndStateOfCorrectedJoins(t *testing.T) {
	const inner = pairs + `JOIN` + around
	const outer = pairs + `LEFT JOIN` + around
	for _, c := range []struct {
		statement        string
		keyed, corrected bool
	}{
		{"CREATE MATERIALIZED VIEW v AS " + inner, false, true},
		{"CREATE MATERIALIZED VIEW v WITH (retention = '1 day') AS " + inner, false, true},
		{"INSERT INTO empty " + inner, false, true},
		{"CREATE MATERIALIZED VIEW v AS " + outer, true, true},
		{"CREATE MATERIALIZED VIEW v AS " + rated, true, true},
		{"CREATE MATERIALIZED VIEW v WITH (corrections = 0) AS " + outer, false, false},
		{"CREATE MATERIALIZED VIEW v WITH (retention = '1 day') AS " + rated, false, false},
		{"INSERT INTO empty " + outer, false, false},
	} {
		v, err := planView(t, small, nil, c.statement)
		must(t, err)
		plan := string(v.Plan)
		// The step "key" would keep each row for ever.
		if v.table.Keyed != c.keyed || strings.Contains(plan, "by_time") != c.corrected ||
			strings.Contains(plan, `"kind":"key"`) || correctedFaults(t, plan) != "" {
			t.Errorf("%s\n%s\n%s", c.statement, v.explain, correctedFaults(t, plan))
		}
		released := strings.NewReplacer(`"by_time":true,`, "", `"correction":{"keep_ms":86400000,"counted":true},`, "")
		if got := correctedFaults(t, released.Replace(plan)); strings.Contains(got, "join by time") != c.corrected {
			t.Errorf("%s: the faults of the released plan are %q", c.statement, got)
		}
	}
}
