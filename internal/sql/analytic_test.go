package sql_test

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/internal/engine/driver"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/test/seed"
	"ottla.dev/ottla/internal/test/suite"
)

// changing has the columns of t, and rows that are updated and deleted as records arrive.
const changing = `(SELECT min(id) AS id, max(i) AS i, j, max(d) AS d, min(s) AS s, max(_timestamp) AS _timestamp
	FROM t WHERE id IS NOT NULL GROUP BY j, b HAVING count(*) % 4 <> 0)`

// analyticQueries run with $t as a topic, and as a table that changes. Each $frame is a random one.
var analyticQueries = []string{
	`SELECT i, s FROM $t x INTERSECT SELECT i, s FROM u`,
	`SELECT i FROM $t x INTERSECT ALL SELECT i FROM u`,
	`SELECT j FROM $t x EXCEPT SELECT i FROM u`,
	`SELECT i FROM u EXCEPT ALL SELECT i FROM $t x WHERE j > 5`,

	`SELECT id FROM $t x WHERE j IN (SELECT i FROM u) AND i > -2`,
	`SELECT id FROM u WHERE (i, j) IN (SELECT i, j FROM $t x)`,
	`SELECT id FROM u WHERE j NOT IN (SELECT i FROM $t x WHERE i IS NOT NULL)`,
	`SELECT id, j NOT IN (SELECT i FROM u), i IN (SELECT i FROM u WHERE j > 99) FROM $t x`,
	`SELECT id, 3 NOT IN (SELECT x.i FROM $t x WHERE x.j = y.j) FROM u y`,
	`SELECT id FROM $t x WHERE j NOT IN (SELECT y.i FROM u y WHERE y.i = x.j)`,
	`SELECT id, i > ALL (SELECT y.i FROM u y WHERE y.j = x.j), i <> ANY (SELECT y.i FROM u y WHERE y.j < x.j) FROM $t x`,
	`SELECT id FROM u y WHERE b OR NOT EXISTS (SELECT * FROM $t x WHERE x.j = y.j AND x.i > y.i)`,
	`SELECT id FROM $t x WHERE EXISTS (SELECT 1 FROM u y WHERE y.i = x.i OR x.i IS NULL) AND EXISTS (SELECT 1 FROM u)`,
	`SELECT id, (SELECT count(*) FROM $t x WHERE x.j = y.j), (SELECT sum(x.i + y.i) FROM $t x WHERE x.j < y.j) FROM u y`,
	`SELECT id, (SELECT count(*) FROM u y WHERE y.j = x.j HAVING count(*) < 2) FROM $t x`,
	`SELECT id, (SELECT CASE WHEN max(y.i) > x.i THEN 'a' ELSE 'b' END FROM u y WHERE y.j = x.j + 1) FROM $t x`,
	`SELECT id, (SELECT y.s FROM u y WHERE y.id = x.j) FROM $t x WHERE i >= (SELECT min(i) + 2 FROM u)`,
	`SELECT id, (SELECT x.id FROM $t x WHERE x.i = y.i AND x.id < y.id ORDER BY x.id DESC LIMIT 1) FROM u y`,
	`SELECT i, sum(CASE WHEN j IN (SELECT j FROM u) THEN 1 END) FROM $t x GROUP BY i
		HAVING count(*) >= (SELECT count(*) FROM u y WHERE y.i = x.i)`,
	`SELECT id FROM $t x WHERE EXISTS (SELECT 1 FROM u y WHERE y.j = x.j AND y.i IN (SELECT z.i FROM u z WHERE z.s = x.s))`,
	`SELECT y.id, l.id FROM u y, LATERAL (SELECT x.id FROM $t x WHERE x.i = y.i ORDER BY x.id LIMIT 2) l`,
	`SELECT x.id, n FROM $t x LEFT JOIN LATERAL (SELECT count(*) AS n FROM u y WHERE y.j < x.i) l ON n < 4`,
	`SELECT id, (SELECT x.j FROM u y WHERE y.id = x.i), (SELECT count(*) FROM u WHERE x.j > 3) FROM $t x`,
	`SELECT x.id, y.id FROM $t x, (SELECT DISTINCT id, j FROM u) y
		WHERE x.j = y.j AND EXISTS (SELECT 1 FROM u z WHERE z.i > x.i AND z.j < y.j)`,
	`SELECT DISTINCT ON (i) i, id FROM $t x ORDER BY i, id DESC`,
	`SELECT y.id, l.v FROM u y, LATERAL (SELECT x.i FROM $t x WHERE x.j = y.j UNION ALL SELECT z.j FROM u z WHERE z.i > y.j) l (v)`,
	`SELECT id FROM u y WHERE EXISTS (SELECT i FROM $t x WHERE x.j = y.j EXCEPT SELECT z.i FROM u z WHERE z.id = y.id)`,
	`SELECT id, (SELECT count(z.id) FROM $t x LEFT JOIN (SELECT id, i FROM u v WHERE v.j = y.j) z ON z.i = x.i) FROM u y`,
	`SELECT id, l.name, l.v FROM $t x, LATERAL (VALUES ('i', x.i), ('j', x.j + 1)) l (name, v) WHERE l.v > 0`,
	`SELECT x.id, y.id FROM $t x JOIN u y ON y.i = x.i AND y.id = (SELECT max(z.id) FROM u z WHERE z.i = x.i AND z.j <= y.j)`,
	`SELECT x.id, y.id FROM $t x LEFT JOIN u y ON y.id = (SELECT max(z.id) FROM u z WHERE z.i = x.i)`,
	`SELECT x.id, y.id FROM $t x FULL JOIN u y ON y.id = x.j AND EXISTS (SELECT 1 FROM u z WHERE z.i > y.j)`,
	`SELECT id, ARRAY(SELECT y.id FROM u y WHERE y.j = x.j ORDER BY y.id DESC) FROM $t x`,
	`SELECT x.id, y.id, z.id FROM $t x, u y, u z WHERE x.j = z.id AND (y.id = z.j AND y.i > 0 OR z.j = y.id AND x.i > 0)`,
	`SELECT x.id, y.id FROM $t x LEFT JOIN (SELECT DISTINCT id, i, s FROM u) y ON x.j = y.id OR x.s = y.s AND x.i < y.i`,
	`SELECT x.id, y.id FROM $t x RIGHT JOIN (SELECT DISTINCT id, j, d FROM u) y ON x.j BETWEEN y.d AND y.j`,
	`SELECT x.id, y.id FROM $t x, (SELECT DISTINCT id, i, tags FROM u) y WHERE x.s = ANY (y.tags) OR abs(x.d - y.i) < 0.5`,
	`SELECT y.id, count(*), max(x.s) FROM (SELECT DISTINCT id, j FROM u) y LEFT JOIN $t x ON x.j <= y.j GROUP BY y.id`,
	`SELECT x.id, l.id, l.v FROM $t x, LATERAL
		(SELECT y.id, y.j + x.i AS v FROM u y WHERE y.j <= x.j AND y.i > 0 ORDER BY y.j DESC, y.id LIMIT 2 OFFSET 1) l
		WHERE x.i > -1 AND l.id > 2`,
	`SELECT x.id, l.id FROM $t x LEFT JOIN LATERAL
		(SELECT y.id FROM u y WHERE y.i = x.i AND y.id < x.id AND x.j > 2 ORDER BY y.id DESC LIMIT 1) l ON true`,

	`SELECT i, j, grouping(i, j), count(*), avg(d), min(s) FROM $t x GROUP BY ROLLUP (i, j)`,
	`SELECT i, j, grouping(i, j), count(*), sum(d), count(DISTINCT s) FROM $t x GROUP BY ROLLUP (i, j)`,
	`SELECT i, s, max(j), rank() OVER (ORDER BY count(*)) FROM $t x GROUP BY CUBE (i, s) HAVING grouping(s) = 1 OR i > 0`,
	`SELECT i, j, s, count(*) FROM $t x GROUP BY i, GROUPING SETS ((j, s), j, (), ())`,
	`SELECT i, grouping(i), count(*), sum(j) FROM $t x WHERE j > 99 GROUP BY GROUPING SETS (i, (), ())`,
	`SELECT i, j FROM $t x GROUP BY DISTINCT ROLLUP (i), ROLLUP (i, j)`,
	`SELECT i, array_agg(id), string_agg(s, '-') FROM (SELECT id, i, s FROM $t x WHERE id IS NOT NULL ORDER BY id DESC) y GROUP BY i`,
	`SELECT id, row_number() OVER (), lag(id) OVER (PARTITION BY i > 99) FROM
		(SELECT id, 1 AS i FROM $t x WHERE id IS NOT NULL ORDER BY id DESC) y`,
	`SELECT id, sum(i) OVER w, count(*) OVER w FROM $t x WINDOW w AS (PARTITION BY i > 0 ORDER BY j DESC GROUPS $frame)`,
	`SELECT id FROM $t x WHERE (i, j) >= (1, 5) OR (i, j) IN ((0, 1), (-1, 3))`,

	`SELECT id, sum(j) OVER w, min(d) OVER w, count(*) FILTER (WHERE j > 3) OVER w, first_value(s) OVER w,
		last_value(s) OVER w, nth_value(j, 2) OVER w FROM $t x WINDOW w AS (PARTITION BY i > 0 ORDER BY j, id ROWS $frame)`,
	`SELECT id, sum(i) OVER w, max(s) OVER w, count(*) OVER (ORDER BY j DESC RANGE $frame) FROM $t x
		WINDOW w AS (ORDER BY j DESC RANGE $frame)`,
	`SELECT id, sum(j) OVER (ORDER BY d NULLS FIRST RANGE $frame), max(j) OVER (ORDER BY id ROWS $frame) FROM $t x`,
	`SELECT id, avg(j) OVER (PARTITION BY i ORDER BY _timestamp RANGE INTERVAL '9 seconds' PRECEDING) FROM $t x`,
	`SELECT id, sum(j) OVER (ORDER BY i), sum(j) OVER (PARTITION BY i), count(*) OVER () FROM $t x`,
	`SELECT id, lag(j) OVER w, lead(j, 2, -1) OVER w, lag(s, 0) OVER w, lag(j, -1) OVER w FROM $t x
		WHERE id IS NOT NULL WINDOW w AS (PARTITION BY i ORDER BY id)`,
	`SELECT id, rank() OVER w, dense_rank() OVER w, percent_rank() OVER w, cume_dist() OVER w FROM $t x
		WINDOW w AS (ORDER BY j)`,
	`SELECT id, row_number() OVER w, ntile(4) OVER w FROM $t x WINDOW w AS (ORDER BY id)`,
	`SELECT id, string_agg(s, '-') OVER w, array_agg(j) OVER w, stddev(j) OVER w, bool_or(i > 2) OVER w FROM $t x
		WHERE id IS NOT NULL WINDOW w AS (ORDER BY id ROWS $frame)`,
	`SELECT i, sum(count(*)) OVER (ORDER BY i) FROM $t x GROUP BY i`,
}

