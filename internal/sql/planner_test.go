package sql_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/engine/driver"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/test/seed"
)

// steps returns a table whose columns all have different orders.
func steps(t *testing.T) (topics, []sql.Table) {
	t.Helper()
	table := declare(t, "steps", "CREATE TABLE steps (n int PRIMARY KEY, page text, day date)")
	return topics{"steps": jsonTopic(
		`{"n":1,"page":"home a","day":"2024-03-31"}`,
		`{"n":2,"page":"search","day":"2024-02-29"}`,
		`{"n":3,"page":"home b","day":"2024-02-28"}`,
		`{"n":4,"page":"cart","day":"2024-04-30"}`,
	)}, []sql.Table{table}
}

func TestQueriesAndViewsGivePostgresAnswers(t *testing.T) {
	data, tables := steps(t)
	for text, want := range map[string]string{
		`SELECT string_agg(page, '>') AS path FROM (SELECT * FROM steps ORDER BY n) s`:                                `"home a>search>home b>cart"`,
		`SELECT array_agg(n) AS a FROM (SELECT n FROM steps ORDER BY day DESC LIMIT 3) s`:                             `[4,1,2]`,
		`SELECT (array_agg(page))[array_position(array_agg(n), 4)] AS page FROM steps`:                                `"cart"`,
		`SELECT array_agg(x) AS a FROM steps, unnest(ARRAY[3, 1, 2]) x WHERE n = 1`:                                   `[3,1,2]`,
		`SELECT DISTINCT ON (n % 2) n FROM (SELECT n FROM steps ORDER BY n DESC) s`:                                   `4; 3`,
		`SELECT left(page, 4) AS page, count(*) FROM steps WHERE n % 2 = 1 GROUP BY page`:                             `"home" 1; "home" 1`,
		`SELECT left(page, 4) AS start, count(*) FROM steps WHERE n % 2 = 1 GROUP BY start`:                           `"home" 2`,
		`SELECT a.page, count(*) FROM steps a JOIN steps b ON b.n > a.n + 1 GROUP BY a.n`:                             `"home a" 2; "search" 1`,
		`SELECT n FROM steps a WHERE EXISTS (SELECT 1 FROM steps b WHERE b.n % 2 = a.n % 2 AND b.day > a.day)`:        `2; 3`,
		`SELECT n FROM steps a WHERE NOT EXISTS (SELECT 1 FROM steps b WHERE b.n / 2 = a.n / 2 AND a.page <> b.page)`: `1; 4`,
		`SELECT n, count(*) OVER (ORDER BY day RANGE INTERVAL '1 month' PRECEDING) FROM steps`:                        `3 1; 2 2; 1 2; 4 2`,
		`SELECT j.x FROM (steps a JOIN steps b USING (n)) j (x) WHERE x < 2`:                                          `1`,
		`SELECT n FROM steps WHERE n < 3 ORDER BY page`:                                                               `1; 2`,
	} {
		query := setup{tables: tables, strict: true}.must(t, data, text)
		if query.String() != want {
			t.Errorf("%s\n got %s\nwant %s", text, query, want)
		}
		got, _ := rowsOfView(t, data, tables, text, rand.New(rand.NewPCG(1, 1)))
		if want := query.rows(t, false); !slices.Equal(got, want) {
			t.Errorf("as a view: %s\n%s", text, difference(got, want))
		}
	}
}

func TestGroupingErrors(t *testing.T) {
	data, tables := steps(t)
	for text, want := range map[string]string{
		`SELECT b.page FROM steps a, steps b GROUP BY a.n`:                            "must appear in GROUP BY",
		`SELECT page FROM steps GROUP BY ROLLUP (n)`:                                  "must appear in GROUP BY",
		`SELECT grouping(page) FROM steps GROUP BY ROLLUP (n)`:                        "argument of GROUPING",
		`SELECT n FROM steps WHERE grouping(n) = 0 GROUP BY n`:                        "not allowed in WHERE",
		`SELECT 1 FROM steps GROUP BY CUBE (n` + strings.Repeat(",n", 12) + `)`:       "too many grouping sets",
		`SELECT (SELECT max((SELECT b.n FROM steps b WHERE b.n = a.n))) FROM steps a`: "aggregate of the outer query",
	} {
		if _, err := (setup{tables: tables}).run(t, data, text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s\ngot %v\nwant %s", text, err, want)
		}
	}
}

