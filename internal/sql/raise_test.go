package sql_test

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/engine/driver"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/syntax"
)

// guardedTables has the table t, in which only row 3 has values that expressions fail for, and u without that key.
func guardedTables(t *testing.T) (topics, []sql.Table) {
	t.Helper()
	data := topics{
		"t": keyedTopic(
			`0|{"id":0,"n":0,"s":"x"}`, `1|{"id":1,"n":0,"s":"x"}`, `0|NULL`,
			`1|{"id":1,"n":2,"s":"1","j":[1]}`, `2|{"id":2,"n":3,"s":"2","j":[]}`, `3|{"id":3,"n":0,"s":"x","j":5}`),
		"u":     keyedTopic(`1|{"id":1}`, `2|{"id":2}`),
		"loose": jsonTopic(`{"n":1,"at":"never"}`, `{"n":"x","tags":5}`),
	}
	var tables []sql.Table
	for _, text := range []string{
		"CREATE TABLE t (id int PRIMARY KEY, n int, s text, j jsonb)",
		"CREATE TABLE u (id int PRIMARY KEY)",
		"CREATE TABLE typed (n int) WITH (topic = 'loose')",
	} {
		table, _, err := createTable(t, data, text)
		must(t, err)
		tables = append(tables, table)
	}
	return data, tables
}

func TestAQueryHasTheErrorsOfPostgreSQL(t *testing.T) {
	data, tables := guardedTables(t)
	for text, code := range map[string]sqlstate.Code{
		"SELECT 6 / 0":        "22012",
		"SELECT 6 / n FROM t": "22012",
		"SELECT id FROM t WHERE id > 0 AND 6 % n = 0":             "22012",
		"SELECT id FROM t WHERE 6 / n IS NULL AND id > 0":         "22012",
		"SELECT sum(6 / n) FROM t":                                "22012",
		"SELECT t.id FROM t JOIN u ON 6 / (t.id - u.id) = 6":      "22012",
		"SELECT id FROM t ORDER BY 6 / n":                         "22012",
		"SELECT n * 9223372036854775807 FROM t":                   "22003",
		"SELECT sum(1e308::float8) FROM t":                        "22003",
		"SELECT s::int FROM t":                                    "22P02",
		"SELECT n::int FROM loose":                                "22P02",
		"SELECT ln(n) FROM t":                                     "2201E",
		"SELECT sqrt(-n) FROM t":                                  "2201F",
		"SELECT jsonb_array_length(j) FROM t":                     "22023",
		"SELECT (SELECT id FROM u)":                               "21000",
		"SELECT (SELECT 6 / n FROM t WHERE id = u.id + 1) FROM u": "22012",
	} {
		_, err := setup{tables: tables}.run(t, data, text)
		if sqlstate.Of(err) != code || !strings.Contains(fmt.Sprint(err), "SET ottla.null_on_error = on") {
			t.Errorf("%s\nhas the error %v (%s), want %s", text, err, sqlstate.Of(err), code)
		}
		if r := (setup{tables: tables, lenient: true}).must(t, data, text); len(r.warnings) == 0 {
			t.Errorf("%s\nhas no warning instead", text)
		}
	}
}

func TestValuesThatPostgreSQLCannotHaveAreErrorsToo(t *testing.T) {
	data, tables := guardedTables(t)
	for _, text := range []string{
		"SELECT n + 1 FROM loose",
		"SELECT sum(n) FROM loose",
		"SELECT date_trunc('day', at) FROM loose",
		"SELECT at AT TIME ZONE 'Asia/Tokyo' FROM loose",
		"SELECT jsonb_array_length(tags), jsonb_array_length(_value -> 'tags') FROM loose",
		"SELECT n FROM typed",
	} {
		if _, err := (setup{tables: tables}).run(t, data, text); !strings.Contains(fmt.Sprint(err), "null_on_error") {
			t.Errorf("%s\nhas the error %v", text, err)
		}
		if r := (setup{tables: tables, lenient: true}).must(t, data, text); len(r.warnings) == 0 {
			t.Errorf("%s\nhas no warning", text)
		}
	}
}

