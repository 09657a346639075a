package sql_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/engine/driver"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/test/seed"
)

func TestKeysOfViews(t *testing.T) {
	data := topics{"a": nil, "b": nil, "events": nil, "first": nil}
	tables := keyedTables(t, "a", "b")
	first, err := planView(t, data, tables, "CREATE MATERIALIZED VIEW first AS SELECT k, sum(v) AS s FROM a GROUP BY k")
	must(t, err)
	tables = append(tables, first.table)
	for _, c := range []struct{ query, key string }{
		{"SELECT a.id, a.v, b.k FROM a JOIN b ON a.k = b.id", "id"},
		{"SELECT b.k, a.id FROM b RIGHT JOIN a ON a.k + 1 = b.id AND b.v > 1", "id"},
		{"SELECT a.id, c.v FROM a LEFT JOIN b ON a.k = b.id LEFT JOIN b c ON b.k = c.id", "id"},
		{"SELECT b.id AS other, a.v FROM a JOIN b ON a.id = b.id", "other"},
		{"SELECT a.id, b.id AS other FROM a JOIN b ON a.k = b.k", "id, other"},
		{"SELECT a.id, b.id AS other FROM a LEFT JOIN b ON a.id = b.k", "id, other"},
		{"SELECT a.v, b.k FROM a JOIN b ON a.k = b.id", "_1"},
		{"SELECT coalesce(a.id, b.id) AS id, a.v FROM a FULL JOIN b ON a.id = b.id", "id"},
		{"SELECT b.id, b.v, count(*) AS n FROM a JOIN b ON a.k = b.id GROUP BY b.id, b.v", "id"},
		{"SELECT a.id, m FROM a, (SELECT max(v) AS m FROM b) top", "id"},
		{"SELECT id, k FROM (SELECT *, rank() OVER (PARTITION BY k ORDER BY v) AS r FROM a) q WHERE r < 3", "id"},
		{
			"SELECT * FROM (SELECT id, k, row_number() OVER (PARTITION BY k ORDER BY v) AS r FROM a) q WHERE r < 3",
			"k, r",
		},
		{"SELECT 'a' AS source, id, v FROM a UNION ALL SELECT 'b', id, v FROM b", "id, source"},
		{"SELECT first.k, first.s, b.v FROM first JOIN b ON first.s = b.id", "k"},
		{"SELECT a.id, first.s FROM a JOIN first ON a.k = first.k", "id"},
		{"SELECT e.k, b.v FROM events e LEFT JOIN b ON e.k = b.id", "_1, _2"},
	} {
		v, err := planView(t, data, tables, "CREATE MATERIALIZED VIEW w AS "+c.query)
		must(t, err)
		if line, _, _ := strings.Cut(v.explain, "\n"); line != "Update w; compacted, with the key "+c.key {
			t.Errorf("%s\ngot %s\nwant the key %s", c.query, line, c.key)
		}
	}
}

func TestUpdateOfAJoinViewIsOneRecord(t *testing.T) {
	v, err := planView(t, topics{"a": nil, "b": nil}, keyedTables(t, "a", "b"),
		"CREATE MATERIALIZED VIEW w WITH (partitions = 3) AS SELECT a.id, a.v, b.k FROM a JOIN b ON a.k = b.id")
	must(t, err)
	d := v.start(t, driver.Config{})
	for _, step := range []struct {
		topic  string
		record *kgo.Record
		want   string
	}{
		{"b", keyedRow(7, `"k":70`, 0), ``},
		{"b", keyedRow(8, `"k":80`, 0), ``},
		{"a", keyedRow(1, `"k":7,"v":10`, 0), `{"id":1}={"id":1,"v":10,"k":70}`},
		{"a", keyedRow(1, `"k":7,"v":20`, 0), `{"id":1}={"id":1,"v":20,"k":70}`},
		{"a", keyedRow(1, `"k":8,"v":20`, 0), `{"id":1}={"id":1,"v":20,"k":80}`},
		{"b", keyedRow(8, `"k":81`, 0), `{"id":1}={"id":1,"v":20,"k":81}`},
		{"a", keyedRow(1, `"k":9,"v":20`, 0), `{"id":1}=`},
	} {
		write(t, d, step.topic, step.record)
		must(t, cmp.Or(d.Commit(), d.Restart()))
		if got := show(read(d, "w")); got != step.want {
			t.Errorf("after %s: got %s, want %s", step.record.Value, got, step.want)
		}
	}
}

