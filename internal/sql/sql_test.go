package sql_test

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/test/seed"
)

var small = topics{
	"t": jsonTopic(
		`{"id": 1, "n": 20, "Name": "a", "addr": {"City": "Oslo"}, "tags": ["x", "y"], "user": {"name": "ann"}}`,
		`{"id": 2, "n": "20", "name": "b", "NAME": "B", "id": 2.0, "big": 9007199254740993}`,
		`not JSON`,
		`{"id": 3, "n": 0.5, "timestamp": 5, "big": 9223372036854775807}`),
	"Orders.v1": jsonTopic(`{"id": 1}`),
	"Mixed": jsonTopic(`{"v": null}`, `{"v": {}}`, `{"v": [1]}`, `{"v": true}`, `{"v": 2}`, `{"v": -1.5}`,
		`{"v": "z"}`),
	"empty": nil,
}

// These are the cases in which the dialect differs from PostgreSQL's, or has no counterpart there.
func TestResults(t *testing.T) {
	for _, c := range []struct{ query, want, warning string }{
		{
			`SELECT name, "name", "NAME", addr.city, addr."city", user.name FROM t LIMIT 2`,
			`"a" null null "Oslo" null "ann"; "b" "b" "B" null null null`,
			"",
		},
		{`SELECT timestamp FROM T WHERE _offset = 3`, `5`, ""},
		{`SELECT id FROM t WHERE n > 15 AND _offset <> 2`, `1; 2`, ""},
		{
			`SELECT id FROM t WHERE name > 15`,
			``,
			`comparison of different kinds in name > 15 (text "a", bigint 15): the result was NULL 2 times`,
		},
		{`SELECT count(*) FROM t WHERE _value = 0`, `0`, ""},
		{`SELECT current_date = date_trunc('day', now()), localtimestamp = now()`, `true true`, ""},
		{
			`SELECT count(*), count(id) FROM t`,
			`4 3`,
			"topic t: 1 record has a value that is not a JSON object, so all fields are NULL (for example partition 0, offset 2)",
		},
		{`SELECT max(addr.town) FROM t`, `null`, "no record had the field addr.town"},
		{
			`SELECT sum(n), avg(n), sum(name) FROM t`,
			`40.5 13.5 null`,
			`invalid number in name (text "a"): the result was NULL 2 times`,
		},
		{`SELECT big, big = 9007199254740992.0 FROM t WHERE id = 2`, `9007199254740993 false`, ""},
		{
			`SELECT sum(big), sum(-big) FILTER (WHERE id = 3) FROM t`,
			`9232379236109516800 -9223372036854775807`,
			"",
		},
		{`SELECT 7 / 2, 7 / 2.0, -7 % 3, 1 / 0`, `3 3.5 -1 null`, "division by zero in 1 / 0"},
		{
			`SELECT 9223372036854775807 + 1, -9223372036854775808 / -1, 1e308::float8 * 10, ` +
				`abs(-9223372036854775808), 4294967296 * 4294967296`,
			`null null null null null`,
			"overflow",
		},
		{
			`SELECT 'x'::bigint, '0x10'::float8, 'NaN'::float8, ' 12 '::int, 'yes'::bool, 1e15::float8, 0.00001::float8`,
			`null null null 12 true 1e+15 1e-05`,
			"failed cast",
		},
		{`SELECT round(2.5), round(2.675, 2), round(1250, -2), round(1.5, 9999999)`, `3 2.68 1300 1.5`, ""},
		{
			`SELECT now(), 1500::timestamp, '2026-01-01T02:00:00+02:00'::timestamptz, INTERVAL '36 hours' / 8`,
			`"2030-01-01T00:00:00.000Z" "1970-01-01T00:00:01.500Z" "2026-01-01T00:00:00.000Z" "04:30:00"`,
			"",
		},
		{`SELECT TIMESTAMP '9999-12-31' + INTERVAL '1 day'`, `null`, "overflow"},
		{`SELECT v FROM mixed ORDER BY v`, `"z"; -1.5; 2; true; [1]; {}; null`, ""},
		{`SELECT * FROM "Orders.v1"`, `{"id":1}`, ""},
		{
			`SELECT s.id, tags[2], tags->0, tags->>-1, tags[0] FROM (SELECT * FROM t) s LIMIT 1`,
			`1 "y" "x" "y" null`,
			"",
		},
		{`SELECT id FROM (SELECT * FROM t UNION ALL SELECT * FROM "Orders.v1") u WHERE id = 1`, `1; 1`, ""},
		{`SELECT addr.City, count(*) FROM t GROUP BY ADDR ORDER BY 2`, `"Oslo" 1; null 3`, ""},
		{
			`SELECT upper(name) AS name, count(*) FROM t WHERE id < 3 GROUP BY name ORDER BY name DESC`,
			`"B" 1; "A" 1`,
			"",
		},
		{
			`SELECT _value, _value->>'id', _headers, _key FROM t WHERE _offset = 2`,
			`"not JSON" null {} null`,
			"failed cast",
		},
		{`SELECT count(*), sum(x) FROM empty`, `0 null`, ""},
		{`SELECT x FROM empty GROUP BY x`, ``, ""},
		{`SELECT count(*) FROM (SELECT id FROM t LIMIT 2) a, (SELECT 1 FROM t LIMIT 3 OFFSET 2) b`, `4`, ""},
		{`SELECT count(*) FROM (SELECT id FROM t LIMIT 0) a`, `0`, ""},
		{`SELECT count(*) FROM t a JOIN t b ON a.id::text = b.id`, `3`, ""},
		{
			`SELECT window_start, count(*) FROM TUMBLE(t, -id, INTERVAL '2 ms') GROUP BY 1`,
			`"1969-12-31T23:59:59.996Z" 1; "1969-12-31T23:59:59.998Z" 2`,
			"missing time in -id: the row was skipped 1 time",
		},
		{`SELECT id, window_end FROM TUMBLE(t, name, INTERVAL '1 s')`, ``, `invalid time in name (text "a")`},
	} {
		r := setup{lenient: true}.must(t, small, c.query) // t has a record that is no JSON
		if warnings := strings.Join(r.warnings, "\n"); r.String() != c.want || !strings.Contains(warnings, c.warning) {
			t.Errorf("%s\n got %s\nwant %s\nwarnings %s\nwant %s", c.query, r, c.want, warnings, c.warning)
		}
	}
}