// failureOfView feeds a view in steps, with a restart after each, and returns its failure after each. A
// skipped broken record counts as one, since it fails the readers too.
func failureOfView(t *testing.T, s setup, text string, steps ...topics) (failures []string) {
	t.Helper()
	v, err := s.planView(t, steps[0], "CREATE MATERIALIZED VIEW v WITH (partitions = 2) AS "+text)
	must(t, err)
	plan, err := sql.DecodePlan(v.Plan)
	must(t, err)
	causes := map[any]string{}
	options := sql.TaskOptions{Warn: func(string) {}, Gap: func(task any, err error) { causes[task] = textOfGap(err) }}
	const broken = "a key that is no task"
	options.Dropped = func(drops sql.Drops) {
		for _, d := range drops {
			causes[broken] += d.Record
		}
	}
	d, err := driver.New(plan.Topology(options), driver.Config{DefaultPartitions: 1, Now: wallClock.UnixMilli()})
	must(t, err)
	defer d.Close()
	for _, step := range steps {
		for _, topic := range v.inputs {
			for _, r := range step[topic] {
				write(t, d, topic, r)
				must(t, d.Commit())
			}
		}
		delete(causes, broken) // the tasks must report their drops again
		must(t, d.Restart())
		must(t, d.Commit())
		failures = append(failures, strings.Join(slices.Collect(maps.Values(causes)), ""))
	}
	return failures
}

func TestGuardsKeepRowsFromAnExpression(t *testing.T) {
	data, tables := guardedTables(t)
	s := setup{tables: tables}
	for text, want := range map[string]string{
		"SELECT 6 / n AS x FROM t WHERE n <> 0":                                                              "2 3",
		"SELECT id AS x FROM t WHERE 6 / n > 2 AND n <> 0":                                                   "1",
		"SELECT id AS x FROM t WHERE n = 0 OR 6 / n > 2":                                                     "1 3",
		"SELECT CASE WHEN n > 0 THEN 6 / n WHEN false THEN 1 / 0 ELSE 0 END AS x FROM t":                     "0 2 3",
		"SELECT coalesce(6 / nullif(n, 0), id, 1 / 0) AS x FROM t":                                           "2 3 3",
		"SELECT id AS x FROM t WHERE 6 / id = 3":                                                             "2",
		"SELECT id AS x FROM t WHERE n > 0 AND 6 / (3 - id) = 3":                                             "1",
		"SELECT sum(6 / n) FILTER (WHERE n > 0) AS x FROM t":                                                 "5",
		"SELECT sum(6 / n) FILTER (WHERE n > 0) OVER () AS x FROM t":                                         "5 5 5",
		"SELECT sum(6 / n) AS x FROM t GROUP BY n HAVING n > 0":                                              "2 3",
		"SELECT x FROM (SELECT id, s::int AS x FROM t) q JOIN u USING (id)":                                  "1 2",
		"WITH a AS (SELECT id, 6 / n AS x FROM t), b AS (SELECT * FROM a) SELECT x FROM b JOIN u USING (id)": "2 3",
		"SELECT x FROM (SELECT n, 6 / n AS x FROM t) q WHERE x > 2 AND n > 0":                                "3",
		"SELECT CASE WHEN n > 0 THEN y ELSE 0 END AS x FROM (SELECT n, 6 / n AS y FROM t) q":                 "0 2 3",
		"SELECT sum(y) FILTER (WHERE n > 0) AS x FROM (SELECT n, 6 / n AS y FROM t) q":                       "5",
		"SELECT (SELECT 6 / n FROM t WHERE t.id = u.id) AS x FROM u":                                         "2 3",
		"SELECT (SELECT sum(s::int) FROM t WHERE t.id = u.id) AS x FROM u":                                   "1 2",
		"SELECT (SELECT count(*) FROM t WHERE t.id = u.id AND 6 / n > 2) AS x FROM u":                        "0 1",
		"SELECT (SELECT id FROM t WHERE t.id / 2 = u.id - 1) AS x FROM u WHERE id = 1":                       "1",
	} {
		expectNoError(t, s, data, text, want)
	}
}

// expectNoError checks the sorted values of a query, and that it does not fail as a view.
func expectNoError(t *testing.T, s setup, data topics, text, want string) {
	t.Helper()
	r, err := s.run(t, data, text)
	if err != nil {
		t.Errorf("%s\n%v", text, err)
		return
	}
	got := strings.Split(r.String(), "; ")
	slices.Sort(got)
	if strings.Join(got, " ") != want || len(r.warnings) > 0 {
		t.Errorf("%s\nis %v with the warnings %q, want %s", text, got, r.warnings, want)
	}
	if failure := failureOfView(t, s, text, data)[0]; failure != "" {
		t.Errorf("%s\nfails as a view: %s", text, failure)
	}
}

