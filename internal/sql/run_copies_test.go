package sql_test

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/seed"
)

// repeatedReads are queries that name t several times, and how often they must read it if memory suffices.
var repeatedReads = []struct {
	reads int64
	text  string
}{
	{1, `SELECT x.mail, y.price, y.refs, y._offset FROM t x JOIN t y ON x.at = y.id`},
	{1, `SELECT id, mail FROM t UNION ALL SELECT at, mail FROM t WHERE k = 1 UNION ALL SELECT until, 'x' FROM t`},
	{1, `WITH u AS (SELECT k, at % 7 AS d, sum(id) AS s FROM t GROUP BY 1, 2)
		SELECT k, d, s FROM u WHERE s > (SELECT avg(s) FROM u) AND s < (SELECT max(s) FROM u)`},
	{1, `WITH u AS (SELECT DISTINCT k, at % 7 AS d FROM t), v AS (SELECT k, min(d) AS d FROM u GROUP BY k)
		SELECT u.k, u.d, v.d, w.d FROM u JOIN v ON u.k = v.k JOIN v w ON w.k <> u.k`},
	// The copies get different conditions, or compute different columns.
	{
		1,
		`WITH u AS (SELECT k, count(*) AS n FROM t GROUP BY k) SELECT a.n, b.n FROM u a, u b WHERE a.k = 0 AND b.k = 1`,
	},
	{1, `WITH u AS (SELECT k, sum(6 / (id + 1)) AS m, sum(60 / (id + 1)) AS n FROM t GROUP BY k)
		SELECT a.m, b.n FROM u a JOIN u b ON a.k = b.k`},
	{1, `WITH u AS (SELECT x.k, count(*) AS n FROM t x JOIN t y ON x.at = y.id GROUP BY 1)
		SELECT a.n, b.n FROM u a JOIN u b ON a.k <= b.k`},
	{1, `WITH u AS (SELECT id, sum(at) OVER (PARTITION BY k ORDER BY id) AS s FROM t)
		SELECT a.id, a.s, b.s FROM u a JOIN u b ON a.id = b.id + 1`},
	// These scans cannot share a read, but the aggregates above them can be replayed.
	{1, `WITH u AS (SELECT k, max(length(_value)) AS n FROM t GROUP BY k) SELECT a.n, b.n FROM u a JOIN u b ON a.k <= b.k`},
	{2, `SELECT x.id, length(y._value) FROM t x JOIN t y ON x.at = y.id`},
}

// A view runs each copy by itself.
func TestCopiesShareOneRead(t *testing.T) {
	const records = 90
	for _, s := range seed.Each(1) {
		r := rand.New(rand.NewPCG(s, 0))
		data := shapeRows(r, records, true)
		for _, c := range repeatedReads {
			want, plan, ok := asView(t, data, c.text, r)
			if !ok {
				t.Fatalf("no view of %s\n%s", c.text, plan)
			}
			for _, way := range slices.Concat(setups, []setup{{memory: 400, batch: 3}, {memory: 3000, batch: 3}}) {
				if got := way.must(t, data, c.text).rows(t, false); !slices.Equal(got, want) {
					t.Errorf("seed %d, %+v: %s\n%s", s, way, c.text, difference(got, want))
				}
			}
			if got := (setup{}).must(t, data, c.text).polled; got != c.reads*records {
				t.Errorf("%s\nread %d records, want %d", c.text, got, c.reads*records)
			}
		}
	}
}

func TestRowsBeyondTheBudgetAreReadAgain(t *testing.T) {
	data := shapeRows(rand.New(rand.NewPCG(1, 1)), 500, false)
	if got := (setup{memory: 2000}).must(t, data, repeatedReads[0].text).polled; got != 1000 {
		t.Errorf("read %d records, want 1000", got)
	}
}

func TestASharedReadKeepsValuesAndWarnings(t *testing.T) {
	data := topics{"t": jsonTopic(
		`{"a":1,"b":0.12345678901234567890123,"c":{"d":1.50}}`, `{"a":2,"b":1e400}`, `{"a":3,"b":2.0}`)}
	const parts = `SELECT a::text, NULL, NULL FROM t UNION ALL SELECT b::text, c::text, nope::text FROM t`
	shared := setup{}.must(t, data, parts)
	apart := setup{}.must(t, data, parts+" WHERE _offset < 9")
	if shared.polled != 3 || shared.String() != apart.String() || !slices.Equal(shared.warnings, apart.warnings) {
		t.Errorf("got %s %q from %d records, want %s %q", shared, shared.warnings, shared.polled, apart, apart.warnings)
	}
	if !strings.Contains(strings.Join(shared.warnings, ""), "nope") {
		t.Errorf("no warning about the missing field: %q", shared.warnings)
	}
}