// localQueries have subqueries that read no table, which a view cannot have.
var localQueries = []string{
	`SELECT id, l.n FROM $t x LEFT JOIN LATERAL
		(SELECT n FROM generate_series(x.i, x.j) n WHERE n % 2 = 0 ORDER BY n DESC LIMIT 2) l ON l.n > x.i`,
	`SELECT x.id, l.total FROM $t x, LATERAL (SELECT sum(n) + x.i AS total FROM generate_series(1, x.j) n) l
		WHERE l.total > 5`,
	`SELECT id, (SELECT count(*) FROM u y, LATERAL (SELECT y.i + x.i AS v) l WHERE y.j = x.j AND v > 0) FROM $t x`,
}

// eachAnalyticQuery calls f with each form of each query.
func eachAnalyticQuery(g *generator, queries []string, f func(text string)) {
	frame := func() string {
		bounds := []string{
			"UNBOUNDED PRECEDING", "3 PRECEDING", "1 PRECEDING", "CURRENT ROW", "1 FOLLOWING", "2 FOLLOWING",
			"UNBOUNDED FOLLOWING",
		}
		start := g.IntN(len(bounds) - 1)
		end := max(start+g.IntN(len(bounds)-start), 1)
		return "BETWEEN " + bounds[start] + " AND " + bounds[end]
	}
	for _, query := range queries {
		for range 1 + 4*strings.Count(query, "$frame") {
			for _, table := range []string{"t", changing} {
				text := strings.ReplaceAll(query, "$t", table)
				for strings.Contains(text, "$frame") {
					text = strings.Replace(text, "$frame", frame(), 1)
				}
				f(text)
			}
		}
	}
}

