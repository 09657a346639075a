package jdbc

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
)

func required(name string, t connect.Type) connect.Field {
	return connect.Field{Name: name, Schema: &connect.Schema{Type: t}}
}

func numeric(precision, scale int) *connect.Schema {
	s := connect.DecimalSchema(scale)
	s.Parameters = append(s.Parameters,
		connect.Parameter{Name: "connect.decimal.precision", Value: fmt.Sprint(precision)})
	return s
}

// propagated adds what column.propagate.source.type records.
func propagated(s *connect.Schema, sourceType string, length int) *connect.Schema {
	s.Parameters = append(s.Parameters,
		connect.Parameter{Name: "__debezium.source.column.type", Value: sourceType},
		connect.Parameter{Name: "__debezium.source.column.length", Value: strconv.Itoa(length)})
	return s
}

func varchar(length int) *connect.Schema {
	return propagated(&connect.Schema{Type: connect.TypeString}, "VARCHAR", length)
}

func enum(labels string) *connect.Schema {
	return semantic(connect.TypeString, "data.Enum", connect.Parameter{Name: "allowed", Value: labels})
}

func withValue(name string, s *connect.Schema) topic {
	return newTopic(name, field("id", connect.TypeInt64), named("v", s))
}

// bothSinks opens each class with schema evolution.
func (d *db) bothSinks() []*writer {
	return []*writer{d.sink(confluentSink, upserts()), d.sink(debeziumSink, replica())}
}

// wantWarnings checks that the status has one warning for each text.
func (w *writer) wantWarnings(texts ...string) {
	w.Helper()
	warnings := w.host.Progress().Warnings
	ok := len(warnings) == len(texts)
	for i := 0; ok && i < len(texts); i++ {
		ok = strings.Contains(warnings[i], texts[i])
	}
	if !ok {
		w.Errorf("got the warnings %q, want ones with %q", warnings, texts)
	}
}

// A column follows its field, and a record of the old schema does not change it back.
func widerColumns(d *db) {
	of := func(t connect.Type) *connect.Schema { return &connect.Schema{Type: t} }
	date := semantic(connect.TypeInt32, "time.Date")
	micros := func(digits int) *connect.Schema {
		return propagated(semantic(connect.TypeInt64, "time.MicroTimestamp"), "TIMESTAMP", digits)
	}
	for class, w := range d.bothSinks() {
		for i, c := range []struct {
			from, to     *connect.Schema
			small, large any
			stored       string
			onlyDebezium bool
		}{
			{numeric(8, 2), numeric(12, 4), decimal("1.50"), decimal("12345678.0049"), "12345678.0049", false},
			{numeric(8, 2), numeric(6, 4), decimal("123456.50"), decimal("0.0049"), "0.0049", false},
			{of(connect.TypeInt32), of(connect.TypeInt64), int32(1), int64(1) << 40, "1099511627776", false},
			{of(connect.TypeInt32), numeric(5, 2), int32(1 << 30), decimal("1.25"), "1.25", false},
			{of(connect.TypeFloat32), of(connect.TypeFloat64), float32(0.5), 0.123456789012, "0.123456789012", false},
			{of(connect.TypeInt32), of(connect.TypeString), int32(1), "one", "one", false},
			{varchar(2), varchar(5), "ab", "abcde", "abcde", false},
			{varchar(2), of(connect.TypeString), "ab", "abcde", "abcde", false},
			{enum("a,it's"), enum("new,a"), "it's", "new", "new", false},
			{enum("a,😀"), enum("a,😀,b"), "😀", "b", "b", false},
			{micros(3), micros(6), int64(1000), int64(1001), "1970-01-01 00:00:00.001001", true},
			{date, micros(6), int32(1), int64(1), "1970-01-01 00:00:00.000001", true},
		} {
			if c.onlyDebezium && class != debeziumSink {
				continue
			}
			name := fmt.Sprintf("t%d_%d", class, i)
			old := withValue(name, c.from)
			w.put(old.row(1, c.small))
			w.put(old.row(2, c.small), withValue(name, c.to).row(3, c.large), old.row(4, c.small))
			d.want("SELECT concat(v, '') FROM "+name+" WHERE id = 3", c.stored)
			d.want("SELECT count(DISTINCT v), count(v) FROM "+name+" WHERE id <> 3", "1|3")
		}
		name := fmt.Sprint("keys", class)
		w.put(newTopic(name, required("id", connect.TypeInt32)).row(int32(1)))
		long := newTopic(name, required("id", connect.TypeInt64))
		w.put(long.tombstone(1<<41), long.row(1<<40))
		d.want("SELECT id FROM "+name+" ORDER BY id", "1 1099511627776")
		w.wantWarnings()
	}
}