func TestStrictQueryFailsWithoutTheRow(t *testing.T) {
	small := topics{"t": slices.Delete(slices.Clone(small["t"]), 2, 3)}
	for query, want := range map[string]string{
		`SELECT 6 / (id - 1) FROM t`:              "division by zero",
		`SELECT name::int FROM t`:                 "failed cast",
		`SELECT big + big FROM t`:                 "overflow",
		`SELECT 1 FROM t WHERE length(id) > 1000`: "wrong kind",
	} {
		r, err := (setup{strict: true}).run(t, small, query)
		if err == nil || !strings.Contains(err.Error(), want) || len(r.changes) > 0 {
			t.Errorf("%s: got %v and rows %v, want %s", query, err, r, want)
		}
	}
	setup{strict: true}.must(t, small, `SELECT CASE WHEN id <> 1 THEN 6 / (id - 1) END, n > 1 FROM t`)
}

func TestErrorsMarkTheOffendingWord(t *testing.T) {
	doubling := "WITH q0 AS (SELECT 1 AS x)"
	fields := "f"
	for i := range 2000 {
		fields += fmt.Sprint(", f", i)
	}
	for i := range 40 {
		doubling += fmt.Sprintf(", q%d AS (SELECT x FROM q%d UNION ALL SELECT x FROM q%d)", i+1, i, i)
	}
	for _, c := range []struct{ query, word, message string }{
		{`SELECT lenght(name) FROM t`, "lenght", `unknown function "lenght"; did you mean length?`},
		{`SELECT 1 FROM emtpy`, "emtpy", `unknown topic "emtpy"`},
		{`SELECT 1 FROM "mixed"`, `"mixed"`, "did you mean Mixed?"},
		{`WITH unused AS (SELECT nope()) SELECT 1`, "nope", "unknown function"},
		{`SELECT id FROM t a JOIN t b ON a.id = b.id`, "id", "qualify it with its table, as in a.id or b.id"},
		{`SELECT 1 FROM t a JOIN mixed m ON a.id = mixed.v`, "mixed", "use its alias, m"},
		{`SELECT count(*) AS c FROM t HAVING c > 1`, "c", "HAVING cannot use the aliases"},
		{`SELECT 1 FROM t WHERE unnest(tags) = 1`, "unnest(tags)", "move it to FROM"},
		{`SELECT 1 FROM t, t`, "t", "used twice"},
		{`SELECT b FROM (SELECT 1 AS a) q`, "b", "the columns are a"},
		{`SELECT _offset FROM (SELECT * FROM t) q`, "_offset", "selects it by name"},
		{`SELECT name, count(*) FROM t`, "name", "must appear in GROUP BY"},
		{`SELECT "Name" FROM t GROUP BY "name"`, `"Name"`, "must appear in GROUP BY"},
		{`SELECT * FROM t GROUP BY id`, "*", "must appear in GROUP BY"},
		{`SELECT 1 FROM t WHERE count(*) > 1`, "count(*)", "use HAVING"},
		{`SELECT sum(max(id)) FROM t`, "max(id)", "not allowed in an aggregate"},
		{`SELECT DISTINCT id FROM t ORDER BY n`, "n", "SELECT DISTINCT"},
		{`SELECT id FROM t ORDER BY 2`, "2", "not in the select list"},
		{`SELECT * FROM t ORDER BY 1`, "1", "name the column"},
		{`SELECT id FROM t LIMIT -1`, "-1", "invalid LIMIT"},
		{`SELECT round()`, "round", "takes 1 or 2 arguments, not 0"},
		{`SELECT name ~ '(' FROM t`, "name ~ '('", "invalid pattern"},
		{`SELECT date_trunc('fortnight', _timestamp) FROM t`, "date_trunc('fortnight', _timestamp)", "unknown unit"},
		{`SELECT to_timestamp('1', 'iddd')`, "", "unsupported pattern iddd"},
		{`SELECT INTERVAL '1 moon'`, "'1 moon'", "expected amounts with units"},
		{`SELECT id::money FROM t`, "money", "unknown type"},
		{`SELECT 1 UNION ALL SELECT 1, 2`, "SELECT 1, 2", "same number of columns"},
		{`SELECT 1 FROM TUMBLE(t, _timestamp, INTERVAL '0 s')`, "INTERVAL '0 s'", "positive interval"},
		{
			`SELECT 1 FROM HOP(t, _timestamp, INTERVAL '1 ms', INTERVAL '1 day')`,
			"INTERVAL '1 ms'",
			"the limit is 10000",
		},
		{`SELECT 1 FROM HOP(t, _timestamp, INTERVAL '1 s')`, "HOP", "HOP(table, time, slide, size)"},
		{"SELECT 1 FROM t WHERE 1 IN (" + fields + ")", "t", "too many columns"},
		{doubling + " SELECT * FROM q40", "", "query too large"},
		{
			"SELECT " + strings.Repeat("(", 40) + "id" + strings.Repeat(" BETWEEN true AND true)", 40) + " FROM t",
			"",
			"too large",
		},

		{`live SELECT id FROM t ORDER BY id`, "id", "ORDER BY needs a LIMIT"},
		{`live SELECT 1 FROM t a JOIN t b ON a.id = b.id`, "JOIN", "needs a time bound"},
		{`live SELECT 1 FROM TUMBLE((SELECT max(id) AS m FROM t), m, INTERVAL '1 s')`, "m", "no watermark"},
	} {
		query, live := strings.CutPrefix(c.query, "live ")
		_, err := setup{follow: live}.run(t, small, query)
		e, ok := err.(*syntax.Error)
		if !ok || !strings.Contains(e.Message, c.message) || c.word != "" && query[e.Start:e.End] != c.word {
			t.Errorf("%.200s\ngot %v\nwant %q at %q", query, err, c.message, c.word)
		}
	}
}

