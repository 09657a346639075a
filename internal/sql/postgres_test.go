package sql_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/test/seed"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
)

// With one byte of memory, every entry of every store goes to a file.
var setups = []setup{{batch: 1024}, {batch: 1, memory: 2000}, {batch: 2, memory: 8000}, {batch: 7, memory: 1}}

// schema shows JSON records as typed columns, and defines the windows in plain SQL.
const schema = `
CREATE FUNCTION parse(v text) RETURNS jsonb LANGUAGE plpgsql AS $$ BEGIN RETURN v::jsonb; EXCEPTION WHEN others THEN RETURN NULL; END $$;
CREATE TABLE records (topic text, _partition bigint, _offset bigint, _timestamp timestamp, _key text, v jsonb);
CREATE VIEW typed AS SELECT topic, _partition, _offset, _timestamp, _key, (v->>'id')::bigint AS id, (v->>'i')::bigint AS i, (v->>'j')::bigint AS j,
	(v->>'d')::float8 AS d, v->>'s' AS s, v->>'first name' AS "first name", (v->>'b')::boolean AS b, (v->>'at')::timestamp AS at,
	to_timestamp((v->>'ms')::bigint / 1000.0)::timestamp AS ms, nullif(v->'addr', 'null') AS addr, nullif(v->'m', 'null') AS m,
	(v->>'a')::float8 AS a, (v->>'k')::bigint AS k, (v->>'flag')::boolean AS flag, (v->>'moment')::timestamp AS moment,
	CASE jsonb_typeof(v->'tags') WHEN 'array' THEN ARRAY(SELECT jsonb_array_elements_text(v->'tags')) END AS tags FROM records;
CREATE TABLE t AS SELECT * FROM typed;
CREATE TABLE u AS SELECT * FROM typed;
CREATE TABLE windowed AS SELECT *, _timestamp AS window_start, _timestamp AS window_end FROM t;
CREATE FUNCTION ms(n int) RETURNS interval LANGUAGE sql IMMUTABLE AS $$ SELECT n * INTERVAL '1 ms' $$;
CREATE FUNCTION hop(slide int, size int) RETURNS SETOF windowed LANGUAGE sql AS $$
	SELECT t.*, w, w + ms(size) FROM t, generate_series(date_bin(ms(slide), _timestamp - ms(size), 'epoch'), _timestamp, ms(slide)) w
	WHERE _timestamp < w + ms(size) $$;
CREATE FUNCTION tumble_at(size int) RETURNS SETOF windowed LANGUAGE sql AS $$
	SELECT t.*, date_bin(ms(size), moment, 'epoch'), date_bin(ms(size), moment, 'epoch') + ms(size) FROM t WHERE moment IS NOT NULL $$;
CREATE FUNCTION session(gap int) RETURNS SETOF windowed LANGUAGE sql AS $$
	SELECT (r).*, min((r)._timestamp) OVER w, max((r)._timestamp) OVER w + ms(gap) FROM (
		SELECT r, count(*) FILTER (WHERE starts) OVER (PARTITION BY (r).b ORDER BY (r)._timestamp) AS n FROM (
			SELECT t AS r, _timestamp - lag(_timestamp) OVER (PARTITION BY b ORDER BY _timestamp) > ms(gap) AS starts FROM t) marked) numbered
	WINDOW w AS (PARTITION BY (r).b, n) $$`

func startPostgres(t *testing.T) *pgx.Conn {
	server := testbed.StartPostgres(t, "timezone=UTC", "jit=off")
	server.Exec("postgres", "CREATE DATABASE oracle TEMPLATE template0 LC_COLLATE 'C' LC_CTYPE 'C.UTF-8'")
	server.Exec("oracle", schema)
	conn, err := pgx.Connect(t.Context(), server.URL("oracle")+"&default_query_exec_mode=describe_exec")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close(t.Context()) })
	return conn
}

// load gives PostgreSQL the values that the records of newGenerator mean.
func load(t *testing.T, conn *pgx.Conn, seed uint64) {
	data := plainTopics(seed)
	exec := func(statement string, args ...any) {
		if _, err := conn.Exec(t.Context(), statement, args...); err != nil {
			t.Fatal(err)
		}
	}
	exec("TRUNCATE records, t, u")
	for topic, records := range data {
		for _, r := range records {
			exec(
				"INSERT INTO records VALUES ($1, $2, $3, $4, convert_from($5, 'UTF8'), parse(convert_from($6, 'UTF8')))",
				topic, r.Partition, r.Offset, r.Timestamp, r.Key, r.Value)
		}
		exec("INSERT INTO "+topic+" SELECT * FROM typed WHERE topic = $1", topic)
	}
}

// canonical returns the same text for equal values of either system.
func canonical(v any) string {
	switch v := v.(type) {
	case value.Value:
		switch v.Kind {
		case value.Timestamp:
			return canonical(v.Time())
		case value.Interval:
			return fmt.Sprint(time.Duration(v.N) * time.Millisecond)
		}
		var decoded any
		if err := json.Unmarshal(value.AppendJSON(nil, v), &decoded); err != nil {
			return err.Error()
		}
		return canonical(decoded)
	case time.Time:
		return v.UTC().Format(time.RFC3339Nano)
	case pgtype.Interval:
		return fmt.Sprint(time.Duration(v.Days)*24*time.Hour + time.Duration(v.Microseconds)*time.Microsecond)
	case pgtype.Numeric:
		f, _ := v.Float64Value()
		return canonical(f.Float64)
	case int32:
		return canonical(float64(v))
	case int64:
		return canonical(float64(v))
	case float64:
		if v == 0 { // also -0
			return "0"
		}
		return fmt.Sprintf("%.12g", v)
	}
	text, _ := json.Marshal(v)
	return string(text)
}