// A task with an outdated description must not undo what another one has widened.
func widerInAnotherTask(d *db) {
	first := d.sink(debeziumSink, replica())
	first.put(withValue("t", numeric(8, 2)).row(1, decimal("1.50")))
	d.sink(debeziumSink, replica()).put(withValue("t", numeric(12, 6)).row(2, decimal("0.000001")))
	first.put(withValue("t", numeric(9, 3)).row(3, decimal("0.001")))
	d.want("SELECT v FROM t ORDER BY id", "1.500000 0.000001 0.001000")
	first.wantWarnings()
}

// The sink alters neither a user's column, nor its own without schema evolution.
func foreignColumns(d *db) {
	d.exec("CREATE TABLE theirs (id bigint PRIMARY KEY, v decimal(8,2) NOT NULL)")
	d.sink(debeziumSink, replica()).put(withValue("ours", numeric(8, 2)).row(1, decimal("1.50")))
	for table, evolution := range map[string]string{"theirs": "basic", "ours": "none"} {
		w := d.sink(debeziumSink, replica(), props{"schema.evolution": evolution})
		t := withValue(table, numeric(12, 4))
		w.put(t.row(1, decimal("1.5000")))
		w.wantWarnings()
		d.wantError(w.try(t.row(2, decimal("0.0049"))), "table "+d.pick("", d.name+".", "")+table+`: column "v"`)
		d.sink(debeziumSink, replica(), inexact(), props{"schema.evolution": evolution}).
			put(t.row(2, decimal("0.0049")), t.row(3, decimal("0.0051")))
		d.want("SELECT v FROM "+table+" ORDER BY id", "1.50 0.00 0.01")
	}
	w := d.sink(debeziumSink, replica())
	t := withValue("theirs", numeric(12, 4))
	d.wantError(w.try(t.row(4, nil)), "null")

	// A column that the user has just widened causes no error.
	w.put(t.row(1, decimal("1.5000")))
	d.exec("ALTER TABLE theirs " + d.pick("ALTER v TYPE", "MODIFY v", "") + " decimal(12,4)")
	w.put(t.row(2, decimal("0.0049")))
	d.want("SELECT v FROM theirs WHERE id = 2", "0.0049")
	w.wantWarnings()
}

// PostgreSQL does not change the type of a column that a view uses.
func blockedWidening(d *db) {
	w := d.sink(debeziumSink, replica())
	price := connect.Field{Name: "v", Schema: numeric(8, 2)}
	w.put(newTopic("t", field("id", connect.TypeInt64), price).row(1, decimal("1.50")))
	d.exec("CREATE VIEW prices AS SELECT v FROM t")
	t := withValue("t", numeric(12, 4))
	w.put(t.row(2, decimal("2.5000")), t.row(3, nil))
	d.want("SELECT v FROM t ORDER BY id", "1.50 2.50 NULL")
	w.wantWarnings(`cannot widen column "v"`)
	d.wantError(w.try(t.row(4, decimal("2.5001"))), "rounds or cuts")
}