// Every row of a always has partners, so no key may ever be deleted, or be reported as a duplicate. The tasks run at
// different speeds, so the halves of an update arrive in either order, and commits apart. Flink's issue FLINK-20374
// lost rows in this way.
func TestNoRowVanishesDuringUpdates(t *testing.T) {
	const rows = 6
	tables := keyedTables(t, "a", "b")
	for _, text := range []string{
		"SELECT a.id, a.v, b.k FROM a JOIN b ON a.k = b.id",
		"SELECT a.id, c.v FROM a JOIN b ON a.k = b.id JOIN b c ON b.k = c.id",
		"SELECT a.id, sum(b.v) AS v FROM a JOIN b ON a.k = b.id GROUP BY a.id",
	} {
		for _, s := range seed.Each(2) {
			r := rand.New(rand.NewPCG(s, 0))
			data := topics{"a": nil, "b": nil}
			v, err := planView(t, data, tables, "CREATE MATERIALIZED VIEW w WITH (partitions = 3) AS "+text)
			must(t, err)
			d := v.start(t, driver.Config{Batch: 1 + r.IntN(3)})
			update := func(topic string, id int) {
				record := keyedRow(id, fmt.Sprintf(`"k":%d,"v":%d`, r.IntN(rows), r.IntN(100)), 0)
				data[topic] = append(data[topic], record)
				record.Offset = int64(len(data[topic]))
				write(t, d, topic, record)
			}
			for id := range rows {
				update("a", id)
				update("b", id)
			}
			must(t, d.Commit())
			for range 150 {
				if r.IntN(3) == 0 {
					update([]string{"a", "b"}[r.IntN(2)], r.IntN(rows))
				}
				must(t, d.CommitSome(func() bool { return r.IntN(3) == 0 }))
				if r.IntN(20) == 0 {
					must(t, d.Restart())
				}
			}
			must(t, d.Commit())

			written := read(d, "w")
			for _, record := range written {
				if record.Value == nil {
					t.Fatalf("seed %d: %s\nthe key %s was deleted", s, text, record.Key)
				}
			}
			got := setup{tables: append(tables, v.table)}.must(t, topics{"w": written}, "SELECT * FROM w ORDER BY id")
			want := setup{tables: tables}.must(t, data, text+" ORDER BY 1")
			if got.String() != want.String() || d.Counts().Bad > 0 {
				t.Errorf("seed %d: %s\n got %s, %+v\nwant %s", s, text, got, d.Counts(), want)
			}
		}
	}
}

func TestDeclaredKeyThatIsNotUnique(t *testing.T) {
	for _, declaration := range []string{"WITH (key = 'K')", "(PRIMARY KEY (k))"} {
		v, err := planView(t, topics{"a": nil}, keyedTables(t, "a"),
			"CREATE MATERIALIZED VIEW w "+declaration+" AS SELECT k, v FROM a")
		must(t, err)
		plan, err := sql.DecodePlan(v.Plan)
		must(t, err)
		gaps := map[any]string{}
		options := sql.TaskOptions{Warn: func(string) {}, Gap: func(task any, e error) { gaps[task] = textOfGap(e) }}
		d, err := driver.New(plan.Topology(options), driver.Config{DefaultPartitions: 3})
		must(t, err)
		t.Cleanup(d.Close)
		for _, step := range []struct {
			record *kgo.Record
			want   string
			bad    int64
			failed bool
		}{
			{keyedRow(1, `"k":5,"v":1`, 0), `{"k":5}={"k":5,"v":1}`, 0, false},
			{keyedRow(2, `"k":5,"v":2`, 0), ``, 1, true},
			{keyedRow(1, `"k":6,"v":1`, 0), `{"k":5}={"k":5,"v":2} {"k":6}={"k":6,"v":1}`, 1, false},
			{keyedRow(2, ``, 0), `{"k":5}=`, 1, false},
		} {
			write(t, d, "a", step.record)
			must(t, cmp.Or(d.Commit(), d.Restart()))
			if got := show(read(d, "w")); got != step.want || d.Counts().Bad != step.bad {
				t.Errorf("%s after %s: got %s, %+v; want %+v", declaration, step.record.Value, got, d.Counts(), step)
			}
			if failed := strings.Contains(fmt.Sprint(gaps), "2 rows have the key"); failed != step.failed {
				t.Errorf("%s after %s: the gaps are %v", declaration, step.record.Value, gaps)
			}
		}
	}
}

func TestInvalidDeclaredKeys(t *testing.T) {
	for declaration, want := range map[string]string{
		"WITH (key = 'id, other')":               `unknown column "other" in the key`,
		"WITH (key = '')":                        `unknown column "" in the key`,
		"(PRIMARY KEY (id, id))":                 "duplicate column",
		"(PRIMARY KEY (id)) WITH (key = 'id')":   "declared twice",
		"WITH (key = 'id', retention = '1 day')": "rows do not change",
	} {
		_, err := planView(t, small, nil, "CREATE MATERIALIZED VIEW w "+declaration+" AS SELECT id FROM t")
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", declaration, err, want)
		}
	}
}
