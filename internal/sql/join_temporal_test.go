package sql_test

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/engine/driver"
	"ottla.dev/ottla/internal/test/seed"
)

func numbered(records ...*kgo.Record) []*kgo.Record {
	for i, r := range records {
		r.Offset = int64(i)
	}
	return records
}

const salesAtTheirPrices = `SELECT s.id, b.v FROM sales s LEFT JOIN b FOR SYSTEM_TIME AS OF s._timestamp ON b.id = s.k`

func TestTemporalJoin(t *testing.T) {
	data := topics{
		"b": numbered(keyedRow(1, `"v":10`, 10), keyedRow(1, `"v":19`, 20), keyedRow(1, `"v":20`, 20),
			keyedRow(1, ``, 30), keyedRow(1, `"v":40`, 40)),
		"sales": numbered(keyedRow(1, `"k":1`, 9), keyedRow(2, `"k":1`, 10), keyedRow(3, `"k":1`, 25),
			keyedRow(4, `"k":1`, 30), keyedRow(5, `"k":1`, 50), keyedRow(6, `"k":null`, 50)),
	}
	for text, want := range map[string]string{
		salesAtTheirPrices:                   "1 null; 2 10; 3 20; 4 null; 5 40; 6 null",
		salesAtTheirPrices + " AND b.v < 20": "1 null; 2 10; 3 null; 4 null; 5 null; 6 null",
		strings.Replace(salesAtTheirPrices, "LEFT", "", 1) + " WHERE b.v <> 20": "2 10; 5 40",
	} {
		if got := (setup{tables: keyedTables(t, "b")}).must(t, data, text+" ORDER BY 1"); got.String() != want {
			t.Errorf("%s\n got %s\nwant %s", text, got, want)
		}
	}
}

func TestTemporalJoinsAreTheSameInAllModes(t *testing.T) {
	for _, s := range seed.Each(3) {
		r := rand.New(rand.NewPCG(s, 0))
		data := topics{"a": randomChanges(r, 40), "b": randomChanges(r, 40), "sales": randomChanges(r, 40)}
		tables := keyedTables(t, "a", "b")
		for _, text := range []string{
			salesAtTheirPrices,
			`SELECT a.id, b.v FROM a JOIN b FOR SYSTEM_TIME AS OF a._timestamp - INTERVAL '3 s' ON b.id = a.k`,
			`SELECT b.k, count(*) AS n FROM sales s JOIN b FOR SYSTEM_TIME AS OF s._timestamp USING (id) GROUP BY 1`,
		} {
			want := setup{tables: tables}.must(t, data, text).rows(t, false)
			asView, _ := rowsOfView(t, data, tables, text, r)
			live := setup{tables: tables, follow: true, history: len(data["b"])}.must(t, data, text).rows(t, false)
			if !slices.Equal(asView, want) || !slices.Equal(live, want) {
				t.Errorf("seed %d: %s\nview: %s\nlive: %s", s, text, difference(asView, want), difference(live, want))
			}
		}
	}
}

func TestQuietTableDoesNotHoldBackATemporalJoin(t *testing.T) {
	const idle = 10_000
	v, err := planView(t, topics{"b": nil, "sales": nil}, keyedTables(t, "b"),
		"CREATE MATERIALIZED VIEW w AS "+salesAtTheirPrices)
	must(t, err)
	d := v.start(t, driver.Config{Idle: idle})
	now := int(wallClock.Unix())
	write(t, d, "b", keyedRow(1, `"v":10`, now-100))
	write(t, d, "sales", keyedRow(2, `"k":1`, now))
	for range 3 {
		must(t, d.AdvanceWallClock(idle))
	}
	if got := show(read(d, "w")); got != `{"_1":2,"_2":0}={"id":2,"v":10}` {
		t.Errorf("got %s", got)
	}
}

