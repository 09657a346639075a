package sql_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

func randomDocument(r *rand.Rand, depth int) string {
	scalars := []string{
		"1", "1.50", "0.00001", "0.0", "1e2", "-0", "12345678901234567890.123", "null", `"x"`, `"\u00e9"`,
		`[{"a":1}]`, "{}",
	}
	if depth == 0 || r.IntN(5) == 0 {
		return scalars[r.IntN(len(scalars))]
	}
	var members []string
	for range r.IntN(5) {
		members = append(members, fmt.Sprintf(`"%c": %s`, "aAb0"[r.IntN(4)], randomDocument(r, depth-1)))
	}
	return "{" + strings.Join(members, ",") + "}"
}

// A name that is not constant takes the general path, which reads the object for each call.
func TestConstantPathsGiveWhatComputedPathsGive(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	var records []string
	for range 300 {
		records = append(records, `{"a":"a","b":"b","zero":"0","j":`+randomDocument(r, 4)+"}")
	}
	data := topics{"t": jsonTopic(records...)}
	computed := strings.NewReplacer("'a'", "a::text", "'b'", "b::text", "'0'", "zero::text")
	for _, list := range []string{
		"j->'a', j->>'b', j->'a'->'b'->>'a', j->'a'->'b', j->'0'->'a'",
		"j #> ARRAY['a', 'b'], j #>> ARRAY['a', '0', 'a'], (j #> ARRAY['b'])->>'a'",
		"(j::jsonb)['a']['b'], jsonb_extract_path_text(j::jsonb, 'b', 'a'), j::jsonb->'b'",
		"j::json->'a'->'b', j::json->'a'->>'b', json_extract_path(j::json, 'b', 'a')",
	} {
		query := "SELECT " + list + " FROM t WHERE jsonb_typeof(j) <> 'string'"
		got := setup{}.must(t, data, query).String()
		if want := (setup{}).must(t, data, computed.Replace(query)).String(); got != want {
			t.Errorf("%s:\ngot  %s\nwant %s", list, got, want)
		}
	}
}

func TestOnlyTheMissingMemberOfAPathIsReported(t *testing.T) {
	data := topics{"t": jsonTopic(`{"j":{}}`, `{"j":{"a":1}}`, `{"j":{"a":{"b":2}}}`, `{"j":{"a":{"b":{}}}}`)}
	r := setup{}.must(t, data, "SELECT j->'a'->'b'->'c', j->'a'->'b' FROM t")
	if len(r.warnings) != 1 || !strings.Contains(r.warnings[0], "no object had the member c") {
		t.Errorf("got the warnings %q", r.warnings)
	}
}

// The arrays are long enough to be indexed, and have equal lengths, so that only their contents tell them apart.
func TestCallsOnTheArrayOfAnOuterRow(t *testing.T) {
	var records, want []string
	for first := 1000; first < 1003; first++ {
		var elements, members []string
		for n := first; n < first+100; n++ {
			elements = append(elements, fmt.Sprint(n))
			members = append(members, fmt.Sprintf(`"%d":%[1]d`, n))
		}
		records = append(records, fmt.Sprintf(`{"a":[%s],"o":{%s}}`,
			strings.Join(elements, ","), strings.Join(members, ",")))
		want = append(want, "100 100 100 100 99 1 99 100")
	}
	got := setup{}.must(t, topics{"t": jsonTopic(records...)}, `SELECT max(cardinality(t.a)),
		count(*) FILTER (WHERE t.a[i] = e), count(*) FILTER (WHERE (t.a->>(i::int - 1))::int = e),
		count(*) FILTER (WHERE (t.o->>(e::text))::int = e), count(*) FILTER (WHERE e + 1 = ANY (t.a)),
		count(*) FILTER (WHERE e + 1 <> ALL (t.a)), count(t.a[i + 1]), count(*) FILTER (WHERE t.a[1] + i - 1 = e)
		FROM t, unnest(t.a) WITH ORDINALITY u (e, i) GROUP BY t._offset`).String()
	if !slices.Equal(strings.Split(got, "; "), want) {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestFailedCallIsReportedForEachRow(t *testing.T) {
	record := `{"s":"` + strings.Repeat("x", 40) + `"}`
	r := setup{lenient: true}.must(t, topics{"t": jsonTopic(record, record, record)}, "SELECT s::int FROM t")
	if len(r.warnings) != 1 || !strings.Contains(r.warnings[0], "3 times") {
		t.Errorf("got the warnings %q", r.warnings)
	}
}