func canonicalRow[T any](row []T) string {
	cells := make([]string, len(row))
	for i, v := range row {
		cells[i] = canonical(v)
	}
	return strings.Join(cells, " | ")
}

// rows returns what remains of a result after its retractions.
func (r *result) rows(t *testing.T, ordered bool) (rows []string) {
	t.Helper()
	for _, c := range r.changes {
		row := canonicalRow(c.Value)
		if !c.Retract {
			rows = append(rows, row)
		} else if i := slices.Index(rows, row); i >= 0 && r.retracts {
			rows = slices.Delete(rows, i, i+1)
		} else {
			t.Errorf("unexpected retraction of %s; the plan is\n%s", row, strings.Join(r.plan, "\n"))
		}
	}
	if !ordered {
		slices.Sort(rows)
	}
	return rows
}

func difference(got, want []string) string {
	i := 0
	for i < len(got) && i < len(want) && got[i] == want[i] {
		i++
	}
	return fmt.Sprintf("%d rows, want %d; from row %d:\n got %q\nwant %q",
		len(got), len(want), i, got[i:min(i+2, len(got))], want[i:min(i+2, len(want))])
}

func TestSmokeGeneratedQueriesMatchPostgres(t *testing.T) {
	conn := startPostgres(t)
	compared := 0
	views := 0
	withRows := 0
	spilled := map[string]bool{}
	seeds := 1
	if suite.Full() {
		seeds = 4
	}
	for _, s := range seed.Each(seeds) {
		g, data := newGenerator(s)
		load(t, conn, s)
		faults := rand.New(rand.NewPCG(s, 1))
		for i := range 12 * len(shapes) {
			shape := shapes[i%len(shapes)]
			ours, theirs := g.query(shape)
			if theirs == "" {
				continue
			}
			rows, _ := conn.Query(t.Context(), theirs)
			want, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (string, error) {
				values, err := row.Values()
				return canonicalRow(values), err
			})
			if err != nil {
				t.Errorf("seed %d: PostgreSQL: %v\n%s", s, err, theirs)
				continue
			}
			compared = compared + 1
			withRows = withRows + min(len(want), 1)
			if !shape.ordered {
				slices.Sort(want)
			}
			if got, plan, ok := asView(t, data, ours, faults); ok {
				views++
				if !slices.Equal(got, slices.Sorted(slices.Values(want))) {
					t.Errorf("seed %d, as a view: %s\n%s\n%s",
						s, ours, plan, difference(got, slices.Sorted(slices.Values(want))))
				}
			}
			for _, setup := range setups {
				r, err := setup.run(t, data, ours)
				if err != nil {
					t.Errorf("seed %d: %s\n%v", s, ours, err)
					break
				}
				spilled[shape.name] = spilled[shape.name] || r.files > 0
				if got := r.rows(t, shape.ordered); !slices.Equal(got, want) {
					t.Errorf("seed %d, %+v: %s\n%s", s, setup, ours, difference(got, want))
					break
				}
			}
		}
	}
	t.Logf("compared %d queries, of which %d have rows and %d also ran as views", compared, withRows, views)
	if withRows < compared*2/3 || views < compared/2 {
		t.Errorf("of %d queries, only %d have rows and %d ran as views", compared, withRows, views)
	}
	for _, shape := range shapes {
		if did, ran := spilled[shape.name]; ran && shape.stateful && !did {
			t.Errorf("%s never spilled", shape.name)
		}
	}
}

// A live query in which nothing is late ends up with the rows of the same query over history, at any
// batch size and memory budget.
func TestLiveQueriesMatchHistory(t *testing.T) {
	accepted := map[string]bool{}
	for _, s := range seed.Each(2) {
		g, data := newGenerator(s)
		for i := range 4 * len(shapes) {
			shape := shapes[i%len(shapes)]
			text, _ := g.query(shape)
			want := setup{}.must(t, data, text).rows(t, false)
			for n, setup := range setups {
				setup.follow = true
				setup.grace = disorder
				setup.history = 7 * n
				r, err := setup.run(t, data, text)
				if err != nil {
					if !strings.HasPrefix(err.Error(), "with --follow") {
						t.Errorf("seed %d: %s\n%v", s, text, err)
					}
					break
				}
				accepted[shape.name] = true
				got := r.rows(t, false)
				if !slices.Equal(got, want) || strings.Contains(fmt.Sprint(r.warnings), " late ") {
					t.Errorf("seed %d, %+v: %s\n%s\n%q", s, setup, text, difference(got, want), r.warnings)
					break
				}
			}
		}
	}
	for _, name := range []string{
		"group", "regroup", "interval join", "windows of a join", "windows", "window ranks", "top ranks", "top rows",
		"top groups", "union",
	} {
		if !accepted[name] {
			t.Errorf("no query of the shape %q ran live", name)
		}
	}
}