// MODIFY keeps a key's collation and a default, and sessionVariables do not end the strict mode.
func mysqlAttributes(d *db) {
	sized := func(length int) topic {
		note := varchar(length)
		note.Default = "x"
		return newTopic("t", named("id", varchar(length)), connect.Field{Name: "note", Schema: note})
	}
	w := d.sink(debeziumSink, replica(), props{"hibernate.connection.sessionVariables": "sql_mode=''"})
	w.put(sized(1).row("a", "a"), sized(2).row("A", "bb"), sized(3).row("ccc", "ccc"))
	d.exec("INSERT INTO t (id) VALUES ('d')")
	d.want("SELECT note FROM t ORDER BY note", "a bb ccc x")
	d.wantError(w.try(sized(3).row("e", "long")), "too long", "note")
	d.wantError(w.try(sized(3).row("long", "g")), "too long", "id")
}

// A column is added, filled and required before the sink sees it.
func requiredColumns(d *db) {
	for class, w := range d.bothSinks() {
		name := fmt.Sprint("t", class)
		id := required("id", connect.TypeInt64)
		code := required("code", connect.TypeInt64)
		w.put(newTopic(name, id).row(1), newTopic(name, id).row(2))
		w.put(newTopic(name, id, code).row(1, 10), newTopic(name, id, code).row(2, 20))
		d.want("SELECT id, code FROM "+name+" ORDER BY id", "1|10 2|20")
		w.wantWarnings()
		w.put(newTopic(name, id, code, required("unfilled", connect.TypeInt64)).row(1, 10, 7))
		w.wantWarnings(`column "unfilled" is required in the records, but null`)
	}
}

// One required column becomes optional, and another is dropped.
func nullableColumns(d *db) {
	for class, w := range d.bothSinks() {
		name := fmt.Sprint("t", class)
		id := required("id", connect.TypeInt64)
		t := newTopic(name, id, required("a", connect.TypeString), required("b", connect.TypeInt64))
		w.put(t.row(1, "a", 1), t.tombstone(9))
		d.wantError(w.try(t.row(2, "a", nil)), "b")
		w.put(newTopic(name, id, field("a", connect.TypeString), t.value.Fields[2]).row(2, nil, 2))
		w.put(newTopic(name, id, field("a", connect.TypeString)).row(3, "c"))
		d.want("SELECT * FROM "+name+" ORDER BY id", "1|a|1 2|NULL|2 3|c|NULL")
		w.wantWarnings()
	}
}

func inexact() props { return props{"ottla.inexact.values": "accept"} }

// Each value that the database would change without an error is a bad record.
func inexactValues(d *db) {
	text := &connect.Schema{Type: connect.TypeString}
	nanos := semantic(connect.TypeInt64, "time.NanoTimestamp")
	duration := semantic(connect.TypeInt64, "time.MicroDuration")
	interval := semantic(connect.TypeString, "time.Interval")
	for i, c := range []struct {
		column        string
		schema        *connect.Schema
		kept, changed any
	}{
		{"decimal(30,2)", text, "1.250", "1234567890123456.789"},
		{"double precision", &connect.Schema{Type: connect.TypeInt64}, int64(1) << 53, int64(1)<<53 + 1},
		{d.pick("real", "float", ""), &connect.Schema{Type: connect.TypeFloat64}, 0.1, 0.123456789},
		{d.pick("int", "int", ""), numeric(5, 1), decimal("1.0"), decimal("1.5")},
		{d.pick("varchar(2)", "varchar(2)", ""), text, "é ", "ab "},
		{"time(6)", semantic(connect.TypeInt64, "time.NanoTime"), int64(1000), int64(1001)},
		{d.pick("timestamp", "datetime(6)", "text"), nanos, int64(0), int64(1)},
		{d.pick("timestamp(0)", "datetime", ""), semantic(connect.TypeInt64, "time.Timestamp"), int64(1000), int64(1)},
		{d.pick("interval(3)", "", ""), duration, int64(-1000), int64(1001)},
		{d.pick("interval(1)", "", ""), interval, "P1Y2M3DT4H5M6.7S", "P1Y2M3DT4H5M6.78S"},
		{d.pick("interval day to minute", "", ""), duration, int64(3660e6), int64(61e6)},
		{d.pick("interval year to month", "", ""), interval, "P1Y2M0DT0H0M0S", "P1Y2M3DT0H0M0S"},
		{d.pick("time", "time", ""), semantic(connect.TypeInt64, "time.Timestamp"), int64(1000), int64(86_401_000)},
		{
			d.pick("numeric(5,1)[]", "", ""), &connect.Schema{Type: connect.TypeArray, Value: numeric(5, 2)},
			[]any{decimal("1.50"), nil},
			[]any{decimal("1.50"), decimal("1.55")},
		},
	} {
		if c.column == "" {
			continue
		}
		t := withValue(fmt.Sprint("t", i), c.schema)
		d.exec("CREATE TABLE " + t.name + " (id bigint PRIMARY KEY, v " + c.column + ")")
		w := d.sink(debeziumSink, replica())
		w.put(t.row(1, c.kept))
		d.wantError(w.try(t.row(2, c.changed)), t.name+`: column "v"`, "ottla.inexact.values=accept")
		w.Tolerate = true
		w.put(t.row(2, c.changed), t.row(3, c.kept))
		d.sink(debeziumSink, replica(), inexact()).put(t.row(4, c.changed))
		d.want("SELECT id FROM "+t.name+" ORDER BY id", "1 3 4")
	}
}

