package sql_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

// WITH makes a subquery a join, so each subquery runs in both ways.
func TestLocalSubqueriesAgreeWithJoins(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	records := []string{`{"id":0,"n":1}`}
	for id := 1; id < 60; id++ {
		var items []string
		for k := range r.IntN(6) {
			n := []string{"0", "1", "2", "3", "null"}[r.IntN(5)]
			items = append(items, fmt.Sprintf(`{"k":%d,"n":%s,"tags":["a","%c"]}`, k, n, 'a'+r.IntN(3)))
		}
		records = append(records, fmt.Sprintf(`{"id":%d,"n":%d,"items":[%s]}`, id, r.IntN(3), strings.Join(items, ",")))
	}
	data := topics{"t": jsonTopic(records...)}
	agree := func(query string) {
		local := setup{}.must(t, data, strings.ReplaceAll(query, "@", ""))
		joined := setup{}.must(t, data, strings.ReplaceAll(query, "@", "WITH unused AS (SELECT 1) "))
		if local.String() != joined.String() {
			t.Errorf("%s:\ngot  %s\nwant %s", query, local, joined)
		}
		if got := fmt.Sprint(local.plan); strings.Count(got, "Scan t") != 1 {
			t.Errorf("%s has the plan %s", query, got)
		}
	}
	for _, join := range []string{
		", LATERAL (@SELECT count(*) AS a, avg(i.n) + t.n AS b FROM unnest(t.items) i) x",
		"JOIN LATERAL (@SELECT i.k, i.tags FROM unnest(t.items) i WHERE i.n > 0) x (a, b) ON x.a > t.n",
		"LEFT JOIN LATERAL (@SELECT i.k AS a, i.n AS b FROM unnest(t.items) i ORDER BY 2, 1 LIMIT 2) x ON x.b > 0",
	} {
		agree("SELECT t.id, x.a, x.b, to_json(x) FROM t " + join + " ORDER BY 1, 2")
	}
	for _, e := range []string{
		"n IN (@SELECT i.n FROM unnest(t.items) i)",
		"n NOT IN (@SELECT i.n FROM unnest(t.items) i)",
		"2 >= ALL (@SELECT i.n FROM unnest(t.items) i)",
		"EXISTS (@SELECT 1 FROM unnest(t.items) i WHERE i.n > t.n)",
		"NOT EXISTS (@SELECT * FROM unnest(t.items) i, unnest(i.tags) g WHERE g = 'c')",
		"(@SELECT count(*) FROM unnest(t.items) i WHERE t.n > 0)",
		"(@SELECT count(*) FROM unnest(t.items) i HAVING t.n > 0)",
		"(@SELECT sum(6 / i.n) FROM unnest(t.items) i WHERE i.n <> 0 HAVING t.n > 0)",
		"(@SELECT sum(i.n) + count(DISTINCT i.n) + t.n FROM unnest(t.items) i)",
		"(@SELECT string_agg(i.k::text, '-' ORDER BY i.n DESC, i.k) FROM unnest(t.items) i)",
		"(@SELECT percentile_cont(0.5) WITHIN GROUP (ORDER BY i.n) FROM unnest(t.items) i)",
		"(@SELECT i.k FROM unnest(t.items) i ORDER BY i.n DESC NULLS LAST, i.k LIMIT 1 OFFSET 1)",
		"(@SELECT t.n FROM unnest(t.items) i LIMIT 1 OFFSET 2)",
		"(@SELECT i.n FROM unnest(t.items) i WHERE i.k = t.n)",
		"(@SELECT max((@SELECT count(*) FROM unnest(i.tags) g WHERE g > 'a' OR t.n = 0)) FROM unnest(t.items) i)",
		"ARRAY(@SELECT i.n FROM unnest(t.items) i ORDER BY i.k DESC)",
		"CASE WHEN n <> 0 THEN (@SELECT sum(i.n / t.n) FROM unnest(t.items) i) END",
	} {
		agree("SELECT id, " + e + " FROM t ORDER BY id")
	}
}

func TestErrorsOfLocalSubqueries(t *testing.T) {
	data := topics{"t": jsonTopic(`{"n":0,"a":[1,0]}`, `{"n":1,"a":[2,3]}`)}
	const divides = "EXISTS (SELECT 1 FROM unnest(t.a) e WHERE 6 / e = 3)"
	for query, want := range map[string]string{
		"SELECT n FROM t WHERE " + divides:                                       "division by zero",
		"SELECT n FROM t WHERE " + divides + " AND n > 0":                        "1",
		"SELECT n FROM t WHERE 1 / n = 1 AND EXISTS (SELECT 1 FROM unnest(t.a))": "division by zero",
		"SELECT (SELECT e FROM unnest(t.a) e) FROM t":                            "more than one row",
	} {
		r, err := setup{}.run(t, data, query)
		if err == nil && r.String() != want || err != nil && (want == "1" || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: got %v, %v; want %s", query, r, err, want)
		}
	}
}
