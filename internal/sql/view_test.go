package sql_test

import (
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/engine/driver"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/test/seed"
)

// view is a planned CREATE MATERIALIZED VIEW.
type view struct {
	Plan    json.RawMessage
	table   sql.Table
	inputs  []string
	explain string
}

func planView(tb testing.TB, data topics, tables []sql.Table, text string) (view, error) {
	tb.Helper()
	return setup{tables: tables}.planView(tb, data, text)
}

func (s setup) planView(tb testing.TB, data topics, text string) (view, error) {
	tb.Helper()
	statements, err := syntax.Parse(text)
	if err != nil {
		return view{}, err
	}
	q, err := sql.Prepare(tb.Context(), statements[0], sql.Options{
		Source: &memorySource{topics: data}, Now: wallClock, Follow: true, Zone: s.zone, NullOnError: s.lenient,
		Tables:    func(context.Context, []string) ([]sql.Table, error) { return s.tables, nil },
		Functions: functionIndex,
	})
	if err != nil {
		return view{}, err
	}
	defer q.Close()
	plan, err := q.Encode()
	return view{plan, q.Table(), q.Inputs(), strings.Join(q.Explain(), "\n")}, err
}

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

func (v view) start(tb testing.TB, cfg driver.Config) *driver.Driver {
	tb.Helper()
	plan, err := sql.DecodePlanWith(v.Plan, functionIndex)
	must(tb, err)
	cfg.Now = wallClock.UnixMilli()
	cfg.DefaultPartitions = cmp.Or(cfg.DefaultPartitions, 3)
	d, err := driver.New(plan.Topology(sql.TaskOptions{Grace: disorder.Milliseconds(), Warn: func(string) {}}), cfg)
	must(tb, err)
	tb.Cleanup(d.Close)
	return d
}

func write(tb testing.TB, d *driver.Driver, topic string, r *kgo.Record) {
	tb.Helper()
	record := topology.Record{Key: r.Key, Value: r.Value, Time: r.Timestamp.UnixMilli()}
	for _, h := range r.Headers {
		record.Headers = append(record.Headers, topology.Header(h))
	}
	must(tb, d.WriteTo(topic, r.Partition, record))
}

// read returns the new records of a topic.
func read(d *driver.Driver, topic string) (records []*kgo.Record) {
	for _, o := range d.Read(topic) {
		r := &kgo.Record{
			Key:       o.Key,
			Value:     o.Value,
			Partition: o.Partition,
			Offset:    o.Offset,
			Timestamp: time.UnixMilli(o.Timestamp),
		}
		for _, h := range o.Headers {
			r.Headers = append(r.Headers, kgo.RecordHeader(h))
		}
		records = append(records, r)
	}
	return records
}

// materialize feeds the inputs to the view at uneven speeds, with commits and crashes at random
// points, and returns the records of its topic.
func (v view) materialize(tb testing.TB, data topics, r *rand.Rand) []*kgo.Record {
	tb.Helper()
	d := v.start(tb, driver.Config{
		Batch:      []int{1, 2, 7, 1024}[r.IntN(4)],
		CacheBytes: []int64{1, 2000, 1 << 20}[r.IntN(3)],
	})
	left := topics{}
	for _, topic := range v.inputs {
		if len(data[topic]) > 0 {
			left[topic] = data[topic]
		}
	}
	for len(left) > 0 {
		topic := slices.Sorted(maps.Keys(left))[r.IntN(len(left))]
		write(tb, d, topic, left[topic][0])
		if len(left[topic]) == 1 {
			delete(left, topic)
		} else {
			left[topic] = left[topic][1:]
		}
		switch r.IntN(16) {
		case 0, 1, 2:
			_, err := d.CommitOnce()
			must(tb, err)
		case 3:
			must(tb, d.Process())
			must(tb, d.Restart())
		case 4, 5, 6:
			must(tb, d.CommitSome(func() bool { return r.IntN(2) == 0 }))
		}
	}
	must(tb, d.End())
	if d.Counts().Late > 0 {
		tb.Errorf("%d late rows in\n%s", d.Counts().Late, v.explain)
	}
	return read(d, v.table.Topic)
}

// asView returns the rows of a query as a materialized view gives them, or false if it cannot be one.
func asView(t *testing.T, data topics, text string, r *rand.Rand) ([]string, string, bool) {
	t.Helper()
	return setup{}.asView(t, data, text, r)
}