// The results are those of PostgreSQL 15.
func TestUnusedResultsRaiseNoError(t *testing.T) {
	data, tables := guardedTables(t)
	s := setup{tables: tables}
	for _, c := range [][2]string{
		{"SELECT count(*) AS x FROM (SELECT id, sum(6 / n) AS y FROM t GROUP BY id) q", "3"},
		{"SELECT c AS x FROM (SELECT count(*) AS c, sum(s::int) AS y FROM t) q", "3"},
		{
			"SELECT c AS x FROM (SELECT count(*) AS c, array_agg(id ORDER BY 6 / n) FILTER (WHERE s::int > 0) FROM t) q",
			"3",
		},
		{"SELECT id AS x FROM (SELECT id, 6 / n AS y FROM t ORDER BY id LIMIT 5) q", "1 2 3"},
		{"SELECT id AS x FROM (SELECT id, 6 / n AS y FROM t UNION ALL SELECT id, 1 FROM u) q", "1 1 2 2 3"},
		{"SELECT id AS x FROM (SELECT id, sum(6 / n) OVER () AS y FROM t) q", "1 2 3"},
		{"SELECT id AS x FROM (SELECT id, lag(6 / n) OVER (ORDER BY id) AS y FROM t) q", "1 2 3"},
		{"SELECT id AS x FROM (SELECT id, (SELECT sum(6 / n) FROM t) AS y FROM u) q", "1 2"},
		{"SELECT id AS x FROM (SELECT id, (SELECT 6 / n FROM t WHERE id = u.id + 1) AS y FROM u) q", "1 2"},
		{"SELECT id AS x FROM u LEFT JOIN (SELECT id, 6 / n AS y FROM t) q USING (id)", "1 2"},
		{"SELECT CASE WHEN id < 3 THEN (SELECT 6 / n FROM t WHERE id = o.id) ELSE 0 END AS x FROM t o", "0 2 3"},
		{"SELECT CASE WHEN n <> 0 THEN (SELECT sum(id * 6 / o.n) FROM u) ELSE 0 END AS x FROM t o", "0 6 9"},
		{"SELECT CASE n WHEN 0 THEN 0 ELSE (SELECT count(*) FROM u WHERE id < 6 / o.n) END AS x FROM t o", "0 1 2"},
		{"SELECT CASE n WHEN 0 THEN 7 WHEN 2 THEN (SELECT max(id * 6 / o.n) FROM u) ELSE 8 END AS x FROM t o", "6 7 8"},
		{
			"SELECT CASE WHEN n = 0 THEN 0 WHEN id > 0 THEN (SELECT count(*) FROM u WHERE id = 6 / o.n) END AS x FROM t o",
			"0 0 1",
		},
		{"SELECT id AS x FROM t o WHERE CASE WHEN n > 0 THEN EXISTS (SELECT 1 FROM u WHERE id = 6 / o.n) END", "2"},
		{"SELECT sum(CASE WHEN n > 0 THEN (SELECT max(id * 6 / o.n) FROM u) END) AS x FROM t o", "10"},
		{"SELECT CASE WHEN id > 5 THEN (SELECT id FROM t) ELSE 0 END AS x FROM u", "0 0"},
	} {
		expectNoError(t, s, data, c[0], c[1])
	}
	for _, text := range []string{
		"SELECT id FROM (SELECT DISTINCT id, 6 / n FROM t) q",
		"SELECT id FROM t GROUP BY id HAVING sum(6 / n) > 0",
		"SELECT CASE WHEN id > 1 THEN (SELECT 6 / n FROM t WHERE id = o.id) END FROM t o",
	} {
		if _, err := s.run(t, data, text); sqlstate.Of(err) != "22012" {
			t.Errorf("%s\nhas the error %v, want a division by zero", text, err)
		}
	}

	// The rows of a topic do not change, so a view has partial aggregates.
	data["events"] = jsonTopic(`{"k":1,"n":0}`, `{"k":1,"n":2}`)
	expectNoError(t, s, data, "SELECT c FROM (SELECT k, sum(6 / n::int), count(*) AS c FROM events GROUP BY k) q", "2")
}

func TestRowsBeyondALimitRaiseNoError(t *testing.T) {
	for _, text := range []string{
		"SELECT n FROM generate_series(1, 5) n WHERE 6 / (3 - n) > 0 LIMIT 2",
		"SELECT y / 3 FROM (SELECT 6 / (3 - n) AS y FROM generate_series(1, 5) n) q LIMIT 2",
	} {
		if got := (setup{}).must(t, nil, text).String(); got != "1; 2" {
			t.Errorf("%s\nis %s", text, got)
		}
		if _, err := (setup{}).run(t, nil, strings.Replace(text, "LIMIT 2", "LIMIT 3", 1)); err == nil {
			t.Errorf("%s\nhas no error with one more row", text)
		}
	}
}

