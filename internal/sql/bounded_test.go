package sql_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/test/seed"
)

// joinShapes are ordinary queries whose joins are not plain equalities. Each has about as many result rows as t has
// rows, although most have far more pairs that meet a part of their condition.
var joinShapes = []string{
	`SELECT x.id, y.id FROM t x JOIN t y ON x.mail = y.mail OR x.ref = y.id`,
	`SELECT x.id, y.id FROM t x FULL JOIN t y ON x.mail = y.mail AND x.k = 0 OR x.ref = y.id AND x.k = y.k`,
	`SELECT x.id, y.id FROM t x, t y WHERE x.k = y.k AND (x.ref = y.id OR x.id = y.ref)`,
	`SELECT x.id, y.id FROM t x LEFT JOIN t y ON x.id IN (y.ref, y.at)`,
	`SELECT x.id, y.id FROM t x JOIN t y ON x.ref = y.id OR x.id = 3`,
	`SELECT x.id, y.id FROM t x JOIN t y ON x.mail IS NOT DISTINCT FROM y.mail`,
	`SELECT id FROM t x WHERE EXISTS (SELECT 1 FROM t y WHERE y.mail = x.mail AND y.k = 1 OR y.ref = x.id)`,
	`SELECT id FROM t x WHERE NOT EXISTS (SELECT 1 FROM t y WHERE y.at = x.id OR y.ref = x.id)`,
	`SELECT id FROM t x WHERE id NOT IN (SELECT ref FROM t WHERE ref IS NOT NULL)`,

	`SELECT x.id, y.id FROM t x JOIN t y ON x.id = ANY (y.refs)`,
	`SELECT x.id, y.id FROM t x RIGHT JOIN t y ON y.id = ANY (x.refs) AND x.k = y.k`,
	`SELECT x.id, y.id FROM t x JOIN t y ON x.refs && y.refs`,

	`SELECT x.id, y.id FROM t x JOIN t y ON x.price BETWEEN y.at AND y.until`,
	`SELECT x.id, y.id FROM t x LEFT JOIN t y ON x.k = y.k AND x.at >= y.at AND x.at < y.until`,
	`SELECT x.id, y.id FROM t x FULL JOIN t y ON x.at < y.until AND y.at < x.until`,
	`SELECT x.id, y.id FROM t x JOIN t y ON x.mail >= y.mail AND x.mail <= y.mail || 'z'`,
	`SELECT x.id, y.id FROM t x JOIN t y ON y.at - x.at BETWEEN 0 AND 2`,
	`SELECT x.id, y.id FROM t x JOIN t y ON abs(x.price - y.at) <= 1.5`,
	`SELECT x.id, y.id FROM t x JOIN t y ON x.ref = y.id OR x.price BETWEEN y.at AND y.until`,

	`SELECT x.id, l.id FROM t x, LATERAL (SELECT y.id FROM t y WHERE y.k = x.k AND y.at < x.at ORDER BY y.at DESC, y.id LIMIT 1) l`,
	`SELECT x.id, l.v FROM t x LEFT JOIN LATERAL
		(SELECT y.id * 2 AS v FROM t y WHERE y.at >= x.at ORDER BY y.price, y.id LIMIT 3 OFFSET 1) l ON true`,
	`SELECT x.id, to_json(l) FROM t x LEFT JOIN LATERAL (SELECT y.id FROM t y WHERE y.id > x.at ORDER BY y.id LIMIT 1) l ON true`,
	`SELECT x.id, l.id FROM t x, t z, LATERAL (SELECT y.id FROM t y WHERE y.id < z.at ORDER BY y.id DESC LIMIT 1) l
		WHERE x.ref = z.id`,
	`SELECT id, (SELECT y.mail FROM t y WHERE y.id < x.id ORDER BY y.id DESC LIMIT 1) FROM t x`,
	`SELECT DISTINCT ON (x.id) x.id, y.id FROM t x LEFT JOIN t y ON y.at <= x.at ORDER BY x.id, y.at DESC, y.id`,
	`SELECT id, (SELECT max(y.at) FROM t y WHERE y.k = x.k AND y.at < x.at) FROM t x`,
	`SELECT id, (SELECT count(*) FROM t y WHERE y.price > x.price) FROM t x`,
	`SELECT id, (SELECT avg(y.price) FROM t y WHERE y.at BETWEEN x.at / 2 AND x.at) FROM t x`,
	`SELECT id FROM t x WHERE EXISTS (SELECT 1 FROM t y WHERE y.k = x.k AND y.at > x.until)`,
	`SELECT x.id, count(*), sum(y.price), min(y.mail) FROM t x LEFT JOIN t y ON y.at < x.at AND x.k > 0 GROUP BY x.id`,
	`SELECT count(*) FROM t x JOIN t y ON x.price < y.price`,
}

// shapeRows returns the rows for joinShapes. With odd, some values are NULL or of another kind.
func shapeRows(r *rand.Rand, n int, odd bool) topics {
	var rows []string
	for id := range n {
		at := r.IntN(n)
		members := []string{fmt.Sprintf(`"id":%d`, id)}
		add := func(name, format string, args ...any) {
			v := fmt.Sprintf(format, args...)
			if odd && r.IntN(12) == 0 {
				v = "null"
			} else if odd && name == "ref" && r.IntN(12) == 0 {
				v = `"none"`
			}
			members = append(members, fmt.Sprintf("%q:%s", name, v))
		}
		add("k", "%d", r.IntN(2))
		add("ref", "%d", r.IntN(n))
		add("refs", "[%d,%d,null]", r.IntN(n), r.IntN(n))
		add("mail", `"%06d@example.com"`, r.IntN(n))
		add("at", "%d", at)
		add("until", "%d", at+r.IntN(4))
		add("price", "%v", float64(r.IntN(2*n))/2)
		rows = append(rows, "{"+strings.Join(members, ",")+"}")
	}
	return topics{"t": jsonTopic(rows...)}
}