func (s setup) asView(t *testing.T, data topics, text string, r *rand.Rand) ([]string, string, bool) {
	t.Helper()
	var names []string
	for i := range s.must(t, data, text).columns {
		names = append(names, fmt.Sprint("c", i))
	}
	v, err := s.planView(t, data, fmt.Sprintf("CREATE MATERIALIZED VIEW v (%s) WITH (partitions = %d) AS %s",
		strings.Join(names, ", "), 1+r.IntN(4), text))
	if err != nil {
		if !strings.Contains(err.Error(), "a persistent query") {
			t.Errorf("%s\n%v", text, err)
		}
		return nil, "", false
	}
	result := setup{tables: []sql.Table{v.table}}.must(t, topics{"v": v.materialize(t, data, r)}, "SELECT * FROM v")
	return result.rows(t, false), v.explain, true
}

func TestViewsMatchHistory(t *testing.T) {
	accepted := map[string]bool{}
	for _, s := range seed.Each(2) {
		g, data := newGenerator(s)
		for i := range 5 * len(shapes) {
			shape := shapes[i%len(shapes)]
			text, _ := g.query(shape)
			got, plan, ok := asView(t, data, text, g.Rand)
			if want := (setup{}).must(t, data, text).rows(t, false); ok && !slices.Equal(got, want) {
				t.Errorf("seed %d: %s\n%s\n%s", s, text, plan, difference(got, want))
			}
			accepted[shape.name] = accepted[shape.name] || ok
		}
	}
	for _, shape := range shapes {
		if !accepted[shape.name] &&
			!slices.Contains([]string{"ranks", "join of subqueries", "union", "two joins"}, shape.name) {
			t.Errorf("no query of the shape %q ran as a view", shape.name)
		}
	}
}

// With null_on_error, a broken record has no fields, like a tombstone. Without it, a query may also fail at the record.
func TestBrokenRecordsHaveNoFieldsOrFailAQuery(t *testing.T) {
	for _, s := range seed.Each(1) {
		g, data := newGenerator(s)
		broken := g.breakRecords(data)
		failed := 0
		for i := range 2 * len(shapes) {
			text, _ := g.query(shapes[i%len(shapes)])
			want := setup{}.must(t, data, text).rows(t, false)
			expect := func(reader string, got []string) {
				if !slices.Equal(got, want) {
					t.Errorf("seed %d, %s: %s\n%s", s, reader, text, difference(got, want))
				}
			}
			lenient := setups[g.IntN(len(setups))]
			lenient.lenient = true
			expect("with null_on_error", lenient.must(t, broken, text).rows(t, false))
			if got, _, ok := (setup{lenient: true}).asView(t, broken, text, g.Rand); ok {
				expect("as a view", got)
			}
			if r, err := (setup{}).run(t, broken, text); strings.Contains(textOfGap(err), "the record at offset") {
				failed++
			} else {
				must(t, err)
				expect("by default", r.rows(t, false))
			}
		}
		if failed < len(shapes) {
			t.Errorf("seed %d: only %d queries have failed", s, failed)
		}
	}
}

func TestViewsOfViews(t *testing.T) {
	const first = `SELECT i, b, count(*) AS n, avg(j) AS mean, max(_timestamp) AS last FROM t GROUP BY i, b HAVING count(*) % 3 <> 0`
	for _, s := range seed.Each(3) {
		g, data := newGenerator(s)
		v, err := planView(t, data, nil, "CREATE MATERIALIZED VIEW v AS "+first)
		must(t, err)
		data["v"] = v.materialize(t, data, g.Rand)
		for _, text := range []string{
			`SELECT n, count(*) AS groups, min(mean / 2) AS m, max(last - INTERVAL '1 s') AS l FROM v GROUP BY n`,
			`SELECT u.j, v.n FROM v JOIN u ON v.i = u.i`,
			`SELECT a.n, b.mean FROM v a JOIN v b ON a.n = b.n AND a.b`,
			`SELECT n FROM v UNION ALL SELECT i FROM v`,
			`SELECT i, b FROM v ORDER BY n DESC, i, b LIMIT 3`,
			`SELECT * FROM v WHERE n > 2`,
		} {
			want := setup{}.must(t, topics{"t": data["t"], "u": data["u"]}, "WITH v AS ("+first+") "+text).
				rows(t, false)
			tables := []sql.Table{v.table}
			w, err := planView(t, data, tables, "CREATE MATERIALIZED VIEW w AS "+text)
			must(t, err)
			got := setup{tables: []sql.Table{w.table}}.must(t, topics{"w": w.materialize(t, data, g.Rand)},
				"SELECT * FROM w")
			for name, r := range map[string]*result{
				"view": got, "query": setup{tables: tables, memory: 500}.must(t, data, text),
			} {
				if rows := r.rows(t, false); !slices.Equal(rows, want) || len(want) == 0 {
					t.Errorf("seed %d, %s: %s\n%s", s, name, text, difference(rows, want))
				}
			}
		}
		_, err = (setup{}).run(t, data, "SELECT count(*) FROM v")
		if !strings.Contains(fmt.Sprint(err), "changes of a materialized view") {
			t.Errorf("without the catalog: %v", err)
		}
	}
}