func TestExplain(t *testing.T) {
	const query = `SELECT * FROM (SELECT a.name, rank() OVER (ORDER BY count(DISTINCT b.n)) AS r FROM t a, (SELECT *, _offset AS o FROM t) b
		WHERE a.id = b.id AND b.o BETWEEN 1 AND 2 AND a._timestamp > TIMESTAMP '1970-01-01 00:00:03' GROUP BY 1) q WHERE r < 4`
	const want = `Top 3 by count(DISTINCT b.n); state: 3 rows
  Aggregate count(DISTINCT b.n) by a.name; state: one row for each group, and each distinct value
    Join on a.id = b.id; state: the rows of the input that ends first
      Filter a._timestamp > TIMESTAMP '1970-01-01 00:00:03'
        Scan t: 1 of 1 partition, from 1970-01-01T00:00:03.000Z, up to 1 record; columns: _timestamp, id, name
      Filter b.o BETWEEN 1 AND 2
        Scan t: 1 of 1 partition, from offset 1, to offset 2, up to 2 records; columns: _offset, id, n`
	if got := strings.Join(setup{lenient: true}.must(t, small, query).plan, "\n"); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

// timed returns a record for each word of the form milliseconds or partition:milliseconds.
func timed(words string) (records []*kgo.Record) {
	for _, word := range strings.Fields(words) {
		r := &kgo.Record{Offset: int64(len(records))}
		var ms int64
		if _, err := fmt.Sscanf(word, "%d:%d", &r.Partition, &ms); err != nil {
			ms = int64(r.Partition)
			r.Partition = 0
		}
		r.Timestamp = time.UnixMilli(ms)
		r.Value = fmt.Appendf(nil, `{"ms": %d}`, ms)
		records = append(records, r)
	}
	return records
}

// The partitions never become idle here, so only records close windows.
func TestLiveResultsWaitForTheWatermark(t *testing.T) {
	const (
		tumble   = `SELECT min(ms), count(*) FROM TUMBLE(t, ms, INTERVAL '10 ms') GROUP BY window_end`
		sessions = `SELECT min(ms), count(*) FROM SESSION(t, ms, INTERVAL '10 ms') GROUP BY window_start, window_end`
		windows  = `(SELECT window_end AS e, count(*) AS n FROM TUMBLE(t, ms, INTERVAL '10 ms') GROUP BY 1)`
	)
	for _, c := range []struct {
		query, times, want string
		history, grace     int
		late               bool
	}{
		{query: tumble, times: "1 9", want: ""},
		{query: tumble, times: "1 9 10", want: "1 2"},
		{query: tumble, times: "1 10 9 20", want: "1 1; 10 1", late: true},
		{query: tumble, times: "1 10 9 20", history: 3, want: "1 2; 10 1"},
		{query: tumble, times: "1 14 9 15 8", grace: 5, want: "1 2", late: true},
		{query: tumble, times: "0:1 0:50 1:2 1:9", want: ""},
		{query: tumble, times: "0:1 0:50 1:2 1:10", want: "1 2"},
		{query: tumble + " LIMIT 1", times: "1 10 20 30", want: "1 1"},
		{query: sessions, times: "0 10 20", want: ""},
		{query: sessions, times: "0 10 21", want: "0 2"},
		{
			query: `SELECT count(*) FROM SESSION(t, ms, INTERVAL '10 ms', ms % 2) WHERE ms < 9 GROUP BY ms % 2, window_start`,
			times: "0 1 2 20",
			want:  "1; 2",
		},
		{query: sessions, times: "0 20 10 41", grace: 10, want: "0 3"},
		{query: sessions, times: "0 9 18 27 1 40 2", want: "0 5", late: true},
		{
			query: `SELECT sum(n) FROM TUMBLE(` + windows + `, e, INTERVAL '20 ms') GROUP BY window_end`,
			times: "1 2 11 21 39",
			want:  "2; 2",
		},
		{
			query: `SELECT a.n, b.n FROM ` + windows + ` a LEFT JOIN ` + windows + ` b ON a.e = b.e AND b.n > 1`,
			times: "1 2 11 20",
			want:  "2 2; 1 null",
		},
		{query: `SELECT count(*) FROM t`, times: "1 2", want: "0; - 0; 1; - 1; 2"},
		{query: `SELECT DISTINCT ms FROM t`, times: "1 2 1", want: "1; 2"},
		{query: `SELECT ms FROM t ORDER BY ms DESC LIMIT 2`, times: "5 3 1 7", want: "5; 3; - 3; 7"},
		{
			query: `SELECT ms, count(*) FROM t GROUP BY ms ORDER BY 2 DESC, 1 LIMIT 1`,
			times: "1 2 1",
			want:  "1 1; - 1 1; 1 2",
		},
	} {
		for _, s := range setups {
			s.follow = true
			s.stayBusy = true
			s.history = c.history
			s.grace = time.Duration(c.grace) * time.Millisecond
			r := s.must(t, topics{"t": timed(c.times)}, c.query)
			late := strings.Contains(fmt.Sprint(r.warnings), "1 row was late")
			if r.String() != c.want || late != c.late {
				t.Errorf("%s over %s, %+v\n got %s %q\nwant %s", c.query, c.times, s, r, r.warnings, c.want)
			}
		}
	}
}

func TestPartitionThatHoldsTheWatermarkIsNamed(t *testing.T) {
	for times, want := range map[string]string{
		"0:50 1:2 2:60": "[the watermark has not advanced for 15s, because it waits for t-1; see --idle]",
		"0:5 1:5":       "[]",
	} {
		r := setup{follow: true, stayBusy: true}.must(t, topics{"t": timed(times)},
			`SELECT ms FROM TUMBLE(t, ms, INTERVAL '1 s')`)
		if got := fmt.Sprint(r.warnings); got != want {
			t.Errorf("%s: got %s", times, got)
		}
	}
}

// Expired state is deleted: a long stream with few open windows never needs a file.
func TestLiveStateExpires(t *testing.T) {
	var times strings.Builder
	for i := range 3000 {
		fmt.Fprint(&times, i+i/5*10, " ")
	}
	data := topics{"t": timed(times.String())}
	for _, query := range []string{
		`SELECT count(DISTINCT ms) FROM HOP(t, ms, INTERVAL '5 ms', INTERVAL '10 ms') GROUP BY window_end`,
		`SELECT ms FROM SESSION(t, ms, INTERVAL '3 ms')`,
		`SELECT rank() OVER (PARTITION BY window_end ORDER BY ms) FROM TUMBLE(t, ms, INTERVAL '10 ms')`,
		`SELECT ms FROM t ORDER BY ms DESC LIMIT 3`,
	} {
		r := (setup{follow: true, stayBusy: true, memory: 20000}).must(t, data, query)
		if r.files > 0 || len(r.changes) < 500 {
			t.Errorf("%s: %d files, %d rows", query, r.files, len(r.changes))
		}
	}
}

// Partial aggregates that were spilled leave the disk when their windows close.
func TestSpilledWindowsExpire(t *testing.T) {
	var times strings.Builder
	for i := range 6000 {
		fmt.Fprint(&times, i, " ")
	}
	const query = `SELECT window_end, ms % 50, count(*) FROM TUMBLE(t, ms, INTERVAL '100 ms') GROUP BY 1, 2`
	data := topics{"t": timed(times.String())}
	r := setup{follow: true, grace: 150 * time.Millisecond, memory: 5000}.must(t, data, query)
	if want := (setup{}).must(t, data, query); r.String() != want.String() || r.onDisk == 0 || r.onDisk > 40_000 {
		t.Errorf("%d rows, want %d; up to %d bytes on disk", len(r.changes), len(want.changes), r.onDisk)
	}
}

// FuzzQuery checks that no text makes planning or running panic.
func FuzzQuery(f *testing.F) {
	g, data := newGenerator(1)
	data["t"] = data["t"][:6]
	data["u"] = data["u"][:3]
	for i, s := range shapes {
		text, _ := g.query(s)
		f.Add(text, i%2 == 0)
	}
	f.Fuzz(func(t *testing.T, text string, follow bool) {
		if _, err := (setup{follow: follow, memory: 500}).run(t, data, text); err != nil {
			_ = err.Error()
		}
	})
}

func BenchmarkFilterAndAggregate(b *testing.B) {
	values := make([]string, 100000)
	for i := range values {
		values[i] = fmt.Sprintf(
			`{"id":%d,"customer":"customer-%d","total":%d.%02d,"status":"shipped","addr":{"city":"city-%d","zip":"10115"},"paid":true}`,
			i, i%5000, i%200, i%100, i%50)
	}
	data := topics{"orders": jsonTopic(values...)}
	b.SetBytes(int64(len(values) * len(values[len(values)/2])))
	b.ReportAllocs()
	for b.Loop() {
		r := (setup{batch: 1024}).must(b, data,
			`SELECT addr.city, count(*), sum(total) FROM orders WHERE total > 100 GROUP BY 1`)
		if len(r.changes) != 50 {
			b.Fatalf("got %d rows", len(r.changes))
		}
	}
	b.ReportMetric(float64(b.N*len(values))/b.Elapsed().Seconds(), "records/s")
}

// Queries with swapped words reach more of the planner than random bytes do.
func TestGarbledQueriesFailCleanly(t *testing.T) {
	g, data := newGenerator(seed.One())
	data["t"] = data["t"][:6]
	data["u"] = data["u"][:3]
	words := regexp.MustCompile(`'[^']*'|\w+|[^\s\w()]+`)
	pool := strings.Fields(`* NULL 0 -1 9223372036854775807 '' window_end _value _headers count(*) rank()`)
	ran := 0
	for i := range 100 * len(shapes) {
		text, _ := g.query(shapes[i%len(shapes)])
		all := words.FindAllStringIndex(text, -1)
		at := all[g.IntN(len(all))]
		other := all[g.IntN(len(all))]
		text = text[:at[0]] + g.pick(text[other[0]:other[1]], g.pick(pool...)) + text[at[1]:]
		_, err := setup{follow: i%3 == 0, memory: 500}.run(t, data, text)
		if _, located := err.(*syntax.Error); err == nil {
			ran++
		} else if !located || err.Error() == "" {
			t.Errorf("%s\n%v", text, err)
		}
	}
	if ran < 5*len(shapes) {
		t.Errorf("only %d queries ran", ran)
	}
}
