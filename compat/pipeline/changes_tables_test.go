package pipeline_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"
)

// sourceTable is a table in PostgreSQL. Its first columns are the primary key.
type sourceTable struct {
	name    string
	keys    int
	columns []sourceColumn
}

type sourceColumn struct {
	name, typ string
	value     func(*rand.Rand) string // a literal
}

var sourceTables = []sourceTable{
	{"customers", 1, []sourceColumn{
		{"id", "integer", upTo(20)},
		{"name", "text", oneOf("'Ann'", "'Zoë'", "'it''s'", "''", "'lee'")},
		{"region", "varchar(8)", oneOf("'eu'", "'us'", "'asia'")},
		{"level", "smallint", upTo(4)},
		{"credit", "numeric(12,2)", money},
		{"since", "date", day},
		{"seen", "timestamp(3)", instant},
		{"vip", "boolean", oneOf("true", "false")},
		{"token", "uuid", func(r *rand.Rand) string { return fmt.Sprintf("md5('%d')::uuid", r.IntN(4)) }},
		{"notes", "text", longText},
	}},
	{"orders", 2, []sourceColumn{
		{"shop", "smallint", upTo(3)},
		{"no", "bigint", upTo(15)},
		{"customer", "integer", upTo(20)},
		{
			"total",
			"numeric(20,2)",
			func(r *rand.Rand) string { return pick(r, money(r), money(r), "4000000000000002.01") },
		},
		// Debezium's format has no trailing zeros in a numeric without a scale.
		{"rate", "numeric", oneOf("1", "0.5", "1.075", "0.000001", "12.3")},
		{"placed", "timestamptz", instant},
		{"due", "date", day},
		{"status", "text", oneOf("'new'", "'paid'", "'sent'")},
		{"weight", "double precision", oneOf("0.1", "2.5", "1e-7", "3")},
	}},
	{"lines", 3, []sourceColumn{
		{"shop", "smallint", upTo(3)},
		{"no", "bigint", upTo(15)},
		{"pos", "integer", upTo(2)},
		{"sku", "text", oneOf("'tea'", "'rice'", "'Käse'", "'a,b'")},
		{"quantity", "integer", upTo(5)},
		{"price", "numeric(10,4)", money},
		{"expires", "date", day},
		{"shipped", "timestamp", instant},
		{"slot", "time", oneOf("'00:00'", "'08:30:15'", "'23:59:59.999999'")},
		{"digest", "bytea", oneOf(`'\x00ff'`, `'\x'`, `'abc'`)},
	}},
}

// columnDefaults are those of nullable columns, which must not replace their NULLs.
var columnDefaults = map[string][]string{
	"customers": {"region SET DEFAULT 'eu'", "credit SET DEFAULT 9", "seen SET DEFAULT now()", "vip SET DEFAULT true"},
	"orders":    {"status SET DEFAULT 'new'", "due SET DEFAULT '2026-01-01'", "weight SET DEFAULT 1"},
	"lines":     {"quantity SET DEFAULT 1", "price SET DEFAULT 9.99"},
}

// migrations change the schemas of the records, one before each fault. The columns are dropped again at the end,
// because a view keeps the columns that it had when it was created.
var migrations = []string{
	"ALTER TABLE orders ADD COLUMN picked date DEFAULT '2026-01-01'",
	"ALTER TABLE orders ADD COLUMN remark text",
	"ALTER TABLE orders DROP COLUMN picked, DROP COLUMN remark",
}

func upTo(n int) func(*rand.Rand) string {
	return func(r *rand.Rand) string { return fmt.Sprint(r.IntN(n)) }
}

func oneOf(literals ...string) func(*rand.Rand) string {
	return func(r *rand.Rand) string { return pick(r, literals...) }
}

func money(r *rand.Rand) string {
	return pick(r, "0.10", "0.20", "0", "-19.99", fmt.Sprintf("%d.%02d", r.IntN(100), r.IntN(100)))
}

func day(r *rand.Rand) string {
	near := time.Date(2025, 12, 10+r.IntN(60), 0, 0, 0, 0, time.UTC).Format("'2006-01-02'")
	return pick(r, near, near, near, "'2024-02-29'", "'1969-12-31'")
}

func instant(r *rand.Rand) string {
	const span = 120 * 24 * time.Hour // includes a change to summer time
	at := time.Date(2025, 12, 20, 0, 0, 0, 0, time.UTC).Add(time.Duration(r.Int64N(int64(span))))
	return at.Format("'2006-01-02 15:04:05.000000'")
}

// longText is sometimes too long and too random to stay in its row. An update of another column then does not
// send it.
func longText(r *rand.Rand) string {
	long := fmt.Sprintf("(SELECT string_agg(md5('%d' || n), '') FROM generate_series(1, 300) n)", r.IntN(100))
	return pick(r, "'short'", long)
}

// definition returns the columns and the key in parentheses, as both systems declare them.
func (s sourceTable) definition() string {
	var columns, keys []string
	for i, c := range s.columns {
		columns = append(columns, c.name+" "+c.typ)
		if i < s.keys {
			keys = append(keys, c.name)
		}
	}
	return fmt.Sprintf("(%s, PRIMARY KEY (%s))", strings.Join(columns, ", "), strings.Join(keys, ", "))
}

func (s sourceTable) literal(r *rand.Rand, column int) string {
	if column >= s.keys && r.IntN(8) == 0 {
		return "NULL"
	}
	return s.columns[column].value(r)
}

func (s sourceTable) insert(r *rand.Rand) string {
	var values []string
	for i := range s.columns {
		values = append(values, s.literal(r, i))
	}
	return fmt.Sprintf("INSERT INTO %s VALUES (%s) ON CONFLICT DO NOTHING", s.name, strings.Join(values, ", "))
}

// change returns an insert, an update or a delete. An update may change the key.
func (s sourceTable) change(r *rand.Rand) string {
	var conditions []string
	for _, c := range s.columns[:s.keys] {
		conditions = append(conditions, c.name+" = "+c.value(r))
	}
	where := strings.Join(conditions, " AND ")

	switch n := r.IntN(10); {
	case n < 3:
		return s.insert(r)
	case n < 8:
		column := r.IntN(len(s.columns))
		return fmt.Sprintf("DO $$ BEGIN UPDATE %s SET %s = %s WHERE %s; EXCEPTION WHEN unique_violation THEN END $$",
			s.name, s.columns[column].name, s.literal(r, column), where)
	}
	return fmt.Sprintf("DELETE FROM %s WHERE %s", s.name, where)
}