func TestAnalyticQueriesMatchPostgres(t *testing.T) {
	conn := startPostgres(t)
	for _, s := range seed.Each(2) {
		g, data := newGenerator(s)
		load(t, conn, s)
		eachAnalyticQuery(g, slices.Concat(analyticQueries, localQueries), func(text string) {
			rows, _ := conn.Query(t.Context(), text)
			want, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (string, error) {
				values, err := row.Values()
				return canonicalRow(values), err
			})
			if err != nil {
				t.Fatalf("PostgreSQL: %v\n%s", err, text)
			}
			slices.Sort(want)
			r, err := setups[g.IntN(len(setups))].run(t, data, text)
			if err != nil {
				t.Errorf("%s\n%v", text, err)
			} else if got := r.rows(t, false); !slices.Equal(got, want) {
				t.Errorf("seed %d: %s\n%s", s, text, difference(got, want))
			}
		})
	}
}

// liveRejection returns the reason for which --follow rejects an analytic query, or "" if the query must run.
// docs/users/sql-queries.md has both rules.
func liveRejection(text string) string {
	switch {
	case strings.Contains(text, "ORDER BY id DESC) y"):
		return "ORDER BY needs a LIMIT"
	case joinOfTopics.MatchString(text):
		return "this join needs a time bound"
	}
	return ""
}