// failingQueries raise an error for row 3 of guardedTables, each in another operator.
func failingQueries() []string {
	return []string{
		"SELECT id, 6 / n AS x FROM t",
		"SELECT id FROM t WHERE s::int > 0",
		"SELECT id, jsonb_array_length(j) AS x FROM t",
		"SELECT sum(6 / n) AS x FROM t",
		"SELECT 6 / n AS x, count(*) AS rows FROM t GROUP BY 1",
		"SELECT id, 6 / sum(n) AS x FROM t GROUP BY id",
		"SELECT n, jsonb_object_agg(nullif(s, 'x'), id) AS x FROM t GROUP BY n",
		"SELECT t.id FROM t JOIN u ON t.s::int = u.id",
		"SELECT t.id, u.id AS other FROM t LEFT JOIN u ON u.id / t.n = 1",
		"SELECT id, sum(6 / n) OVER (ORDER BY id) AS x FROM t",
		"SELECT id FROM (SELECT id, row_number() OVER (ORDER BY 6 / n) AS r FROM t) q WHERE r = 1",
		"SELECT id, x FROM t, unnest(ARRAY[6 / n]) x",
		"SELECT id FROM t WHERE to_timestamp(6 / n) < now()",
		"SELECT id, (SELECT t.id FROM t WHERE t.n = 0 OR t.id = u.id) AS x FROM u",
		"SELECT 6 / n AS x FROM t UNION ALL SELECT id FROM u",
	}
}

func TestAViewFailsWhileARowRaisesAnError(t *testing.T) {
	data, tables := guardedTables(t)
	steps := []topics{
		data,
		{"t": keyedTopic(`4|{"id":4,"n":0,"s":"x","j":5}`, `3|{"id":3,"n":1,"s":"3"}`), "u": keyedTopic(`7|{"id":7}`)},
		{"t": keyedTopic(`4|NULL`)},
	}
	for _, text := range failingQueries() {
		got := failureOfView(t, setup{tables: tables}, text, steps...)
		hasFailed := strings.Contains(got[0], sql.FailingRowCause) && strings.Contains(got[1], sql.FailingRowCause)
		if !hasFailed || got[2] != "" {
			t.Errorf("%s\nhas the failures %q", text, got)
		}
		if got := failureOfView(t, setup{tables: tables, lenient: true}, text, data); got[0] != "" {
			t.Errorf("%s\nfails in spite of its option: %s", text, got[0])
		}
	}
}

func TestALiveQueryFailsIfARowWithAnErrorStays(t *testing.T) {
	data, tables := guardedTables(t)
	correction := keyedTopic(`3|{"id":3,"n":1,"s":"3"}`)[0]
	correction.Offset = int64(len(data["t"]))
	correction.Timestamp = time.Unix(correction.Offset, 0)
	corrected := topics{"t": append(slices.Clone(data["t"]), correction), "u": data["u"]}
	for _, text := range failingQueries() {
		// The errors of replaced rows do not count, whether those are in the history or not.
		for _, history := range []int{0, len(corrected["t"])} {
			live := setup{tables: tables, follow: true, history: history, batch: 1}
			if _, err := live.run(t, data, text); sqlstate.Of(err) == "" {
				t.Errorf("%s\nhas the error %v", text, err)
			}
			live.must(t, corrected, text)
			live.lenient = true
			live.must(t, data, text)
		}
	}
}