func TestViewWithAllFieldsAndMore(t *testing.T) {
	data := topics{"t": jsonTopic(`{"a": 1, "b": 0}`)}
	v, err := planView(t, data, nil, `CREATE MATERIALIZED VIEW v AS SELECT *, a / 1.0 AS b FROM t`)
	must(t, err)
	data["v"] = v.materialize(t, data, rand.New(rand.NewPCG(1, 1)))
	r := (setup{tables: []sql.Table{v.table}}).must(t, data, `SELECT *, b / 2 FROM v`)
	if r.String() != `{"a":1,"b":1} 0.5` {
		t.Errorf("got %s", r)
	}
}

func show(records []*kgo.Record) string {
	var lines []string
	for _, r := range records {
		lines = append(lines, fmt.Sprintf("%s=%s", r.Key, r.Value))
	}
	slices.Sort(lines)
	return strings.Join(lines, " ")
}

func TestViewRecords(t *testing.T) {
	big := strings.Repeat("x", 1<<20)
	for _, c := range []struct {
		query     string
		steps     []string // values, and the records after their commit
		late, bad int64
	}{
		{query: `SELECT k, count(*) AS n FROM t GROUP BY k HAVING count(*) < 3`, steps: []string{
			`{"k":1} {"k":1.0} {}`, `{"k":1}={"k":1,"n":2} {"k":null}={"k":null,"n":1}`, `{"k":1}`, `{"k":1}=`,
		}},
		{query: `SELECT count(*) AS n FROM t`, steps: []string{``, `{}={"n":0}`, ``, ``, `{} {}`, `{}={"n":2}`}},
		{
			query: `SELECT count(*) AS n FROM t GROUP BY k`,
			steps: []string{`{"k":{"b":1,"a":2.0}}`, `{"_1":{"a":2,"b":1}}={"n":1}`},
		},
		{
			query: `SELECT k AS _key, 1 / k AS a, * FROM t`,
			steps: []string{`{"k":0,"a":5} text`, `0={"a":null,"k":0}`}, // the view skips the broken record
			bad:   2,
		},
		{query: `SELECT s FROM t`, steps: []string{`{"s":"` + big + `"} {"s":1}`, `={"s":1}`}, bad: 1},
		{query: `SELECT DISTINCT s FROM t`, steps: []string{`{"s":"` + big + `"} {"s":1} {"s":1}`, `={"s":1}`}, bad: 1},
		{
			query: `SELECT count(*) AS n FROM HOP(t, ms, INTERVAL '5 s', INTERVAL '10 s') GROUP BY window_end`,
			steps: []string{
				`{"ms":1} {"ms":2} {"ms":7999}`,
				``,
				`{"ms":8000} {"ms":7980000000000}`,
				`{"_1":"1970-01-01T00:00:05.000Z"}={"n":2}`,
				`{"ms":3} {"ms":4} {"ms":13000}`,
				`{"_1":"1970-01-01T00:00:05.000Z"}={"n":4} {"_1":"1970-01-01T00:00:10.000Z"}={"n":6}`,
			},
		},
	} {
		v, err := planView(t, topics{"t": nil}, nil, "CREATE MATERIALIZED VIEW v AS "+c.query)
		must(t, err)
		d := v.start(t, driver.Config{DefaultPartitions: 1})
		for step := range slices.Chunk(c.steps, 2) {
			for _, r := range jsonTopic(strings.Fields(step[0])...) {
				write(t, d, "t", r)
			}
			must(t, cmp.Or(d.Commit(), d.Restart()))
			if got := show(read(d, "v")); got != step[1] {
				t.Errorf("%s after %.100s\n got %.200s\nwant %s", c.query, step[0], got, step[1])
			}
		}
		if n := d.Counts(); n.Late != c.late || n.Bad != c.bad {
			t.Errorf("%s: got %+v", c.query, n)
		}
	}
}

