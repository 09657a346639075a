package connect_test

import (
	"encoding/json"
	"math"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/connect"
)

func TestMarshalWritesEveryKindOfValue(t *testing.T) {
	day := time.Date(2024, 3, 1, 0, 0, 0, 0, time.UTC)
	point := connect.NewStruct(structOf(of(connect.TypeInt8))).Set("f", int8(1))
	for _, c := range []struct {
		schema *connect.Schema
		value  any
		want   string
	}{
		{&connect.Schema{Type: connect.TypeInt8, Optional: true, Default: int8(1)}, nil, `null`},
		{nil, []any{int16(-1), int64(math.MaxInt64), float32(0.1), 2.0, true}, `[-1,9223372036854775807,0.1,2,true]`},
		{nil, []any{math.NaN(), float32(math.Inf(-1))}, `["NaN","-Infinity"]`},
		{nil, []any{"a\"\n", []byte("abc"), (*connect.Struct)(nil), point}, `["a\"\n","YWJj",null,{"f":1}]`},
		{connect.DecimalSchema(3), decimal(-50, 3), `-0.050`},
		{connect.TimestampSchema(), day.Add(time.Millisecond), `"2024-03-01T00:00:00.001Z"`},
		{connect.TimestampSchema(), day.AddDate(10000, 0, 0), `"12024-03-01T00:00:00Z"`},
		{arrayOf(connect.DateSchema()), []any{day.In(time.FixedZone("", -3600))}, `["2024-03-01"]`},
		{connect.TimeSchema(), time.UnixMilli(1500), `"00:00:01.5"`},
		{connect.TimeSchema(), time.Unix(86400, 0), `"24:00:00"`},
		{nil, connect.Map{{Key: "z", Value: connect.Map{}}, {Key: "a", Value: []any{}}}, `{"z":{},"a":[]}`},
		{nil, connect.Map{{Key: int32(7)}, {Key: true}, {}}, `{"7":null,"true":null,"null":null}`},
		{nil, connect.Map{{Key: point, Value: map[string]int{"a": 1}}}, `{"{\"f\":1}":{"a":1}}`},
		{
			mapOf(connect.DateSchema(), connect.DateSchema()),
			connect.Map{{Key: day, Value: day}},
			`{"2024-03-01":"2024-03-01"}`,
		},
	} {
		if got := marshal(t, connect.NewStruct(structOf(c.schema)).Set("f", c.value)); got != `{"f":`+c.want+`}` {
			t.Errorf("got %s, want the field %s", got, c.want)
		}
	}
	if got := marshal(t, []any{decimal(1250, 2), connect.Map{{Key: "a"}}}); got != `[12.50,{"a":null}]` {
		t.Errorf("outside of a struct: got %s", got)
	}
}

func TestMarshalRejectsWhatJSONCannotHold(t *testing.T) {
	loop := connect.Map{{Key: "a"}}
	loop[0].Value = object{"b": loop}
	var key any = "k"
	for range 50 {
		key = connect.Map{{Key: key}}
	}
	for want, value := range map[string]any{
		`"1": two keys have this name`: connect.Map{{Key: "1"}, {Key: int8(1)}},
		"the value contains itself":    loop,
		"at most 10 levels":            key,
		"create it with NewStruct":     &connect.Struct{},
	} {
		if _, err := json.Marshal(value); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got the error %v, want %s", err, want)
		}
	}
}

func TestADecimalIsUnmarshaledWithAllDigits(t *testing.T) {
	var got []connect.Decimal
	err := json.Unmarshal([]byte(`[0.12345678901234567890, "-1.50", null, {"Unscaled":125,"Scale":1}]`), &got)
	if text := marshal(t, got); err != nil || text != `[0.12345678901234567890,-1.50,0,12.5]` {
		t.Errorf("got %s and the error %v", text, err)
	}
}