func TestJoinsAvoidCrossProducts(t *testing.T) {
	tables := keyedTables(t, "a", "b", "c")
	data := topics{"a": nil, "b": nil, "c": nil}
	for from, want := range map[string]int{
		`a, b WHERE a.id = b.id AND a.v = 0 OR b.id = a.id AND b.v = 1`:                        0,
		`a LEFT JOIN b ON a.id = b.id AND a.v = 0 OR (a.id = b.id OR a.id = b.id AND a.k > 1)`: 0,
		`a, b WHERE a.id = b.id AND a.v = 0 OR b.v = 1`:                                        1,
		`a, b, c WHERE a.k = c.id AND b.k = c.id`:                                              0,
		`a, b, c, a d WHERE a.k = d.id AND b.k = c.id AND c.k = d.k`:                           0,
		`a, b, c, a d WHERE a.k = c.id AND b.k = d.id`:                                         1,
		`a, b JOIN c ON b.v < c.v WHERE a.k = b.id AND a.v = c.id`:                             0,
		`a WHERE EXISTS (SELECT 1 FROM b WHERE b.k = a.k AND b.v <> a.v)`:                      0,
	} {
		text := "SELECT count(*) FROM " + from
		v, err := planView(t, data, tables, "CREATE MATERIALIZED VIEW v AS "+text)
		must(t, err)
		for _, plan := range []string{v.explain, strings.Join(setup{tables: tables}.must(t, data, text).plan, "\n")} {
			if got := strings.Count(plan, "every pair"); got != want {
				t.Errorf("%s has %d cross products, want %d:\n%s", text, got, want, plan)
			}
		}
	}
}

func TestLimitStopsAScan(t *testing.T) {
	data := topics{"t": jsonTopic(slices.Repeat([]string{`{"n":1}`}, 1000)...)}
	data["t"][900].Value = []byte("broken")
	if r := (setup{batch: 10}).must(t, data, "SELECT n FROM t LIMIT 2"); r.String() != "1; 1" || r.warnings != nil {
		t.Errorf("got %s %q", r, r.warnings)
	}
}

