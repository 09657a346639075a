package logical

import (
	"math"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/internal/data/change"
)

func TestEachLogicalTypeIsReadableWithoutItsSchema(t *testing.T) {
	of := func(t connect.Type, name string) *connect.Schema {
		return &connect.Schema{Type: t, Name: debeziumPrefix + name, Optional: true}
	}
	numeric := of(connect.TypeStruct, "data.VariableScaleDecimal")
	numeric.Fields = []connect.Field{{Name: "scale"}, {Name: "value"}}
	number := func(scale int32, unscaled string) any {
		return &connect.Struct{Schema: numeric, Values: []any{scale, []byte(unscaled)}}
	}
	bits := of(connect.TypeBytes, "data.Bits")
	bits.Parameters = []connect.Parameter{{Name: "length", Value: "4"}}
	date := of(connect.TypeInt32, "time.Date")
	for _, c := range []struct {
		schema *connect.Schema
		value  any
		want   string
	}{
		{numeric, number(2, "\x04\xe2"), `12.50`},
		{numeric, nil, `null`},
		{numeric, number(0, change.DefaultPlaceholder), `"` + change.DefaultPlaceholder + `"`},
		{numeric, exactvalue.Value{Text: "NaN"}, `"NaN"`},
		{numeric, exactvalue.Value{StandIn: number(1, "\x0f"), Text: "1.50", Equivalent: true}, `1.50`},
		{date, int32(2), `"1970-01-03"`},
		{&connect.Schema{Type: connect.TypeArray, Value: date}, []any{int32(0), nil}, `["1970-01-01",null]`},
		{of(connect.TypeInt64, "time.Timestamp"), int64(1500), `"1970-01-01T00:00:01.5Z"`},
		{of(connect.TypeInt64, "time.MicroTimestamp"), int64(1500), `"1970-01-01T00:00:00.0015Z"`},
		{of(connect.TypeInt64, "time.MicroTimestamp"), int64(math.MinInt64), `"-infinity"`},
		{of(connect.TypeInt64, "time.NanoTimestamp"), int64(1501), `"1970-01-01T00:00:00.000001501Z"`},
		{of(connect.TypeString, "time.ZonedTimestamp"), "2026-11-01T10:00:00Z", `"2026-11-01T10:00:00Z"`},
		{of(connect.TypeInt32, "time.Time"), int32(1000), `"00:00:01"`},
		{of(connect.TypeInt64, "time.MicroTime"), int64(1), `"00:00:00.000001"`},
		{of(connect.TypeInt64, "time.MicroDuration"), int64(90_000_000_000), `"25:00:00"`},
		{of(connect.TypeInt32, "time.Year"), int32(2027), `2027`},
		{bits, []byte{5}, `"0101"`},
		{
			connect.TimestampSchema().AsOptional(),
			exactvalue.Value{Text: "2027-01-05 10:00:00.123456"},
			`"2027-01-05T10:00:00.123456Z"`,
		},
	} {
		row := &connect.Schema{Type: connect.TypeStruct, Fields: []connect.Field{{Name: "v", Schema: c.schema}}}
		r := &connect.SinkRecord{Record: connect.Record{ValueSchema: row}}
		r.Value = connect.NewStruct(row).Set("v", c.value)
		exactvalue.Detach(&r.Record)
		converter := Converter{Selects: func([]string, *connect.Schema) bool { return true }}
		converted, err := converter.Record(r)
		if err != nil {
			t.Fatalf("%s: %v", c.schema.Name, err)
		}
		got, err := convert.AppendJSON(nil, converted.ValueSchema, converted.Value)
		if want := `{"v":` + c.want + `}`; string(got) != want || err != nil {
			t.Errorf("%s: got %s and the error %v, want %s", c.schema.Name, got, err, want)
		}
	}
}