func TestALiveQueryEndsAfterAnErrorHasLasted(t *testing.T) {
	data, tables := guardedTables(t)
	statements, err := syntax.Parse("SELECT id, 6 / n FROM t")
	must(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	q, err := sql.Prepare(ctx, statements[0], sql.Options{
		Source: &memorySource{setup: setup{follow: true}, topics: data, cancel: cancel},
		Tables: func(context.Context, []string) ([]sql.Table, error) { return tables, nil },
		Now:    wallClock,
		Follow: true,
		Memory: 1 << 20,
		Warn:   func(string) {},
	})
	must(t, err)
	defer q.Close()
	if err := q.Run(ctx, new(result)); sqlstate.Of(err) != "22012" || ctx.Err() != nil { // the source cancels later
		t.Errorf("got the error %v; canceled: %v", err, ctx.Err())
	}
}

func TestRowsThatCannotBeRetractedStopAtAnError(t *testing.T) {
	data := topics{"events": jsonTopic(`{"n":2}`, `{"n":0}`, `{"n":3}`), "out": nil}
	const text = "SELECT 6 / n AS x FROM events"
	r, err := setup{follow: true, batch: 1}.run(t, data, text)
	if sqlstate.Of(err) != "22012" || strings.Contains(r.String(), "null") {
		t.Errorf("the live query has the rows %s and the error %v", r, err)
	}

	for _, lenient := range []bool{false, true} {
		v, err := setup{lenient: lenient}.planView(t, data, "INSERT INTO out "+text)
		must(t, err)
		plan, err := sql.DecodePlan(v.Plan)
		must(t, err)
		options := sql.TaskOptions{StopsAtError: true, Warn: func(string) {}}
		d, err := driver.New(plan.Topology(options), driver.Config{DefaultPartitions: 1, Now: wallClock.UnixMilli()})
		must(t, err)
		defer d.Close()
		for _, record := range data["events"] {
			if err == nil {
				err = cmp.Or(d.Write("events", topology.Record{Value: record.Value}), d.Commit())
			}
		}
		written := len(d.Read("out"))
		stopped := strings.Contains(fmt.Sprint(err), sql.FailingRowCause+": division by zero") && written == 1
		if (lenient && (err != nil || written != 3)) || (!lenient && !stopped) {
			t.Errorf("with null_on_error %t, the INSERT has %d rows and the error %v", lenient, written, err)
		}
	}
}

func TestTheLastStepOfAStoredPlanMayHaveRaises(t *testing.T) {
	data, tables := guardedTables(t)
	v, err := planView(t, data, tables, "CREATE MATERIALIZED VIEW v AS SELECT 6 / n AS x FROM typed")
	must(t, err)
	stored := strings.ReplaceAll(string(v.Plan), `"kind":"project"`, `"kind":"project","raises":true`)
	if _, err := sql.DecodePlan([]byte(stored)); err != nil || stored == string(v.Plan) {
		t.Errorf("%v: %s", err, stored)
	}
}

func TestShiftsStayWithinTheirType(t *testing.T) {
	const text = "SELECT 1 << 31, 1 << 40, 256 >> 36, 1::smallint << 15, 1::bigint << 40, -8 >> 1"
	if got := (setup{}).must(t, nil, text).String(); got != "-2147483648 256 16 -32768 1099511627776 -4" {
		t.Errorf("%s\nis %s", text, got)
	}
}

func TestAViewFailsWhileAnIntegerOverflows(t *testing.T) {
	extreme := topics{"t": keyedTopic(`1|{"id":1,"n":-2147483648,"m":-32768}`)}
	ordinary := topics{"t": keyedTopic(`1|{"id":1,"n":1,"m":1}`)}
	table, _, err := createTable(t, extreme, "CREATE TABLE t (id int PRIMARY KEY, n int, m smallint)")
	must(t, err)
	s := setup{tables: []sql.Table{table}}
	for text, fails := range map[string]bool{
		"SELECT n - 1 AS x FROM t":                          true,
		"SELECT m + m AS x FROM t":                          true,
		"SELECT n / -1 AS x FROM t":                         true,
		"SELECT -m AS x FROM t":                             true,
		"SELECT id FROM t WHERE n * 2 < 0":                  true,
		"SELECT sum(n * 2) AS x FROM t":                     true,
		"SELECT abs(min(n)) AS x FROM t":                    true,
		"SELECT abs(n) AS x FROM t GROUP BY n":              true,
		"SELECT gcd(n, 0) AS x FROM t":                      true,
		"SELECT m * 2 AS x, n::bigint * 2 AS y FROM t":      false,
		"SELECT n << 1 AS x, n % -1 AS y FROM t":            false,
		"SELECT CASE WHEN n > 0 THEN n * 2 END AS x FROM t": false,

		"SELECT count(*) OVER (ORDER BY n RANGE 5 PRECEDING) AS x FROM t": false,
	} {
		if _, err := s.run(t, extreme, text); (err != nil) != fails {
			t.Errorf("%s\nas a query has the error %v", text, err)
		}
		got := failureOfView(t, s, text, extreme, ordinary)
		if strings.Contains(got[0], "integer out of range") != fails || got[1] != "" {
			t.Errorf("%s\nhas the failures %q", text, got)
		}
	}
}
