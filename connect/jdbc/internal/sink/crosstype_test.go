package sink

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// compat/pipeline has the same kinds of columns with real databases.

const (
	testUUID = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a00"
	testHex  = "a0eebc999c0b4ef8bb6d6bb9bd380a00"
	testRaw  = "\xa0\xee\xbc\x99\x9c\x0b\x4e\xf8\xbb\x6d\x6b\xb9\xbd\x38\x0a\x00"
)

// replicaColumn returns the mapper of a replica, and the column jobs.c with a type and a unit, which may be 0.
func replicaColumn(t *testing.T, d database.Dialect, sqlType string, unit time.Duration) (mapper, *database.Column) {
	m := newMapper(t, true, d)
	m.replica = true
	m.units = map[string]time.Duration{"jobs.c": unit}
	name, _, _ := strings.Cut(sqlType, "(")
	column := &database.Column{Name: "c", Type: name, FullType: sqlType, SizedType: sqlType}
	column.Table = database.TableID{Schema: "public", Name: "jobs"}
	return m, column
}

func TestAValueReadsBackFromAColumnOfAnotherType(t *testing.T) {
	const (
		pg = database.Postgres
		my = database.MySQL
	)
	number := required(connect.TypeInt64)
	text := required(connect.TypeString)
	raw := required(connect.TypeBytes)
	uuid := debeziumSchema(connect.TypeString, "data.Uuid")
	interval := debeziumSchema(connect.TypeString, "time.Interval")
	instant := debeziumSchema(connect.TypeString, "time.ZonedTimestamp")
	micros := debeziumSchema(connect.TypeInt64, "time.MicroDuration")
	dates := &connect.Schema{Type: connect.TypeArray, Value: debeziumSchema(connect.TypeInt32, "time.Date")}
	bits := debeziumSchema(connect.TypeBytes, "data.Bits")
	bits.Parameters = []connect.Parameter{{Name: "length", Value: "10"}}
	for _, c := range []struct {
		dialect database.Dialect
		column  string
		unit    time.Duration
		schema  *connect.Schema
		value   any
		bound   any
		// The texts that the database returns for the value, and for a wrong conversion.
		right, wrong string
	}{
		{pg, "interval", time.Microsecond, number, int64(259200e6), "P3DT0H0M0.000000S", "3 days", "72000000:00:00"},
		{pg, "interval", time.Second, text, "-60.5", "P0DT0H-1M-0.500000S", "-00:01:00.5", "-00:00:59.5"},
		{my, "datetime", time.Second, number, int64(-1), "1969-12-31 23:59:59", "1969-12-31 23:59:59", "1970-01-01"},
		{my, "bigint", time.Second, interval, "P0Y0M1DT0H0M1S", int64(86401), "86401", "86401000"},
		{my, "bigint", time.Second, instant, "1970-01-01T02:00:00+01:00", int64(3600), "3600", "7200"},
		{my, "time", 0, micros, int64(101112), "00:00:00.101112", "00:00:00.101112", "10:11:12"},
		{my, "char(32)", 0, uuid, testUUID, testHex, testHex, testUUID[:32]},
		{my, "binary(16)", 0, uuid, testUUID, []byte(testRaw), testRaw, testUUID[:16]},
		{pg, "uuid", 0, raw, []byte(testRaw), testHex, testUUID, strings.Repeat("0", 32)},
		{pg, "text", 0, raw, []byte("abc"), "abc", "abc", `\x616263`},
		{pg, "bytea", 0, text, `\x41`, []byte(`\x41`), `\x5c783431`, `\x41`},
		{pg, "bit(4)", 0, number, int64(10), "1010", "1010", "0010"},
		{pg, "bit(10)", 0, bits, []byte{2, 1}, "0100000010", "0100000010", "1000000001"},
		{pg, "bytea", 0, bits, []byte{1}, []byte{0, 1}, `\x0001`, `\x0100`},
		{my, "int", 0, bits, []byte{2, 1}, "258", "258", "513"},
		{my, "enum('1','0')", 0, number, int64(0), "0", "0", "1"},
		{my, "json", 0, dates, []any{int32(1), nil}, `["1970-01-02",null]`, `["1970-01-02", null]`, `[2, null]`},
	} {
		m, column := replicaColumn(t, c.dialect, c.column, c.unit)
		converter, err := m.codec(c.schema, column)
		check(t, err)
		bound, err := converter.encode(c.value)
		if !reflect.DeepEqual(bound, c.bound) || err != nil {
			t.Errorf("%v in %s: got %#v and the error %v, want %#v", c.value, c.column, bound, err, c.bound)
		}
		if r := m.misreadingOf(c.schema, column); r.test != nil && r.test(bound) {
			t.Errorf("%v in %s is rejected", c.value, c.column)
		}
		for stored, want := range map[string]bool{c.right: true, c.wrong: false} {
			if m.meaningTestOf(c.schema, column)(c.value, m.formOf(column).ofStored(stored)) != want {
				t.Errorf("%v in %s: a verification must find %q equal: %v", c.value, c.column, stored, want)
			}
		}
	}
}