var joinOfTopics = regexp.MustCompile(`FROM t x( JOIN| FULL JOIN|,) u y`)

func TestAnalyticViewsAndLiveQueriesMatchHistory(t *testing.T) {
	for _, s := range seed.Each(1) {
		g, data := newGenerator(s)
		eachAnalyticQuery(g, analyticQueries, func(text string) {
			if !suite.Full() && g.IntN(4) > 0 {
				return
			}
			want := setup{}.must(t, data, text).rows(t, false)
			if got, plan, ok := asView(t, data, text, g.Rand); !ok || !slices.Equal(got, want) {
				t.Errorf("seed %d, as a view (%v): %s\n%s\n%s", s, ok, text, plan, difference(got, want))
			}
			live := setup{follow: true, history: g.IntN(30), batch: 1 + g.IntN(7), memory: 20000}
			r, err := live.run(t, data, text)
			if reason := liveRejection(text); reason != "" {
				if err == nil || !strings.Contains(err.Error(), reason) {
					t.Errorf("%s\ngot the error %v, want %q", text, err, reason)
				}
				return
			}
			if err != nil {
				t.Errorf("%s\n%v", text, err)
			} else if got := r.rows(t, false); !slices.Equal(got, want) {
				t.Errorf("seed %d, %+v: %s\n%s", s, live, text, difference(got, want))
			}
		})
	}
}

func TestAnalyticResultsAndErrors(t *testing.T) {
	data := topics{"t": jsonTopic(`{"a": 1}`, `{"a": 2}`)}
	for text, want := range map[string]string{
		`SELECT n, s FROM (VALUES (1, 'a'), (2, NULL)) v(n, s) WHERE n IN (SELECT a FROM t) ORDER BY 1`: `1 "a"; 2 null`,

		`SELECT (SELECT y.a FROM t y WHERE y.a = x._value->'a' AND x._key.id IS NULL) FROM t x ORDER BY 1`: "1; 2",

		`SELECT (SELECT a FROM t)`:                                                  "more than one row",
		`SELECT (SELECT a, a FROM t)`:                                               "wrong number of columns",
		`SELECT 1 IN (SELECT * FROM t)`:                                             "cannot select *",
		`SELECT (SELECT max(x.a) FROM t) FROM t x`:                                  "aggregate of the outer query",
		`SELECT (SELECT 1 FROM t WHERE a = x.a) FROM t x GROUP BY b`:                "must appear in GROUP BY",
		`SELECT 1 FROM t x LEFT JOIN t y ON x.a IN (SELECT y.a)`:                    "only one side",
		`SELECT EXISTS (SELECT 1 FROM (SELECT x.a) p FULL JOIN t ON true) FROM t x`: "in a FULL JOIN",
		`SELECT lag(a) FROM t`:                                                      "needs OVER",
		`SELECT lag(a, a) OVER () FROM t`:                                           "use a constant",
		`SELECT abs(a) OVER () FROM t`:                                              "does not take OVER",
		`SELECT a FROM t WHERE sum(a) OVER () > 1`:                                  "not allowed in WHERE",
		`SELECT sum(a) OVER (ORDER BY a, b RANGE 1 PRECEDING) FROM t`:               "exactly one",
		`SELECT sum(a) OVER (ORDER BY a RANGE '1 month' PRECEDING) FROM t`:          "unless the order is a date",
		`SELECT DISTINCT ON (a) a FROM t ORDER BY b`:                                "must start with",
	} {
		r, err := setup{strict: true}.run(t, data, text)
		if err == nil && r.String() != want || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s\ngot %v, %v\nwant %s", text, r, err, want)
		}
	}
}