func TestQueriesThatCannotBePersistent(t *testing.T) {
	for text, want := range map[string]string{
		`CREATE MATERIALIZED VIEW v AS SELECT 1 AS a`:            "needs a topic",
		`CREATE MATERIALIZED VIEW v AS SELECT id FROM t LIMIT 1`: "need ORDER BY",
		`CREATE MATERIALIZED VIEW v AS SELECT id FROM t ORDER BY id OFFSET 1`: "in a " +
			"persistent query, ORDER BY needs a LIMIT",
		`CREATE MATERIALIZED VIEW v AS SELECT id + 1 FROM t`:                                                 "column 1 has no name",
		`CREATE MATERIALIZED VIEW v AS SELECT id, id FROM t`:                                                 "duplicate column",
		`CREATE MATERIALIZED VIEW v AS SELECT * FROM t a JOIN t b ON a.id = b.id`:                            "only one table",
		`CREATE MATERIALIZED VIEW v WITH (partition = 1) AS SELECT id FROM t`:                                "unknown option",
		`CREATE MATERIALIZED VIEW v WITH (partitions = 0) AS SELECT id FROM t`:                               "invalid number",
		`CREATE MATERIALIZED VIEW v WITH (grace = 5) AS SELECT id FROM t`:                                    "invalid interval",
		`CREATE MATERIALIZED VIEW v WITH (retention = '1 day') AS SELECT count(*) FROM t`:                    "rows do not change",
		`INSERT INTO empty SELECT count(*) FROM t`:                                                           "cannot write rows that change",
		`INSERT INTO nope SELECT id FROM t`:                                                                  "unknown topic",
		`INSERT INTO empty SELECT id FROM TUMBLE(t, _timestamp, INTERVAL '1 s') ORDER BY window_end LIMIT 1`: "does not end",
	} {
		if _, err := planView(t, small, nil, text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s\ngot %v\nwant %s", text, err, want)
		}
	}
}

func TestDeclaredTable(t *testing.T) {
	statements, err := syntax.Parse(
		`CREATE TABLE users (id bigint PRIMARY KEY, name text, at timestamp, tags json) WITH (topic = 'raw')`)
	must(t, err)
	table, err := sql.DeclareTable(statements[0], []string{"raw"})
	must(t, err)
	data := topics{
		"raw": jsonTopic(`{"id": "1", "name": 5}`, `{"id": 2}`, `{"ID": 1, "Name": "a", "at": 0, "tags": [1]}`, ``,
			`{"name": "c"}`, `{"id": 4}`, ``, `{}`),
	}
	for i, key := range map[int]string{3: `2`, 4: `3`, 6: `{"id": 4}`} {
		data["raw"][i].Key = []byte(key)
		if i != 4 {
			data["raw"][i].Value = nil
		}
	}
	const want = `1 "a" "1970-01-01T00:00:00.000Z" [1]; 3 "c" null null`
	r := setup{tables: []sql.Table{table}}.must(t, data, `SELECT * FROM users`)
	if r.String() != want || len(r.warnings) != 1 || !strings.HasPrefix(r.warnings[0], "missing primary key") {
		t.Errorf("got %s %q", r, r.warnings)
	}
	v, err := planView(t, data, []sql.Table{table},
		`CREATE MATERIALIZED VIEW v WITH (partitions = 2) AS SELECT * FROM users`)
	must(t, err)
	records := v.materialize(t, data, rand.New(rand.NewPCG(1, 1)))
	if r := (setup{tables: []sql.Table{v.table}}).must(t, topics{"v": records}, `SELECT * FROM v`); r.String() != want {
		t.Errorf("as a view: %s", r)
	}
}