// A column of the sink's own type rejects a value that it cannot hold, unless the config asks for a warning.
func createdColumns(d *db) {
	number := semantic(connect.TypeStruct, "data.VariableScaleDecimal")
	number.Fields = []connect.Field{field("scale", connect.TypeInt32), field("value", connect.TypeBytes)}
	variable := func(text string) *connect.Struct {
		return &connect.Struct{Schema: number, Values: []any{int32(decimal(text).Scale), decimal(text).Bytes()}}
	}
	zoned := semantic(connect.TypeString, "time.ZonedTimestamp")
	const infinity = int64(9223372036825200000)
	for _, c := range []struct {
		schema         *connect.Schema
		kept, extreme  any
		extremeIsExact string // the dialects
	}{
		{semantic(connect.TypeInt32, "time.Date"), int32(1), int32(-2147472691), "postgres"},
		{semantic(connect.TypeInt64, "time.MicroTimestamp"), int64(1)<<40 + 1, infinity, "postgres"},
		{zoned, "2024-01-02T03:04:05.678901Z", "infinity", "postgres"},
		{connect.TimestampSchema(), time.UnixMilli(1 << 40), time.UnixMilli(infinity), "postgres"},
		{semantic(connect.TypeInt64, "time.NanoTime"), int64(1000), int64(1001), ""},
		{number, variable("19.99"), variable("0.33333333333333333333"), "postgres mysql sqlite"},
		{number, variable("19.99"), variable("0." + strings.Repeat("3", 31)), "postgres sqlite"},
		{numeric(30, 2), decimal("19.99"), decimal("12345678901234567.89"), "postgres mysql sqlite"},
		{&connect.Schema{Type: connect.TypeFloat32}, float32(0.1), float32(1.0 / 3), "postgres mysql sqlite"},
	} {
		t := withValue("t", c.schema)
		w := d.sink(debeziumSink, replica(), props{"ottla.warn.inexact.values": "true"})
		w.put(t.row(1, c.kept))
		w.wantLoss("", "")
		w.put(t.row(2, c.extreme))
		if strings.Contains(c.extremeIsExact, d.dialect) {
			w.wantLoss("", "")
		} else {
			w.wantLoss("rounded", `column "v"`)
			strict := d.sink(debeziumSink, replica())
			d.wantError(strict.try(t.row(3, c.extreme)), "ottla.inexact.values=accept")
		}
		d.want("SELECT count(*) FROM t", "2")
		d.exec("DROP TABLE t")
	}
}
