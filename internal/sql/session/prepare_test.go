package session_test

import (
	"fmt"
	"testing"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/ottlatest"
)

func TestParameters(t *testing.T) {
	u := newUser(t, ottlatest.NewCluster(t).Bootstrap())
	u.createTopic("t", 1)
	u.expect("Created table t.", `CREATE TABLE t (id int PRIMARY KEY, name varchar(9), at timestamp, doc jsonb)`)

	for text, want := range map[string]string{
		`SELECT name FROM t WHERE id = $1`:                   "[integer] [varchar(9)]",
		`SELECT $1`:                                          "[text] [text]",
		`SELECT $2::numeric(4,1), $1 + id FROM t`:            "[integer numeric] [numeric(4,1) integer]",
		`SELECT $1 FROM t WHERE $1 IS NULL OR at > $1`:       "[timestamp] [timestamp]",
		`SELECT id FROM t WHERE id = ANY($1) LIMIT $2`:       "[integer[] bigint] [integer]",
		`SELECT id FROM t WHERE id IN ($1, $2) AND $3`:       "[integer integer boolean] [integer]",
		`SELECT id FROM t WHERE name LIKE $1 AND doc @> $2`:  "[text jsonb] [integer]",
		`SELECT id FROM t WHERE $1 BETWEEN at AND now()`:     "[timestamp] [integer]",
		`INSERT INTO t VALUES ($1, $2, $3, $4)`:              "[integer varchar timestamp jsonb] []",
		`INSERT INTO t (at, id) VALUES ($1, $2), ($3, $4+1)`: "[timestamp integer timestamp integer] []",
		`EXPLAIN SELECT 1, 2 FROM t WHERE id = $1`:           "[integer] []",
		`DROP TABLE t`: "[] []",
	} {
		d, err := u.Describe(t.Context(), u.parse(text), sql.Options{})
		var columns []value.Type
		for _, c := range d.Columns {
			columns = append(columns, c.Type)
		}
		if got := fmt.Sprint(d.Params, columns); got != want || err != nil {
			t.Errorf("%s: got %s, %v; want %s", text, got, err, want)
		}
	}
	if d, err := u.Describe(t.Context(), u.parse("DESCRIBE t"), sql.Options{}); len(d.Columns) != 3 {
		t.Errorf("DESCRIBE: got %v, %v", d, err)
	}

	text := value.String
	const quoted = "' OR 1=1"
	u.expect("Inserted 2 rows into t.", `INSERT INTO t VALUES ($1, $2), ($3, $4)`,
		text("1"), text(quoted), value.Int(2), value.Value{})
	u.expect("1", `SELECT id FROM t WHERE name = $1`, text(quoted))
	u.expect("", `SELECT id FROM t WHERE name = $1`, value.Value{})
	u.expect("2", `SELECT id FROM t WHERE id = ANY($1)`, text("{2,3}"))
	u.expect("2", `SELECT id FROM t ORDER BY id LIMIT $1 OFFSET $1`, text("1"))
	u.expect("1\n2", `SELECT id FROM t ORDER BY $1::int`, value.Int(7)) // a value, and no position
	u.expect("2|1\n3|1", `SELECT id + $1, count(*) FROM t GROUP BY id + $1`, value.Int(1))
	u.expect("error 22P02: parameter $1 is integer", `SELECT 1 FROM t WHERE id = $1`, text("one"))
	u.expect("error 22003: parameter $1 is integer", `SELECT 1 FROM t WHERE id = $1`, value.Int(1<<40))
	u.expect("error 42P02", `SELECT $2`, text("one"))
	u.expect("error 0A000", `CREATE MATERIALIZED VIEW v AS SELECT id FROM t WHERE id = $1`, value.Int(1))
}

func TestInsertedValuesReadBackEqual(t *testing.T) {
	u := newUser(t, ottlatest.NewCluster(t).Bootstrap())
	var columns, literals, casts string
	for i, c := range [][2]string{
		{"bigint", "'9223372036854775807'"},
		{"numeric(30,4)", "12345678901234567890.12345"},
		{"numeric", "1.10"},
		{"real", "0.1"},
		{"double precision", "3"},
		{"text", `'a"\ü'`},
		{"char(3)", "'a'"},
		{"boolean", "'yes'"},
		{"date", "'2026-02-03'"},
		{"time", "'01:02:03.000004'"},
		{"timestamp", "'2026-02-03 04:05:06.789012'"},
		{"timestamptz", "'2026-02-03 04:05:06+02'"},
		{"interval", "'1 month 2 days 00:00:01'"},
		{"bytea", `'\x00ff'`},
		{"uuid", "'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11'"},
		{"int[]", "'{1,NULL}'"},
		{"date[]", "'{2026-02-03}'"},
	} {
		columns += fmt.Sprintf(", c%d %s", i, c[0])
		literals += ", " + c[1]
		casts += fmt.Sprintf(", %s::%s", c[1], c[0])
	}
	for name, key := range map[string]string{"keyed": "PRIMARY KEY", "appended": ""} {
		u.createTopic(name+"_topic", 3)
		u.expect("Created table "+name+".",
			fmt.Sprintf(`CREATE TABLE %s (id int %s%s) WITH (topic = '%s_topic')`, name, key, columns, name))
		u.expect("Inserted 1 row into "+name+"_topic.", "INSERT INTO "+name+" VALUES (1"+literals+")")
		u.expect(u.query("SELECT 1"+casts), "SELECT * FROM "+name)
	}

	u.createTopic("t", 3)
	u.expect("Created table t.", `CREATE TABLE t (a int, b varchar(2), doc jsonb, PRIMARY KEY (a, b))`)
	u.expect("Inserted 2 rows into t.", `INSERT INTO t VALUES (1, 'x', '1'), (2, 'x', '"s"')`)
	u.expect("Inserted 1 row into t.",
		`INSERT INTO t VALUES (1, 'x', '{"n": [1]}') ON CONFLICT (a, b) DO UPDATE SET doc = excluded.doc`)
	u.expect("1|x|1|NULL\n2|x|NULL|s", `SELECT a, b, doc->'n'->>0, CASE a WHEN 2 THEN doc END FROM t`)
	u.expect(`{"a":2,"b":"x"}`, `SELECT _key FROM t WHERE a = 2`)
	u.expect("error 23502", `INSERT INTO t VALUES (3, 'x'), (NULL, 'x')`)
	u.expect("error 22001", `INSERT INTO t VALUES (3, 'long')`)
	u.expect("error 22003", `INSERT INTO t VALUES (3000000000, 'x')`)
	u.expect("error 22012", `INSERT INTO t VALUES (3, 'x', 1/0)`)
	u.expect("error 22P02", `INSERT INTO t VALUES (3, 'x', '{')`)
	u.expect("error 42601: INSERT has more values", `INSERT INTO t VALUES (3, 'x', '1', 4)`)
	u.expect("2", `SELECT count(*) FROM t`)
}
