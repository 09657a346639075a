package rows

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/datafile"
)

func named(t connect.Type, name string) *connect.Schema { return &connect.Schema{Type: t, Name: name} }

func decimalOf(text string) connect.Decimal {
	d, err := connect.ParseDecimal(text)
	if err != nil {
		panic(err)
	}
	return d
}

func TestValuesAreConvertedExactlyOrRejected(t *testing.T) {
	micros := named(connect.TypeInt64, debeziumMicroTimestamp)
	nanos := named(connect.TypeInt64, debeziumNanoTimestamp)
	for _, c := range []struct {
		column string
		schema *connect.Schema
		value  any
		want   string // the value, or a part of the error
	}{
		{"int", nil, int64(math.MaxInt32 + 1), `"v" of type INT64 does not fit its column of type int: ` + outOfRange},
		{"int", nil, "-12", "-12"},
		{"long", nil, 3.0, "3"},
		{"long", nil, 3.5, wouldRound},
		{"long", nil, 1e19, outOfRange},
		{"long", nil, math.NaN(), notANumber},
		{"long", nil, "1e99999", outOfRange},
		{"long", nil, true, "BOOLEAN does not fit"},
		{"long", micros, int64(7), "7"},
		{"long", nil, connect.Map{{Key: "$numberLong", Value: "5000000000"}}, "5000000000"},
		{"string", micros, int64(7), "1970-01-01T00:00:00.000007Z"},
		{"string", named(connect.TypeInt64, "io.debezium.time.MicroDuration"), int64(5400e6), "01:30:00"},
		{"double", nil, decimalOf("1.123456789012345678"), useString},
		{"float", nil, 0.1, "0.1"},
		{"float", nil, 0.1234567891, wouldRound},
		{"float", nil, 1e300, outOfRange},
		{"float", nil, 1e-300, wouldRound},
		{"float", nil, int64(1<<24 + 1), wouldRound},
		{"double", nil, int64(1<<53 + 1), wouldRound},
		{"double", nil, int64(math.MaxInt64), wouldRound},
		{"double", nil, "NaN", "NaN"},
		{"double", nil, decimalOf("2.50"), "2.5"},
		{"double", nil, decimalOf("0.10000000000000001"), "0.1"},
		{"double", nil, decimalOf("1.123456789012345678"), "or set ottla.inexact.values=accept"},
		{"decimal(4,2)", nil, 19.99, "1999"},
		{"decimal(4,2)", nil, decimalOf("1.2300"), "123"},
		{"decimal(4,2)", nil, decimalOf("1.005"), wouldRound},
		{"decimal(4,2)", nil, int64(-100), outOfRange},
		{"decimal(38,0)", nil, "-" + strings.Repeat("9", 38), "-" + strings.Repeat("9", 38)},
		{"boolean", nil, "yes", invalidText},
		{"string", nil, connect.Map{{Key: "a", Value: []any{int64(1), nil}}}, `{"a":[1,null]}`},
		{"string", nil, "\xff", "not valid UTF-8"},
		{"binary", nil, "AQI=", "[1 2]"},
		{"fixed[3]", nil, []byte{1}, "the value has 1 bytes"},
		{"uuid", nil, "00000000-0000-0000-0000-0000000000ff", "[0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 255]"},
		{"date", nil, "1969-12-31", "-1"},
		{"date", nil, "2023-02-29", invalidText},
		{"date", nil, int64(1_700_000_000), "out of range as days"},
		{"date", connect.TimestampSchema(), time.Unix(1, 0), "the time of day would be lost"},
		{"date", micros, int64(7), "MicroTimestamp) does not fit"},
		{"time", nil, "00:00:01.5", "1500000"},
		{"time", named(connect.TypeInt64, debeziumMicroTime), int64(-1), "not a time of day"},
		{"timestamptz", nil, int64(1500), "1500000"},
		{"timestamptz", nil, int64(1_700_000_000_000_000), "out of range as milliseconds"},
		{"timestamptz", micros, int64(1_700_000_000_000_001), "1700000000000001"},
		{"timestamptz", nanos, int64(2000), "2"},
		{"timestamptz", nanos, int64(2001), wouldRound},
		{"timestamptz", nil, "1970-01-01 02:00:00.260514+0200", "260514"},
		{"timestamptz", nil, "1970-01-01T00:00:00.0000001Z", wouldRound},
		{"timestamptz", nil, "1970-01-01T00:00:00.0000000001Z", invalidText},
		{"timestamptz", nil, "+10000-01-01T00:00:00Z", "253402300800000000"},
		{"timestamptz", nil, "-0001-01-01T00:00:00Z", "-62198755200000000"},
		{"timestamptz", nil, "infinity", "9223372036854775807"},
		{"timestamp", connect.TimestampSchema(), time.UnixMilli(minusInfinityMillis), "-9223372036854775807"},
		{"timestamp", nil, "", invalidText},
	} {
		columnType, err := iceberg.ParseType(c.column)
		if err != nil {
			t.Fatal(err)
		}
		schema := &iceberg.Schema{Fields: []iceberg.Field{{ID: 1, Name: "v", Type: columnType}}}
		fields := []connect.Field{{Name: "v", Schema: c.schema}}
		record := &connect.Schema{Type: connect.TypeStruct, Fields: fields}
		value := &connect.Struct{Schema: record, Values: []any{c.value}}
		row, err := NewRoot(schema, Rules{}).AppendRow(nil, nil, value)
		isError := strings.Contains(c.want, " ") && c.want[0] != '['
		switch {
		case err != nil && (!isError || !strings.Contains(err.Error(), c.want)):
			t.Errorf("%v as %s: %v, want %s", c.value, c.column, err, c.want)
		case err == nil && fmt.Sprint(datafile.Decode(schema, row)[0]) != c.want:
			t.Errorf("%v as %s: got %v, want %s", c.value, c.column, datafile.Decode(schema, row)[0], c.want)
		}
	}
}