func TestAValueThatItsColumnWouldMisreadHasARemedy(t *testing.T) {
	const (
		pg     = database.Postgres
		my     = database.MySQL
		unit   = "--set-target ottla.time.unit.jobs.c=microseconds"
		theirs = "the type that it has in the source"
	)
	number := required(connect.TypeInt64)
	text := required(connect.TypeString)
	clock := debeziumSchema(connect.TypeInt64, "time.MicroTime")
	for _, c := range []struct {
		dialect database.Dialect
		column  string
		schema  *connect.Schema
		bad     any
		good    any // nil if there is none
		remedy  string
	}{
		{pg, "interval", number, int64(259200e6), int64(0), unit},
		{pg, "interval", text, "1.5", "3 days", unit},
		{my, "date", number, int64(101112), int64(20240229), unit},
		{my, "bigint", debeziumSchema(connect.TypeString, "time.Interval"), "P3D", nil, unit},
		{my, "int", debeziumSchema(connect.TypeInt32, "time.Date"), int32(18263), nil, unit},
		{pg, "int8", clock, int64(36672e6), nil, unit},
		{my, "int", text, "007", "7", "a text type"},
		{pg, "numeric", text, "+49.5", "-0.50", "a text type"},
		{pg, "timestamp", text, "2020-01-01 10:00+02", "2020-01-01T10:00:00.5Z", "the type timestamptz"},
		{pg, "time", text, "10:00 PM PST", "10:00 PM", "the type timetz"},
		{my, "date", clock, int64(36672e6), nil, theirs},
		{my, "year", number, int64(5), int64(2005), theirs},
		{my, "bit(8)", text, "1", nil, theirs},
		{my, "enum('a','b')", text, "A", "a", "that label"},
		{pg, "time", clock, int64(-1), int64(86400e6), `ALTER COLUMN "c" TYPE interval`},
		{pg, "name", text, strings.Repeat("a", 64), "a", "the type text"},
		{pg, "bpchar(3)", text, "a", "abc", "the type varchar"},
		{my, "char(3)", text, "a ", "a", "the type varchar"},
		{my, "binary(2)", required(connect.TypeBytes), []byte{1}, []byte{1, 0}, "the type varbinary"},
	} {
		m, column := replicaColumn(t, c.dialect, c.column, 0)
		f := field{name: "c", schema: c.schema, column: column}
		f.codec, _ = m.codec(c.schema, column)
		// With the property, padding is an error too, so the sink needs no task for warnings.
		env := connecttest.Env(t, DebeziumProperties(),
			props{"connection.url": "jdbc:sqlite:unused", "ottla.inexact.values": "reject"})
		checkValue := newSink(m.settings, env, nil).exactnessCheck(database.Upsert, f, false)
		for remedy, value := range map[string]any{c.remedy: c.bad, "": c.good} {
			if value != nil {
				bound, err := f.encode(value)
				check(t, err)
				wantError(t, checkValue(&connect.SinkRecord{}, value, bound), remedy)
			}
		}
	}
}