func TestUsing(t *testing.T) {
	data := topics{
		"a":     numbered(keyedRow(1, `"k":1,"v":2`, 0), keyedRow(2, `"k":3,"v":4`, 0)),
		"b":     numbered(keyedRow(2, `"k":3,"v":4`, 0), keyedRow(3, `"k":5,"v":6`, 0)),
		"other": numbered(keyedRow(2, `"x":7`, 0)),
	}
	s := setup{tables: keyedTables(t, "a", "b")}
	for text, want := range map[string]string{
		`SELECT * FROM a JOIN b USING (v, id)`:                           "4 2 3 3",
		`SELECT * FROM a NATURAL JOIN b`:                                 "2 3 4",
		`SELECT id, a.id, b.id FROM a FULL JOIN b USING (id) ORDER BY 1`: "1 1 null; 2 2 2; 3 null 3",
		`SELECT id, a.* FROM a RIGHT JOIN b USING (id) ORDER BY 1`:       "2 2 3 4; 3 null null null",
		`SELECT id, x FROM a JOIN b USING (id) JOIN other USING (id)`:    "2 7",
		`SELECT * FROM a JOIN other USING (id)`:                          `2 3 4 {"x":7}`,
	} {
		if got := s.must(t, data, text).String(); got != want {
			t.Errorf("%s\n got %s\nwant %s", text, got, want)
		}
	}
	for text, want := range map[string]string{
		`SELECT 1 FROM a JOIN b USING (x)`:                                               `unknown column "x"`,
		`SELECT 1 FROM a NATURAL JOIN other`:                                             "without declared columns",
		`SELECT 1 FROM b FOR SYSTEM_TIME AS OF now()`:                                    "right side of a join",
		`SELECT 1 FROM a JOIN b FOR SYSTEM_TIME AS OF a._timestamp ON a.k = b.k`:         "no equality for id",
		`SELECT 1 FROM a JOIN other FOR SYSTEM_TIME AS OF a._timestamp ON a.k = other.k`: "a primary key",
	} {
		if _, err := s.run(t, data, text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s\ngot %v\nwant %s", text, err, want)
		}
	}
}

func TestUnnestWithOrdinality(t *testing.T) {
	const text = `SELECT t.id, e.x, e.n FROM t LEFT JOIN unnest(t.a) WITH ORDINALITY AS e(x, n) ON e.x > 5`
	data := topics{"t": jsonTopic(`{"id":1,"a":[7,2,7]}`, `{"id":2,"a":[1]}`, `{"id":3}`)}
	result := setup{}.must(t, data, text)
	if want := "1 7 1; 1 7 3; 2 null null; 3 null null"; result.String() != want {
		t.Errorf("got %s, want %s", result, want)
	}
	got, _ := rowsOfView(t, data, nil, text, rand.New(rand.NewPCG(1, 1)))
	if want := result.rows(t, false); !slices.Equal(got, want) {
		t.Errorf("as a view: %s", difference(got, want))
	}
}

func TestTemporalJoinWithAView(t *testing.T) {
	tables := keyedTables(t, "b")
	prices, err := planView(t, topics{"b": nil}, tables, "CREATE MATERIALIZED VIEW prices AS SELECT id, v FROM b")
	must(t, err)
	versions := numbered(keyedRow(1, `"v":10`, 10), keyedRow(1, ``, 20), keyedRow(1, `"v":30`, 30))
	for _, r := range versions {
		r.Key = []byte(`{"id":1}`)
	}
	data := topics{
		"prices": versions,
		"sales":  numbered(keyedRow(1, `"k":1`, 15), keyedRow(2, `"k":1`, 25), keyedRow(3, `"k":1`, 35)),
	}
	const text = `SELECT s.id, p.v FROM sales s JOIN prices FOR SYSTEM_TIME AS OF s._timestamp p ON p.id = s.k`
	tables = append(tables, prices.table)
	once := setup{tables: tables}.must(t, data, text).rows(t, false)
	asView, _ := rowsOfView(t, data, tables, text, rand.New(rand.NewPCG(1, 1)))
	if want := []string{"1 | 10", "3 | 30"}; !slices.Equal(once, want) || !slices.Equal(asView, want) {
		t.Errorf("got %q, and as a view %q; want %q", once, asView, want)
	}
}

// A replaced version serves rows that are out of order for a day, and then expires. The current one stays.
func TestOldVersionsExpire(t *testing.T) {
	checkOldVersionsExpire(t, "")
	checkOldVersionsExpire(t, "WITH (corrections = 0)")
}