func TestInvalidCatalogEntries(t *testing.T) {
	table := sql.Table{Name: "d", Topic: "t", Columns: []sql.TableColumn{{Name: "id", Type: "decimal128"}}}
	if _, err := planView(
		t, small, []sql.Table{table}, `CREATE MATERIALIZED VIEW v AS SELECT id FROM d`,
	); err == nil || !strings.Contains(err.Error(), "unknown type") {
		t.Errorf("a table with an unknown type: got %v", err)
	}
	v, err := planView(t, small, nil,
		`CREATE MATERIALIZED VIEW v AS SELECT count(*) AS n FROM TUMBLE(t, _timestamp, INTERVAL '1 s') GROUP BY window_end`)
	must(t, err)
	for from, to := range map[string]string{`"partitions":1`: `"partitions":2000000001`, `"slide":`: `"slide":-`} {
		if _, err := sql.DecodePlan([]byte(strings.Replace(string(v.Plan), from, to, 1))); err == nil ||
			!strings.Contains(err.Error(), "invalid size") {
			t.Errorf("a plan with %s: got %v", to, err)
		}
	}
}

func TestLateRowsOfAViewAreLoggedOnce(t *testing.T) {
	v, err := planView(t, topics{"t": nil}, nil, `CREATE MATERIALIZED VIEW v WITH (corrections = 0) AS `+countsBySecond)
	must(t, err)
	plan, err := sql.DecodePlan(v.Plan)
	must(t, err)
	var warnings []string
	top := plan.Topology(sql.TaskOptions{Warn: func(text string) { warnings = append(warnings, text) }})
	d, err := driver.New(top, driver.Config{Now: wallClock.UnixMilli(), DefaultPartitions: 1})
	must(t, err)
	defer d.Close()
	for _, r := range jsonTopic(`{"ms":9000}`, `{"ms":1}`, `{"ms":2}`) {
		write(t, d, "t", r)
		must(t, d.Commit())
	}
	if len(warnings) != 1 || !strings.HasPrefix(warnings[0], "rows were late") {
		t.Errorf("got %q", warnings)
	}
}

var update = flag.Bool("update", false, "write the test data of the current plan version, if it does not exist")

// A stored is a query of a released plan version, stopped in the middle of its input.
type stored struct {
	Text   string
	Plan   json.RawMessage
	Topics map[string][]storedRecord // changelogs, repartition topics and the view
	Rows   []string                  // after the whole input
}

type storedRecord struct {
	Partition  int32
	Key, Value []byte
}

// The plans of the test data must keep running, and must keep writing the same state, repartition
// records and results. A change to any of these needs a new plan version, and another file.
func TestStoredPlansOfVersion1(t *testing.T) { checkStoredPlans(t, 1) }
func TestStoredPlansOfVersion2(t *testing.T) { checkStoredPlans(t, 2) }