// A row that is appended in order is the only one that is written, and a row out of order corrects only its frames.
func TestWindowFunctionsCorrectOnlyAffectedRows(t *testing.T) {
	v, err := planView(t, topics{"t": nil}, nil,
		`CREATE MATERIALIZED VIEW v AS SELECT n, sum(n) OVER (ORDER BY n ROWS 2 PRECEDING) AS total FROM t`)
	must(t, err)
	d := v.start(t, driver.Config{DefaultPartitions: 1})
	for _, step := range [][2]int{{10, 1}, {20, 1}, {30, 1}, {40, 1}, {50, 1}, {60, 1}, {15, 3}, {70, 1}} {
		write(t, d, "t", jsonTopic(fmt.Sprintf(`{"n": %d}`, step[0]))[0])
		must(t, d.Commit())
		must(t, d.Restart())
		if got := read(d, "v"); len(got) != step[1] {
			t.Errorf("after %d: got %s, want %d records", step[0], show(got), step[1])
		}
	}
}

func TestAnalyticViewsKeepTheKeyOfTheirInput(t *testing.T) {
	for _, text := range []string{
		`SELECT id, sum(n) OVER (PARTITION BY k ORDER BY n) AS total FROM g`,
		`SELECT id, row_number() OVER (ORDER BY n) AS place FROM g`,
		`SELECT id, n FROM g WHERE k NOT IN (SELECT k FROM t) AND n IN (SELECT n FROM t)`,
		`SELECT id, (SELECT count(*) FROM t WHERE t.k = g.k AND t.n < g.n) AS below FROM g`,
		`SELECT id, (SELECT n FROM t WHERE t.k = g.k ORDER BY n LIMIT 1) AS least FROM g`,
		`SELECT id, n FROM g WHERE at > now()`,
		`SELECT id FROM g EXCEPT SELECT n FROM t`,
	} {
		v, err := planView(t, topics{"t": nil}, nil, `CREATE MATERIALIZED VIEW v AS WITH g AS (
			SELECT id, max(k) AS k, count(*) AS n, max(_timestamp) AS at FROM t GROUP BY id) `+text)
		must(t, err)
		if first, _, _ := strings.Cut(v.explain, "\n"); !strings.HasSuffix(first, "with the key id") {
			t.Errorf("%s\n%s", text, v.explain)
		}
	}
}

func TestViewsFollowTheClock(t *testing.T) {
	const hours = 24 * 100 // the records lie around the start, which is followed by the end of February
	r := rand.New(rand.NewPCG(1, 1))
	var values []string
	for id := range 60 {
		at := wallClock.Add(time.Duration(r.IntN(hours)-hours/3) * time.Hour)
		values = append(values, fmt.Sprintf(`{"id": %d, "at": %q}`, id%25, at.Format(time.RFC3339)))
	}
	data := topics{"t": jsonTopic(values...)}
	for _, text := range []string{
		`SELECT id FROM e WHERE at > now() - INTERVAL '10 days' AND at <= now() OR id = 3`,
		`SELECT id FROM e WHERE now() BETWEEN at AND at + INTERVAL '5 days' AND now() - at > INTERVAL '1 day'`,
		`SELECT count(*) FILTER (WHERE at::date = current_date) AS today, count(*) AS n FROM e
			WHERE at >= date_trunc('month', now())`,
		`SELECT id, at < now() - INTERVAL '1 month' AS old FROM (SELECT id, max(at) AS at FROM e GROUP BY id) q`,
		`SELECT id FROM e WHERE at::date > (now() AT TIME ZONE 'Asia/Tokyo')::date AND extract(day FROM at - now()) < 30`,
	} {
		text = `WITH e AS (SELECT id, at::timestamptz AS at FROM t) ` + text
		v, err := planView(t, data, nil, "CREATE MATERIALIZED VIEW v AS "+text)
		must(t, err)
		d := v.start(t, driver.Config{})
		written := topics{}
		for batch := range slices.Chunk(data["t"], 4) {
			for _, record := range batch {
				write(t, d, "t", record)
			}
			written["t"] = append(written["t"], batch...)
			must(t, d.Commit())
			must(t, d.Restart())
			must(t, d.AdvanceWallClock(r.Int64N((10 * 24 * time.Hour).Milliseconds())))
			written["v"] = append(written["v"], read(d, "v")...)

			now := "TIMESTAMPTZ '" + time.UnixMilli(d.Now()).UTC().Format(time.RFC3339Nano) + "'"
			frozen := strings.NewReplacer("now()", now, "current_date", now+"::date").Replace(text)
			want := setup{}.must(t, written, frozen).rows(t, false)
			got := setup{tables: []sql.Table{v.table}}.must(t, written, "SELECT * FROM v").rows(t, false)
			if !slices.Equal(got, want) {
				t.Fatalf("%s\n%s\n%s", frozen, v.explain, difference(got, want))
			}
		}
	}

	_, err := planView(t, data, nil, "CREATE MATERIALIZED VIEW v AS SELECT now() AS seen FROM t")
	if err == nil || !strings.Contains(err.Error(), "use _timestamp") {
		t.Errorf("a view of now(): %v", err)
	}
}