func checkOldVersionsExpire(t *testing.T, options string) {
	t.Helper()
	const hour = 3_600_000
	v, err := planView(t, topics{"b": nil, "sales": nil}, keyedTables(t, "b"),
		"CREATE MATERIALIZED VIEW w "+options+" AS "+salesAtTheirPrices)
	must(t, err)
	d := v.start(t, driver.Config{Idle: 10_000})
	now := int(wallClock.Unix())
	write(t, d, "b", keyedRow(1, `"v":10`, now-100))
	write(t, d, "b", keyedRow(1, `"v":20`, now-50))
	write(t, d, "sales", keyedRow(1, `"k":1`, now))
	for _, step := range []struct {
		hours, age int
		want       string
		late       int64
	}{
		{hours: 2, age: 0, want: `={"id":1,"v":20} ={"id":2,"v":20}`},
		{hours: 2, age: 70, want: `={"id":2,"v":10}`},
		{hours: 24, age: 70, late: 1},
		{hours: 2, age: 10, want: `={"id":2,"v":20}`, late: 1},
	} {
		for range step.hours {
			must(t, d.AdvanceWallClock(hour))
		}
		write(t, d, "sales", keyedRow(2, `"k":1`, now-step.age))
		must(t, d.Commit())
		written := read(d, "w")
		for _, r := range written {
			r.Key = nil // only the view with corrections has keys
		}
		if got := show(written); got != step.want || d.Counts().Late != step.late {
			t.Errorf("got %s and %+v, want %+v", got, d.Counts(), step)
		}
	}
}

// A record's time is its position here, in seconds. Delete and truncate events end versions.
func TestTemporalJoinWithChangeEvents(t *testing.T) {
	data := topics{
		"b": keyedTopic(
			event(1, "c", "null", `{"id":1,"v":10}`),
			event(1, "d", `{"id":1}`, "null"),
			event(1, "c", "null", `{"id":1,"v":20}`),
			`NULL|{"op":"t","source":{}}`,
			event(1, "c", "null", `{"id":1,"v":30}`),
		),
		"sales": jsonTopic(`{"id":0,"k":1}`, `{"id":1,"k":1}`, `{"id":2,"k":1}`, `{"id":3,"k":1}`, `{"id":4,"k":1}`),
	}
	table, _, err := createTable(t, data, "CREATE TABLE b (id bigint PRIMARY KEY, v bigint) WITH (format = 'debezium')")
	must(t, err)
	got, _ := tableRows(t, data, table, salesAtTheirPrices, rand.New(rand.NewPCG(1, 1)))
	if want := "0 10; 1 null; 2 20; 3 null; 4 30"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestTemporalJoinWithADeduplicatingSubquery(t *testing.T) {
	data := topics{
		"rates": jsonTopic(
			`{"k":1,"v":20,"at":20000}`, `{"k":1,"v":10,"at":10000}`,
			`{"k":1,"v":-1,"at":30000}`, `{"k":2,"v":5,"at":0}`,
		),
		"sales": numbered(keyedRow(1, `"k":1`, 9), keyedRow(2, `"k":1`, 10), keyedRow(3, `"k":1`, 25),
			keyedRow(4, `"k":1`, 35)),
		"fine": jsonTopic(`{"k":1,"v":1,"at":"2026-01-01T00:00:00.000001Z"}`),
	}
	joined := func(subquery string) string {
		return `WITH r AS (` + subquery + `) SELECT s.id, r.v FROM sales s ` +
			`LEFT JOIN r FOR SYSTEM_TIME AS OF s._timestamp ON r.k = s.k`
	}
	const ranked = `SELECT * FROM (SELECT *, row_number() OVER (PARTITION BY k ORDER BY at DESC) AS n FROM rates) x WHERE `
	for subquery, want := range map[string]string{
		ranked + `n = 1`:            "1 null; 2 10; 3 20; 4 -1",
		ranked + `n <= 1 AND v > 0`: "1 null; 2 10; 3 20; 4 null",
		`SELECT DISTINCT ON (k) k, v * 2 AS v FROM rates ORDER BY k, at DESC`: "1 null; 2 20; 3 40; 4 -2",
	} {
		text := joined(subquery)
		once := setup{}.must(t, data, text+" ORDER BY 1")
		live := setup{follow: true, history: 4}.must(t, data, text)
		if once.String() != want || !slices.Equal(live.rows(t, false), once.rows(t, false)) {
			t.Errorf("%s\n got %s, and with --follow %s\nwant %s", text, once, live, want)
		}
		checkViewMatchesQuery(t, data, nil, text)
	}
	for subquery, want := range map[string]string{
		ranked + `n <= 2`: "keeps one row",
		`SELECT DISTINCT ON (k) k, v FROM rates ORDER BY k, at`:      "keeps one row",
		`SELECT DISTINCT ON (v) k, v FROM rates ORDER BY v, at DESC`: "no equality for v",
		`SELECT DISTINCT ON (k) k, v FROM fine ORDER BY k, at DESC`:  "date_trunc",
	} {
		if _, err := (setup{}).run(t, data, joined(subquery)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s\ngot %v, want %s", subquery, err, want)
		}
	}
}