func checkStoredPlans(t *testing.T, version int) {
	path := fmt.Sprintf("testdata/plans%d.json", version)
	data := topics{"t": nil}
	for i := range 12 {
		data["t"] = append(data["t"], &kgo.Record{
			Partition: int32(i % 2),
			Timestamp: time.Unix(int64(2*i), 0),
			Value:     fmt.Appendf(nil, `{"k": %d, "x": %d.5, "a": ["s%d"]}`, i%3, i, i%2),
		})
	}
	run := func(s stored) stored {
		var plan struct{ Output sql.Table }
		must(t, json.Unmarshal(s.Plan, &plan))
		plan.Output.Name = "v"
		s.Topics = map[string][]storedRecord{}
		d := view{Plan: s.Plan}.start(t, driver.Config{DefaultPartitions: 2})
		for records := range slices.Chunk(data["t"], 6) {
			for _, r := range records {
				write(t, d, "t", r)
			}
			must(t, cmp.Or(d.Commit(), d.Restart()))
		}
		var results []*kgo.Record
		for _, topic := range d.Layout().Topics {
			for _, r := range read(d, topic.Name) {
				s.Topics[topic.Name] = append(s.Topics[topic.Name], storedRecord{r.Partition, r.Key, r.Value})
				if topic.Name == "v" {
					results = append(results, r)
				}
			}
		}
		must(t, d.End())
		s.Rows = setup{tables: []sql.Table{plan.Output}}.must(
			t, topics{"v": append(results, read(d, "v")...)}, "SELECT * FROM v",
		).
			rows(t, false)
		return s
	}
	if _, err := os.Stat(path); *update && err != nil {
		var lines []byte
		for _, text := range storedQueries {
			v, err := planView(t, data, nil, "CREATE MATERIALIZED VIEW v AS "+text)
			must(t, err)
			line, err := json.Marshal(run(stored{Text: text, Plan: v.Plan}))
			must(t, err)
			lines = append(append(lines, line...), '\n')
		}
		must(t, os.WriteFile(path, lines, 0o644))
	}
	lines, err := os.ReadFile(path)
	must(t, err)
	for line := range strings.Lines(string(lines)) {
		var want stored
		must(t, json.Unmarshal([]byte(line), &want))
		got := run(want)
		rows := (setup{}).must(t, data, want.Text).rows(t, false)
		if !slices.Equal(got.Rows, rows) || !slices.Equal(want.Rows, rows) {
			t.Errorf("%s\n%s", want.Text, difference(got.Rows, rows))
		}
		for topic, records := range want.Topics {
			text := func(r storedRecord) string { return fmt.Sprintf("%d %q %q", r.Partition, r.Key, r.Value) }
			var a, b []string
			for _, r := range got.Topics[topic] {
				a = append(a, text(r))
			}
			for _, r := range records {
				b = append(b, text(r))
			}
			slices.Sort(a)
			if !slices.Equal(a, slices.Sorted(slices.Values(b))) {
				t.Errorf("%s: the records of %s have changed: %s",
					want.Text, topic, difference(a, slices.Sorted(slices.Values(b))))
			}
		}
		for from, to := range map[string]string{
			fmt.Sprint(`"version":`, version): fmt.Sprint(`"version":`, sql.PlanVersion+1),
			`"kind":"scan"`:                   `"kind":"other"`,
			`"layout"`:                        `"other"`,
			`"op":"column"`:                   `"op":"other"`,
		} {
			if _, err := sql.DecodePlan([]byte(strings.Replace(
				string(want.Plan), from, to, 1,
			))); err == nil || !strings.Contains(err.Error(), "upgrade") {
				t.Errorf("a plan with %s: got %v", to, err)
			}
		}
	}
}

var storedQueries = []string{
	`SELECT k, count(*) AS n, sum(x) AS s, min(x) AS m FROM HOP(t, _timestamp, INTERVAL '4 s', INTERVAL '8 s') GROUP BY k, window_end`,
	`SELECT k, count(DISTINCT e) AS n FROM SESSION(t, _timestamp, INTERVAL '3 s', k) s, unnest(s.a) e WHERE x > 1 GROUP BY k`,
	`SELECT a.x, b.x AS y FROM t a LEFT JOIN t b ON a.k = b.k AND b._timestamp BETWEEN a._timestamp + INTERVAL '1 s' ` +
		`AND a._timestamp + INTERVAL '7 s'`,
	`SELECT x FROM (SELECT x, rank() OVER (PARTITION BY window_end ORDER BY x DESC) AS r FROM TUMBLE(t, _timestamp, ` +
		`INTERVAL '5 s')) q WHERE r = 1`,
	`SELECT x FROM (SELECT x FROM t UNION ALL SELECT -x FROM t) q ORDER BY x LIMIT 2`,
	`SELECT t.x, g.n FROM t JOIN (SELECT k, count(*) AS n FROM t GROUP BY k) g ON t.k = g.k`,
	`SELECT k, count(*) AS n, max(x) AS m FROM SESSION(t, _timestamp, INTERVAL '1 s', k) GROUP BY k, window_start`,
	`SELECT k, sum(x::numeric(6,2)) AS s, stddev(x) AS d, array_agg(x ORDER BY x) AS a, max(_timestamp::date) AS day FROM t GROUP BY k`,
	`SELECT x, sum(x) OVER (PARTITION BY k ORDER BY x ROWS 1 PRECEDING) AS s, lag(x) OVER (ORDER BY x) AS l FROM t`,
	`SELECT a.k, b.n FROM (SELECT k, max(x) AS m FROM t GROUP BY k) a FULL JOIN ` +
		`(SELECT k, count(*) AS n FROM t GROUP BY k) b ON a.k = b.n - 2`,
	`SELECT k FROM t WHERE _timestamp < now() EXCEPT ALL SELECT k FROM t WHERE x > 6`,
}