func TestLimitReadsTheTailOfATable(t *testing.T) {
	const rows = 10_000
	var records []*kgo.Record
	for i := range rows {
		records = append(records, keyedRow(i, `"k":1,"v":1`, i))
	}
	records = append(records, keyedRow(8002, "", rows), keyedRow(8003, `"k":2,"v":1`, rows))
	for i, r := range records {
		r.Partition = 0
		r.Offset = int64(i)
	}
	expect := func(text, want string) {
		t.Helper()
		if got := (setup{tables: keyedTables(t, "a")}).must(t, topics{"a": records}, text).String(); got != want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
	expect("SELECT id, k FROM a LIMIT 2", "8003 2; 8004 1")
	expect("SELECT id FROM a WHERE id % 5000 = 4000 LIMIT 2", "4000; 9000")
	expect("SELECT id FROM a LIMIT 2 OFFSET 0", "0; 1")
	expect("SELECT count(*) FROM (SELECT id FROM a LIMIT 2) a WHERE id < 2", "2")

	records[8003].Value = []byte(`{"id":8003,"k":1,"v":7}`)
	records[rows+1].Value = []byte(`{"id":8003,"k":2,"v":"__debezium_unavailable_value"}`)
	records[0], records[8003] = records[8003], records[0]
	records[0].Offset, records[8003].Offset = records[8003].Offset, records[0].Offset
	expect("SELECT v FROM a WHERE v <> 1 OR id = 8003 OR v IS NULL LIMIT 1", "7")

	records[1].Partition = 1
	expect("SELECT id FROM a LIMIT 2", "0; 1")
}

// The result of a list is built once for each batch or commit, and not for each row.
func TestListOfALargeGroup(t *testing.T) {
	const (
		text = "SELECT k, cardinality(array_agg(v)) AS n FROM a GROUP BY k"
		rows = 600
	)
	tables := keyedTables(t, "a")
	var records []*kgo.Record
	for i := range 2 * rows { // the second half moves most rows to another group
		if i < 2*rows-3 {
			records = append(records, keyedRow(i%rows, fmt.Sprintf(`"k":%d,"v":%d`, i/rows, i), i))
			records[i].Offset = int64(i)
		}
	}
	data := topics{"a": records}
	want := []string{"0 | 3", fmt.Sprint("1 | ", rows-3)}

	live := setup{tables: tables, follow: true, batch: 100}.must(t, data, text)
	if got := live.rows(t, false); !slices.Equal(got, want) || len(live.changes) > rows {
		t.Errorf("live: %q after %d changes", got, len(live.changes))
	}

	v, err := planView(t, data, tables, "CREATE MATERIALIZED VIEW v AS "+text)
	must(t, err)
	d := v.start(t, driver.Config{CacheBytes: 1})
	for part := range slices.Chunk(records, rows/2) {
		for _, r := range part {
			write(t, d, "a", r)
		}
		must(t, d.Commit())
		must(t, d.Restart())
	}
	got := setup{tables: []sql.Table{v.table}}.must(t, topics{"v": read(d, "v")}, "SELECT * FROM v").rows(t, false)
	if !slices.Equal(got, want) {
		t.Errorf("as a view: %q", got)
	}
}

// A record with a header takes the general way through the decoder of a table.
func TestShortcutForFlatRecordsChangesNothing(t *testing.T) {
	columns := []string{
		"id int PRIMARY KEY", "a smallint", "b bigint", "c numeric(5,2)", "d numeric(30,4)", "e date", "f text",
		"g char(3)", "h double precision", "i boolean", "j timestamp", "k jsonb",
	}
	numbers := []string{
		"0", "-0", "-0.0", "7", "1.5", "1.005", "999.99", "999.995", "1000", "32768", "-32768", "01", "1.", "-", "1e2",
		"2147483648", "123456789012345.5", "9223372036854775808", `"7"`, "7 ",
	}
	dates := []string{
		`"2024-02-29"`, `"2023-02-29"`, `"0000-01-01"`, `"1969-12-31"`, `"2024-13-01"`, `"2024-1-011"`, "7",
	}
	texts := []string{
		`""`, `"ab"`, `"abcdé"`, `"ééééé"`, `"abc\ndefgh"`, "\"abc\ndefgh\"", `"a\"b"`,
		"\"\xff\"", "\"\t\"", `"__debezium_unavailable_value"`, `"a`,
	}
	others := []string{"null", "true", "nul", "[1,2]", `{"a":1}`, "", "1}"}
	suitable := [][]string{
		{"1", "2"}, numbers, numbers, numbers, numbers, dates, texts, texts, numbers, {"true"}, dates, texts,
	}
	all := slices.Concat(numbers, dates, texts, others)
	tables := []sql.Table{declare(t, "t", "CREATE TABLE t ("+strings.Join(columns, ", ")+")")}
	for _, s := range seed.Each(1) {
		r := rand.New(rand.NewPCG(s, 0))
		for range 1500 {
			var members []string
			for i, column := range columns {
				values := suitable[i]
				if r.IntN(12) == 0 {
					values = all
				}
				name, _, _ := strings.Cut(column, " ")
				member := fmt.Sprintf("%q:%s%s", name, " "[:r.IntN(2)], values[r.IntN(len(values))])
				if i == 0 || r.IntN(5) == 0 {
					members = append(members, member)
				}
			}
			record := "{" + strings.Join(members, ", "[:1+r.IntN(2)]) + "}"
			text := []string{"SELECT * FROM t", "SELECT id, _value FROM t"}[r.IntN(2)]
			outcome := func(headers []kgo.RecordHeader) string {
				data := topics{"t": jsonTopic(record)}
				data["t"][0].Headers = headers
				result, err := setup{tables: tables}.run(t, data, text)
				return fmt.Sprintf("%#v %q %v", result.changes, result.warnings, err)
			}
			if got, want := outcome(nil), outcome([]kgo.RecordHeader{{Key: "h"}}); got != want {
				t.Fatalf("seed %d: %s of %s\n got %s\nwant %s", s, text, record, got, want)
			}
		}
	}
}

func TestRowsThatFailAConditionStillReplaceOlderOnes(t *testing.T) {
	tables := keyedTables(t, "a")
	data := topics{"a": {
		keyedRow(1, `"k":1,"v":5`, 0), keyedRow(1, `"k":1,"v":0`, 1), // the problem is in a replaced version
		keyedRow(1, `"k":2,"v":1`, 2),
		keyedRow(2, `"k":2,"v":5`, 9), keyedRow(2, `"k":1,"v":5`, 3), // the older version is in another partition
		keyedRow(3, `"k":1,"v":1`, 0),
	}}
	data["a"][4].Partition = 0
	for i, r := range data["a"] {
		r.Offset = int64(i)
	}
	const text = "SELECT id FROM a WHERE k = 1 AND 5 / v > 0"
	strict := setup{tables: tables, strict: true}
	if got := strict.must(t, data, text).String(); got != "3" {
		t.Errorf("got %s", got)
	}
	data["a"] = data["a"][:2]
	if _, err := strict.run(t, data, text); err == nil {
		t.Error("a division by zero in a current row is no error")
	}
}

func TestKeysOfAJoinThinOutALargeTable(t *testing.T) {
	const rows = 12_000
	data := topics{"b": {keyedRow(3, `"k":0`, 0), keyedRow(4, `"k":0`, 0)}}
	for i := range rows + 1 { // the last record moves a row that had no partner
		record := keyedRow(i%rows, fmt.Sprintf(`"k":%d,"v":%d`, i%(rows-3), i), i)
		record.Offset = int64(i)
		data["a"] = append(data["a"], record)
	}
	for from, want := range map[string]string{
		`a JOIN b ON a.k = b.id`:                             "3",
		`b LEFT JOIN a ON a.k = b.id`:                        "3",
		`a LEFT JOIN b ON a.k = b.id`:                        "12000",
		`b c FULL JOIN a ON a.v = c.id JOIN b ON a.k = b.id`: "3",
		`(SELECT * FROM a LIMIT 2) a JOIN b ON a.k = b.id`:   "1",
		`(SELECT * FROM a OFFSET 4) a JOIN b ON a.k = b.id`:  "1",
	} {
		for _, memory := range []int64{0, 100_000} {
			s := setup{tables: keyedTables(t, "a", "b"), memory: memory}
			if got := s.must(t, data, "SELECT count(*) FROM "+from).String(); got != want {
				t.Errorf("%s: got %s, want %s", from, got, want)
			}
		}
	}
}

func TestKeysOfAJoinRemoveOnlyWholeGroups(t *testing.T) {
	const rows = 12_000
	data := topics{"b": {keyedRow(3, `"k":0`, 0)}}
	for i := range rows + 1 { // the last record repeats a row of a group without a partner
		record := keyedRow(i%rows, fmt.Sprintf(`"k":%d,"v":1`, i%rows/2), i)
		record.Offset = int64(i)
		data["a"] = append(data["a"], record)
	}
	// Each group has two rows, so only a part of one can divide by zero.
	const groups = `(SELECT k, count(*) AS n, 6 / (count(*) - 1) AS q FROM a GROUP BY k) g`
	for text, want := range map[string]string{
		`SELECT sum(q) FROM b JOIN ` + groups + ` ON g.k = b.id`:       "6",
		`SELECT sum(q) FROM b JOIN ` + groups + ` ON g.n = b.id - 1`:   "36000",
		`SELECT sum(q) FROM b RIGHT JOIN ` + groups + ` ON g.k = b.id`: "36000",
	} {
		s := setup{tables: keyedTables(t, "a", "b"), strict: true}
		if got := s.must(t, data, text).String(); got != want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}

// A version that fails the query's conditions still counts for the versions around it.
func TestConditionsDoNotChangeTheVersionsOfARow(t *testing.T) {
	const other = 0 // keyedRow puts the key 1 into partition 1
	for name, c := range map[string]struct {
		records []*kgo.Record
		moved   int // the index of a record in the other partition, if not 0
		want    string
	}{
		"a later version inherits its value": {
			records: []*kgo.Record{
				keyedRow(1, `"k":1,"v":7`, 0),
				keyedRow(1, `"k":2,"v":"__debezium_unavailable_value"`, 1),
			},
			want: "7",
		},
		"it is no tombstone of the deletion before it": {
			records: []*kgo.Record{
				keyedRow(1, `"__deleted":true`, 0),
				keyedRow(1, `"k":2,"v":7`, 1),
				keyedRow(1, `"k":1,"v":8`, 2),
			},
			moved: 1,
		},
	} {
		for i, r := range c.records {
			r.Offset = int64(i)
		}
		if c.moved > 0 {
			c.records[c.moved].Partition = other
		}
		got := setup{tables: keyedTables(t, "a")}.must(t, topics{"a": c.records}, "SELECT v FROM a WHERE k = 2")
		if got.String() != c.want || got.warnings != nil {
			t.Errorf("%s: got %s %q, want %s", name, got, got.warnings, c.want)
		}
	}
}
