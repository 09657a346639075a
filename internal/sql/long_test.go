package sql_test

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/sql/syntax"
)

// longStatement has a list in place of its %s. Each # in an entry becomes the entry's number.
type longStatement struct{ name, format, entry, separator string }

var longStatements = []longStatement{
	{"insert", "INSERT INTO t (n, m, s, d) VALUES %s", "(#, -#.5, 'a b #', '2026-01-02'::date)", ","},
	{"from", "SELECT count(*) FROM (VALUES %s) v (n, s) WHERE n > 1", "(#, 'x')", ","},
	{"with", "WITH v (n) AS (VALUES %s) SELECT count(*) FROM v JOIN t USING (n)", "(#)", ","},
	{"in", "SELECT n FROM t WHERE n IN (%s)", "-#", ","},
	{"in texts", "SELECT n FROM t WHERE n IN (%s)", "'-#'", ","},
	{"not in", "SELECT n FROM t WHERE n NOT IN (NULL, m, %s)", "-#", ","},
	{"in rows", "SELECT n FROM t WHERE (n, m) IN (%s)", "('-#', #)", ","},
	{"array", "SELECT n FROM t WHERE n = ANY (ARRAY[%s])", "-#", ","},
	{"cast array", "SELECT n FROM t WHERE n <> ALL (ARRAY[%s]::bigint[])", "-#", ","},
	{"or", "SELECT n FROM t WHERE %s", "n = '-#'", " OR "},
	{"or in a join", "SELECT a.n FROM t a, t b WHERE a.n = b.n AND (%s)", "a.n = -# AND b.m = #", " OR "},
}

func (s longStatement) text(entries int) string {
	list := make([]string, entries)
	for i := range list {
		list[i] = strings.ReplaceAll(s.entry, "#", strconv.Itoa(i+1))
	}
	return fmt.Sprintf(s.format, strings.Join(list, s.separator))
}

func numberedRows(rows int) topics {
	records := make([]string, rows)
	for i := range records {
		records[i] = fmt.Sprintf(`{"n":%d,"m":1}`, i)
	}
	return topics{"t": jsonTopic(records...)}
}

func allocatedBy(t *testing.T, data topics, text string) int64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, err := setup{discard: true}.run(t, data, text)
	runtime.ReadMemStats(&after)
	must(t, err)
	return int64(after.TotalAlloc - before.TotalAlloc)
}

func TestLongListsAllocateInProportionToTheirWeight(t *testing.T) {
	const factor = 12 // this counts garbage too
	for _, s := range longStatements {
		text := s.text(10_000)
		if got := allocatedBy(t, numberedRows(100), text) / syntax.Weight(text); got > factor {
			t.Errorf("%s: allocated %d times its weight", s.name, got)
		}
	}
}

// Each comparison of such a number with a time is counted in a warning, which therefore shows the steps.
func TestLongListsTakeOneComparisonForARow(t *testing.T) {
	for _, s := range []longStatement{
		{"in", "SELECT n FROM t WHERE n + 500000000 IN (%s)", "to_timestamp(#)", ","},
		{"rows", "SELECT n FROM t WHERE (m, n + 500000000) NOT IN (%s)", "(1, to_timestamp(#))", ","},
		{"or", "SELECT n FROM t WHERE %s", "n + 500000000 = to_timestamp(#)", " OR "},
	} {
		got := setup{lenient: true}.must(t, numberedRows(7), s.text(100)).warnings
		if len(got) != 1 || !strings.Contains(got[0], " 7 times") {
			t.Errorf("%s: got %d warnings: %.300s", s.name, len(got), strings.Join(got, "\n"))
		}
	}
}

// Repeating the entries of a list changes no result, but makes the list long enough to be hashed.
func TestLongListsEqualShortLists(t *testing.T) {
	fields := []string{"1", "2", "1.0", "0.1", "9007199254740993", `"1"`, `"x"`, "null", "true", "[1]"}
	constants := []string{"1", "2", "1.00", "0.1", "0.1::float8", "9007199254740992", "'1'", "'x'", "NULL", "true"}
	var records []string
	for _, a := range fields {
		for _, b := range fields {
			records = append(records, fmt.Sprintf(`{"a":%s,"b":%s}`, a, b))
		}
	}
	data := topics{"t": jsonTopic(records...)}
	r := rand.New(rand.NewPCG(1, 1))
	for _, s := range slices.Repeat([]longStatement{
		{"in", "a IN (%s)", "#", ","},
		{"not in", "a NOT IN (b, %s)", "#", ","},
		{"rows", "(a, b) IN (%s)", "(#, #)", ","},
		{"or", "b = 2 OR %s OR a > 1", "a = #", " OR "},
		{"any", "a = ANY (ARRAY[%s])", "#", ","},
		{"all", "a <> ALL (ARRAY[%s])", "#", ","},
	}, 40) {
		list := s.entry + strings.Repeat(s.separator+s.entry, r.IntN(3))
		for strings.Contains(list, "#") {
			list = strings.Replace(list, "#", constants[r.IntN(len(constants))], 1)
		}
		resultOf := func(list string) string {
			return setup{lenient: true}.must(t, data, "SELECT "+fmt.Sprintf(s.format, list)+" FROM t").String()
		}
		want := resultOf(list)
		if got := resultOf(list + strings.Repeat(s.separator+list, 20)); got != want {
			t.Fatalf("%s of %s:\ngot  %s\nwant %s", s.name, list, got, want)
		}
	}
}

func TestValuesThatAreNotConstant(t *testing.T) {
	for text, want := range map[string]string{
		"SELECT (SELECT max(x) FROM (VALUES (n), (1), (-n)) v (x)) FROM t ORDER BY n": "1; 1; 2",
		"SELECT a FROM (VALUES (1, 1 / 0), (2, 2)) v (a, b)":                          "1; 2",
		"SELECT array_agg(a) FROM (VALUES (2), (3), (1)) v (a)":                       "[2,3,1]",
	} {
		if got := (setup{}).must(t, numberedRows(3), text).String(); got != want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
	if _, err := (setup{}).run(t, nil, "VALUES (1), (1 / 0)"); err == nil {
		t.Error("a division by zero is no error")
	}
}

// BenchmarkLongLists parses, plans and runs each statement over as many rows as its list has entries.
func BenchmarkLongLists(b *testing.B) {
	for _, s := range longStatements {
		for _, entries := range []int{5000, 50_000} {
			b.Run(fmt.Sprintf("%s/%d", s.name, entries), func(b *testing.B) {
				data := numberedRows(entries)
				text := s.text(entries)
				b.ReportAllocs()
				for b.Loop() {
					setup{discard: true}.must(b, data, text)
				}
			})
		}
	}
}