// A view has no index, and compares all pairs.
func TestJoinShapesMatchTheirViews(t *testing.T) {
	for _, s := range seed.Each(1) {
		r := rand.New(rand.NewPCG(s, 0))
		data := shapeRows(r, 90, true)
		for _, text := range joinShapes {
			want, plan, ok := asView(t, data, text, r)
			if !ok {
				t.Fatalf("no view of %s\n%s", text, plan)
			}
			for _, way := range slices.Concat(setups, []setup{{memory: 30_000}}) {
				if got := way.must(t, data, text).rows(t, false); !slices.Equal(got, want) {
					t.Errorf("seed %d, %+v: %s\n%s", s, way, text, difference(got, want))
				}
			}
		}
	}
}

func TestWorkOfJoinShapesGrowsWithTheirRows(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	small := shapeRows(r, 400, false)
	large := shapeRows(r, 4000, false)
	for _, text := range joinShapes {
		work := func(data topics) int64 {
			statements, err := syntax.Parse(text)
			must(t, err)
			options := sql.Options{Source: &memorySource{topics: data}, Memory: 1 << 30, Functions: functionIndex}
			q, err := sql.Prepare(t.Context(), statements[0], options)
			must(t, err)
			defer q.Close()
			steps, err := q.CountSteps(t.Context(), &result{discard: true})
			must(t, err)
			return steps
		}
		if a, b := work(small), work(large); a == 0 || b > 15*a {
			t.Errorf("%s\ntakes %d steps, and %d for ten times the rows", text, a, b)
		}
	}
}

// A live query keeps the current result after each row, with other structures than a query that ends.
func TestCollectedAggregatesMatchLiveOnes(t *testing.T) {
	calls := []string{
		"percentile_cont(0.5) WITHIN GROUP (ORDER BY $)",
		"percentile_cont(0.93) WITHIN GROUP (ORDER BY $)",
		"percentile_cont(0.3) WITHIN GROUP (ORDER BY $ DESC)",
		"percentile_cont(0.5) WITHIN GROUP (ORDER BY $) FILTER (WHERE id > 40)",
		"percentile_disc(ARRAY[0, 0.1, 0.2, 0.3, 0.4, 0.5, 0.75, 0.9, 1]) WITHIN GROUP (ORDER BY $)",
		"percentile_disc(0.25) WITHIN GROUP (ORDER BY $ DESC)",
		"mode() WITHIN GROUP (ORDER BY $)",
		"mode() WITHIN GROUP (ORDER BY $ DESC)",
		"count(DISTINCT $)", "sum(DISTINCT $)", "array_agg(DISTINCT $)", "array_agg($ ORDER BY id DESC)", "stddev($)",
	}
	for _, s := range seed.Each(1) {
		data := shapeRows(rand.New(rand.NewPCG(s, 0)), 150, true)
		for _, argument := range []string{"at % 40", "price", "(price / 3)::numeric(9,2)", "at + 9007199254740992"} {
			text := "SELECT k, " + strings.ReplaceAll(strings.Join(calls, ", "), "$", argument) + " FROM t GROUP BY k"
			want := setup{follow: true}.must(t, data, text).rows(t, false)
			for _, way := range setups {
				if got := way.must(t, data, text).rows(t, false); !slices.Equal(got, want) {
					t.Errorf("seed %d, %+v: %s\n%s", s, way, text, difference(got, want))
				}
			}
		}
	}
}

// Large tables are read ahead for several rows at once.
func TestManyGroupsAndPartners(t *testing.T) {
	const text = `SELECT count(*), sum(n), sum(total), sum(kinds) FROM
		(SELECT ref, count(*) AS n, sum(id) AS total, count(DISTINCT k) AS kinds FROM t GROUP BY ref) g
		JOIN t ON t.id = g.ref WHERE t.id + 1 > g.ref`
	data := shapeRows(rand.New(rand.NewPCG(1, 1)), 10_000, false)
	want := setup{memory: 100_000}.must(t, data, text).String() // whose tables stay small
	if got := (setup{}).must(t, data, text).String(); got != want || !strings.Contains(got, " 10000 49995000 ") {
		t.Errorf("got %s, want %s", got, want)
	}
}

// The cursors of a frame share only the last few thousand rows.
func TestFramesOfALargePartition(t *testing.T) {
	const (
		n    = 10_000
		text = `SELECT count(*) FROM (SELECT id, count(*) OVER w AS total, lead(id, 6000) OVER v AS later,
			min(id) OVER (v ROWS 5000 PRECEDING) AS earlier FROM t WINDOW v AS (ORDER BY id),
			w AS (ORDER BY id ROWS BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING)) q
			WHERE total = 10000 AND earlier = greatest(id - 5000, 0) AND coalesce(later = id + 6000, id >= 4000)`
	)
	data := shapeRows(rand.New(rand.NewPCG(1, 1)), n, false)
	for _, way := range []setup{{}, {memory: 100_000}} {
		if got := way.must(t, data, text).String(); got != fmt.Sprint(n) {
			t.Errorf("%+v: %s rows are right", way, got)
		}
	}
}