func TestNowOfALiveQueryIsItsStart(t *testing.T) {
	data := topics{"t": jsonTopic(`{}`, `{}`, `{}`)}
	for i, age := range []time.Duration{2 * time.Hour, time.Minute, -30 * time.Minute} {
		data["t"][i].Timestamp = wallClock.Add(-age)
	}
	const text = `SELECT _offset FROM t WHERE _timestamp > now() - INTERVAL '1 hour' AND _timestamp <= now()`
	if got := (setup{follow: true}).must(t, data, text).String(); got != "1" { // an hour passes
		t.Errorf("got %s", got)
	}
}

// The time for a row must not grow with the partition, which has b.N rows here.
func BenchmarkWindowFunctionView(b *testing.B) {
	for name, call := range map[string]string{
		"lag":     `lag(n) OVER (ORDER BY n)`,
		"running": `sum(n) OVER (ORDER BY n)`,
		"sliding": `avg(n) OVER (ORDER BY n ROWS 9 PRECEDING)`,
	} {
		b.Run(name, func(b *testing.B) {
			v, err := planView(b, topics{"t": nil}, nil, "CREATE MATERIALIZED VIEW v AS SELECT n, "+call+" AS r FROM t")
			must(b, err)
			d := v.start(b, driver.Config{DefaultPartitions: 1})
			for n := 0; b.Loop(); n++ {
				write(b, d, "t", jsonTopic(fmt.Sprintf(`{"n": %d}`, n))[0])
				if n%100 == 0 {
					must(b, d.Commit())
				}
			}
		})
	}
}

func TestAnalyticViewsOverADeclaredTable(t *testing.T) {
	statements, err := syntax.Parse(`CREATE TABLE a (id bigint PRIMARY KEY, seller bigint, price numeric(8,2), day date)
		WITH (topic = 'raw')`)
	must(t, err)
	table, err := sql.DeclareTable(statements[0], []string{"raw"})
	must(t, err)
	tables := []sql.Table{table}
	r := rand.New(rand.NewPCG(1, 1))
	var values []string
	for range 80 {
		values = append(values, fmt.Sprintf(`{"id": %d, "seller": %d, "price": "%d.10", "day": "2026-01-%02d"}`,
			r.IntN(25), r.IntN(3), r.IntN(20), 1+r.IntN(12)))
	}
	data := topics{"raw": jsonTopic(values...)}
	for _, text := range []string{
		`SELECT id, avg(price) OVER (PARTITION BY seller ORDER BY day ROWS 9 PRECEDING) AS mean FROM a`, // with ties
		`SELECT id, sum(price) OVER (ORDER BY day RANGE INTERVAL '2 days' PRECEDING) AS recent FROM a`,
		`SELECT id FROM a x WHERE price > (SELECT avg(price) FROM a WHERE seller = x.seller AND day <= x.day)`,
	} {
		v, err := planView(t, data, tables, "CREATE MATERIALIZED VIEW v WITH (partitions = 3) AS "+text)
		must(t, err)
		written := topics{"v": v.materialize(t, data, r)}
		got := setup{tables: []sql.Table{v.table}}.must(t, written, "SELECT * FROM v").rows(t, false)
		want := setup{tables: tables}.must(t, data, text).rows(t, false)
		if len(want) == 0 || !slices.Equal(got, want) {
			t.Errorf("%s\n%s\n%s", text, v.explain, difference(got, want))
		}
	}
}