func TestANumberWithoutAUnitEqualsNoInterval(t *testing.T) {
	m, column := replicaColumn(t, database.Postgres, "interval", 0)
	if m.meaningTestOf(required(connect.TypeInt64), column)(int64(259200e6), "72000000:00:00") {
		t.Error("a verification takes the number for seconds")
	}
}

func TestAVerificationFindsAValueThatItsColumnHasMisread(t *testing.T) {
	text := required(connect.TypeString)
	date := debeziumSchema(connect.TypeInt32, "time.Date")
	for _, c := range []struct {
		column    string
		unit      time.Duration
		isManaged bool
		schema    *connect.Schema
		value     any
		stored    string
		isEqual   bool
	}{
		{column: "int4", schema: date, value: int32(18263), stored: "18263"},
		{column: "int4", unit: 24 * time.Hour, schema: date, value: int32(18263), stored: "18263", isEqual: true},
		{column: "int4", isManaged: true, schema: date, value: int32(18263), stored: "18263", isEqual: true},
		{column: "int4", schema: text, value: "007", stored: "7"},
		{column: "int4", schema: text, value: "7", stored: "7", isEqual: true},
		{column: "timestamp", schema: text, value: "2020-01-01 10:00+02", stored: "2020-01-01 10:00:00"},
		{column: "timestamp", schema: text, value: "2020-01-01 10:00", stored: "2020-01-01 10:00:00", isEqual: true},
	} {
		m, column := replicaColumn(t, database.Postgres, c.column, c.unit)
		column.Managed = c.isManaged
		means := m.meaningTestOf(c.schema, column)
		if isEqual := means == nil || means(c.value, c.stored); isEqual != c.isEqual {
			t.Errorf("%+v: a verification finds the values equal: %v", c, isEqual)
		}
		converter, err := m.codec(c.schema, column)
		check(t, err)
		bound, err := converter.encode(c.value)
		check(t, err)
		rejects := func(r misreading) bool { return r.test != nil && r.test(bound) }
		if (rejects(m.misreadingOf(c.schema, column)) || rejects(m.zoneOf(c.schema, column))) == c.isEqual {
			t.Errorf("%+v: the sink and the verification disagree", c)
		}
	}
}

func TestACharOfMySQLIsNotPaddedInAReplica(t *testing.T) {
	m, _ := replicaColumn(t, database.Postgres, "", 0)
	for source, want := range map[string]string{"CHAR": "varchar(39)", "BPCHAR": "char(39)"} {
		schema := &connect.Schema{Type: connect.TypeString, Parameters: []connect.Parameter{
			{Name: "__debezium.source.column.type", Value: source},
			{Name: "__debezium.source.column.length", Value: "39"},
		}}
		if got := m.columnType(schema, false); got != want {
			t.Errorf("%s: got %s, want %s", source, got, want)
		}
	}
}

func TestAStatedUnitAppliesToItsColumn(t *testing.T) {
	r := newRig(t, Debezium(), props{"ottla.time.unit.people.born": "days"},
		"CREATE TABLE people (id INTEGER, name TEXT, born DATE, other DATE)")
	days := required(connect.TypeInt64)
	topic := newPeople(connect.Field{Name: "born", Schema: days}, connect.Field{Name: "other", Schema: days})
	check(t, r.put(topic.row(1, "a", int64(19782), int64(19782))))
	r.want("SELECT +born, +other FROM people", "2024-02-29|19782")

	for name, problem := range map[string]string{"people.born": "it must be days", "born": "TABLE.COLUMN"} {
		env := connecttest.Env(t, DebeziumProperties(),
			props{"connection.url": "jdbc:sqlite:unused", unitPrefix + name: "weeks"})
		_, problems := debeziumSettings(env.Config)
		wantError(t, connect.Errors(problems), problem)
	}
}
