package sql_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/test/seed"
)

// keyedTables returns tables of the columns id, k and v, of which id is the primary key.
func keyedTables(tb testing.TB, names ...string) (tables []sql.Table) {
	tb.Helper()
	for _, name := range names {
		statements, err := syntax.Parse("CREATE TABLE " + name + " (id bigint PRIMARY KEY, k bigint, v bigint)")
		must(tb, err)
		table, err := sql.DeclareTable(statements[0], names)
		must(tb, err)
		tables = append(tables, table)
	}
	return tables
}

// keyedRow returns a record of one of the keyedTables. The members are those after id, or "" for a tombstone.
func keyedRow(id int, members string, second int) *kgo.Record {
	r := &kgo.Record{Key: fmt.Append(nil, id), Partition: int32(id % 3), Timestamp: time.Unix(int64(second), 0)}
	if members != "" {
		r.Value = fmt.Appendf(nil, `{"id":%d,%s}`, id, members)
	}
	return r
}

// randomChanges returns inserts, updates and deletes of a few rows, whose values often match and may be NULL.
func randomChanges(r *rand.Rand, n int) (records []*kgo.Record) {
	small := func() string { return []string{"0", "1", "2", "3", "4", "null"}[r.IntN(6)] }
	var offsets [3]int64
	for i := range n {
		members := fmt.Sprintf(`"k":%s,"v":%s`, small(), small())
		if r.IntN(5) == 0 {
			members = ""
		}
		record := keyedRow(r.IntN(7), members, i)
		record.Offset = offsets[record.Partition]
		offsets[record.Partition]++
		records = append(records, record)
	}
	return records
}

// randomJoinTree returns a query with the columns id, k and v.
func randomJoinTree(r *rand.Rand, depth int) string {
	pick := func(all ...string) string { return all[r.IntN(len(all))] }
	if depth == 0 {
		return fmt.Sprintf(pick(
			"SELECT id, k, v FROM %s",
			"SELECT id, k, v FROM %s",
			"SELECT id, k, v FROM %s WHERE v <> 2",
			"SELECT k AS id, count(*) AS k, max(v) AS v FROM %s GROUP BY 1",
			"SELECT count(*) AS id, min(k) AS k, max(v) AS v FROM %s",
			"SELECT id, k, v FROM %s UNION ALL SELECT id, v, k FROM a",
			"SELECT id, k, v FROM %s ORDER BY v, k, id LIMIT 3",
		), pick("a", "a", "b", "b", "events"))
	}
	from := fmt.Sprintf("(%s) x %s JOIN (%s) y ON %s%s",
		randomJoinTree(r, r.IntN(depth)),
		pick("", "LEFT", "RIGHT", "FULL"),
		randomJoinTree(r, r.IntN(depth)),
		pick("x.k = y.id", "x.id = y.id", "x.id = y.k", "x.k = y.k", "x.k + 1 = y.id", "x.v < y.k"),
		pick("", "", " AND x.v <= y.v", " AND y.v > 1", " AND x.v > 1"))
	return fmt.Sprintf(pick(
		"SELECT x.id, y.k, x.v FROM %s",
		"SELECT y.id, x.k, y.v FROM %s",
		"SELECT coalesce(x.id, y.id) AS id, x.k, y.v FROM %s",
		"SELECT x.id, y.id AS k, y.v FROM %s WHERE x.v IS DISTINCT FROM 1",
		"SELECT x.id, y.k, sum(x.v) AS v FROM %s GROUP BY 1, 2",
	), from)
}

// rowsOfView runs a query as a view, and returns the rows of its topic.
func rowsOfView(t *testing.T, data topics, tables []sql.Table, text string, r *rand.Rand) ([]string, view) {
	t.Helper()
	create := fmt.Sprintf("CREATE MATERIALIZED VIEW w WITH (partitions = %d) AS %s", 1+r.IntN(3), text)
	v, err := planView(t, data, tables, create)
	if err != nil {
		t.Fatalf("%s\n%v", create, err)
	}
	written := topics{"w": v.materialize(t, data, r)}
	return setup{tables: []sql.Table{v.table}}.must(t, written, "SELECT * FROM w").rows(t, false), v
}

func TestJoinTreesOverChangingTables(t *testing.T) {
	tables := keyedTables(t, "a", "b")
	for _, s := range seed.Each(2) {
		r := rand.New(rand.NewPCG(s, 0))
		data := topics{"a": randomChanges(r, 30), "b": randomChanges(r, 30), "events": randomChanges(r, 8)}
		for range 40 {
			text := randomJoinTree(r, 1+r.IntN(3))
			want := setup{tables: tables}.must(t, data, text).rows(t, false)
			if got, v := rowsOfView(t, data, tables, text, r); !slices.Equal(got, want) {
				t.Errorf("seed %d, as a view: %s\n%s\n%s", s, text, v.explain, difference(got, want))
			}

			live := setups[r.IntN(len(setups))]
			live.follow = true
			live.tables = tables
			live.memory = max(live.memory, 20_000)
			result, err := live.run(t, data, text)
			if err != nil && strings.Contains(err.Error(), "needs a time bound") { // of two topics
				continue
			}
			must(t, err)
			if got := result.rows(t, false); !slices.Equal(got, want) {
				t.Errorf("seed %d, live: %s\n%s", s, text, difference(got, want))
			}
		}
	}
}
