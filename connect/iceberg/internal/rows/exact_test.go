package rows

import (
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/datafile"
)

func TestAColumnHoldsAnExactValueOrRejectsIt(t *testing.T) {
	duration := named(connect.TypeInt64, "io.debezium.time.MicroDuration")
	bits := named(connect.TypeBytes, "io.debezium.data.Bits")
	nan := exactvalue.Value{Text: "NaN"}
	month := exactvalue.Value{StandIn: int64(7), Text: "1 mon"}
	day := exactvalue.Value{StandIn: int64(7), Text: "1 day", Equivalent: true}
	for _, c := range []struct {
		column        string
		schema        *connect.Schema
		value         exactvalue.Value
		want, standIn string // standIn is set if the value is rejected
	}{
		{"string", connect.DecimalSchema(2).AsOptional(), nan, "NaN", ""},
		{"double", connect.DecimalSchema(2).AsOptional(), nan, "NaN", ""},
		{"decimal(38,2)", connect.DecimalSchema(2).AsOptional(), nan, "", "<nil>"},
		{"string", duration, month, "1 mon", ""},
		{"string", duration, day, "1 day", ""},
		{"long", duration, month, "", "7"},
		{"long", duration, day, "7", ""},
		{"binary", bits, exactvalue.Value{StandIn: []byte{2}, Text: "0010"}, "", "[2]"},
		{"long", nil, exactvalue.Value{StandIn: int64(-1), Text: "18446744073709551615"}, "", "-1"},
		{"timestamptz", connect.TimestampSchema(), exactvalue.Value{Text: "1970-01-01 00:00:01.123456"}, "1123456", ""},
	} {
		columnType, err := iceberg.ParseType(c.column)
		if err != nil {
			t.Fatal(err)
		}
		schema := &iceberg.Schema{Fields: []iceberg.Field{{ID: 1, Name: "v", Type: columnType}}}
		row, err := NewRoot(schema, Rules{}).Child(0).Append(nil, c.schema, c.value)
		if c.standIn != "" {
			if !strings.Contains(fmt.Sprint(err), "ottla.stand.ins=accept") {
				t.Errorf("%s as %s: got the error %v", c.value.Text, c.column, err)
			}
			row, err = NewRoot(schema, Rules{AcceptStandIns: true}).Child(0).Append(nil, c.schema, c.value)
		}
		if err != nil || fmt.Sprint(datafile.Decode(schema, row)[0]) != c.want+c.standIn {
			t.Errorf("%s as %s: got %v, %v, want %s", c.value.Text, c.column, row, err, c.want+c.standIn)
		}
	}
}
