package sink

import (
	"math"
	"math/big"
	"reflect"
	"testing"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/jdbc/internal/database"
)

func TestAValueIsConvertedForItsColumn(t *testing.T) {
	const (
		pg     = database.Postgres
		my     = database.MySQL
		sqlite = database.SQLite
	)
	texts := &connect.Schema{Type: connect.TypeArray, Value: optional(connect.TypeString)}
	price := connect.Decimal{Unscaled: big.NewInt(-1250), Scale: 2}
	instant := time.Date(2024, 2, 29, 1, 2, 3, 4e6, time.UTC)
	days := debeziumSchema(connect.TypeInt32, "time.Date")
	clock := debeziumSchema(connect.TypeInt64, "time.MicroTime")
	micros := debeziumSchema(connect.TypeInt64, "time.MicroTimestamp")
	zoned := debeziumSchema(connect.TypeString, "time.ZonedTimestamp")
	for name, c := range map[string]struct {
		debezium bool
		dialect  database.Dialect
		column   string
		schema   *connect.Schema
		value    any
		want     any // nil if the value is an error
	}{
		"integer":           {false, pg, "int4", required(connect.TypeInt16), int16(7), int64(7)},
		"integer as text":   {false, my, "varchar", required(connect.TypeInt16), int16(7), "7"},
		"boolean as number": {false, my, "tinyint", required(connect.TypeBoolean), true, int64(1)},
		"boolean as text":   {false, my, "text", required(connect.TypeBoolean), true, "true"},
		"float as double":   {false, pg, "float8", required(connect.TypeFloat32), float32(0.1), 0.1},
		"NaN":               {false, my, "double", required(connect.TypeFloat64), math.NaN(), nil},
		"empty bytes":       {false, pg, "bytea", required(connect.TypeBytes), []byte(nil), []byte{}},
		"decimal":           {false, pg, "numeric", connect.DecimalSchema(2), price, "-12.50"},
		"array":             {false, pg, "text[]", texts, []any{`a"b`, nil}, `{"a\"b",NULL}`},
		"array as JSON":     {false, my, "json", texts, []any{`a"b`, nil}, `["a\"b",null]`},
		"wrong Go type":     {false, pg, "timestamp", connect.TimestampSchema(), "noon", nil},

		"timestamp":           {false, my, "datetime", connect.TimestampSchema(), instant, "2024-02-29 01:02:03.004"},
		"timestamp in SQLite": {false, sqlite, "numeric", connect.TimestampSchema(), instant, instant.UnixMilli()},
		"days in Confluent's": {false, pg, "int4", days, int32(19782), int64(19782)},
		"days":                {true, pg, "date", days, int32(19782), "2024-02-29"},
		"time of day":         {true, pg, "time", clock, int64(3723000004), "01:02:03.000004"},
		"before 1970":         {true, my, "datetime", micros, int64(-1), "1969-12-31 23:59:59.999999"},
		"infinity":            {true, pg, "timestamp", micros, int64(math.MaxInt64), "infinity"},
		"infinity in MySQL":   {true, my, "datetime", micros, int64(math.MaxInt64), "9999-12-31 23:59:59"},
		"zone offset":         {true, my, "datetime", zoned, "2024-03-01T01:00:00+02:00", "2024-02-29 23:00:00"},
	} {
		column := &database.Column{Type: c.column, FullType: c.column}
		converter, err := newMapper(t, c.debezium, c.dialect).codec(c.schema, column)
		check(t, err)
		got, err := converter.encode(c.value)
		if (err != nil) != (c.want == nil) || !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %#v and the error %v, want %#v", name, got, err, c.want)
		}
	}
}

func TestAParameterIsCastWhereTheDialectNeedsIt(t *testing.T) {
	zoned := debeziumSchema(connect.TypeString, "time.ZonedTimestamp")
	for _, c := range []struct {
		dialect      database.Dialect
		schema       *connect.Schema
		column, full string
		want         string
	}{
		{database.Postgres, required(connect.TypeString), "uuid", "uuid", "?::uuid"},
		{database.Postgres, required(connect.TypeFloat64), "int4", "integer", "?::numeric"},
		{database.MySQL, connect.DecimalSchema(2), "decimal", "decimal(30,4)", "CAST(? AS DECIMAL(65,4))"},
		{database.MySQL, zoned, "timestamp", "timestamp", "CONVERT_TZ(?, '+00:00', @@session.time_zone)"},
		{database.MySQL, zoned, "datetime", "datetime", "?"},
		{database.SQLite, connect.DecimalSchema(2), "decimal", "decimal(30,4)", "?"},
	} {
		got, err := newMapper(t, true, c.dialect).codec(c.schema, &database.Column{Type: c.column, FullType: c.full})
		if got.expr != c.want || err != nil {
			t.Errorf("%s in %v: got %q and the error %v, want %q", c.full, c.dialect, got.expr, err, c.want)
		}
	}
}

// A Put converts common values on a path of their own, so this test checks what reaches the table.
func TestValuesKeepTheirMeaningInSQLite(t *testing.T) {
	for name, c := range map[string]struct {
		schema *connect.Schema
		value  any
		want   string // as an SQL literal
	}{
		"largest integer":  {required(connect.TypeInt64), int64(math.MaxInt64), "9223372036854775807"},
		"boolean":          {required(connect.TypeBoolean), true, "1"},
		"float":            {required(connect.TypeFloat32), float32(0.1), "0.1"},
		"text with quotes": {required(connect.TypeString), "it's", "'it''s'"},
		"empty text":       {optional(connect.TypeString), "", "''"},
		"bytes":            {required(connect.TypeBytes), []byte{0, 255}, "X'00FF'"},
		"null":             {&connect.Schema{Type: connect.TypeInt32, Optional: true, Default: int32(5)}, nil, "NULL"},
		"default":          {&connect.Schema{Type: connect.TypeInt32, Default: int32(5)}, nil, "5"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, Confluent(), props{"auto.create": "true"})
			check(t, r.put(newPeople(connect.Field{Name: "v", Schema: c.schema}).row(1, "a", c.value)))
			r.want("SELECT quote(v) FROM people", c.want)
		})
	}
}
