package transform

import (
	"math"
	"math/big"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/internal/badrecord"
)

// wantOnlyChangedRejected applies the class for values. Package oracle compares the results with Java's.
func wantOnlyChangedRejected(t *testing.T, classes []plugin, properties map[string]string, kept, changed []any) {
	t.Helper()
	transform := connecttest.New(t, classes[1], properties)
	for _, value := range kept {
		if _, err := transform.Apply(&connect.Record{Value: value}, nil); err != nil {
			t.Errorf("%v, %v: %v", properties, value, err)
		}
	}
	for _, value := range changed {
		_, err := transform.Apply(&connect.Record{Value: value}, nil)
		if err == nil || !strings.Contains(err.Error(), badrecord.AcceptInexact) {
			t.Errorf("%v, %v: got the error %v, want one that names the property", properties, value, err)
		}
	}
}

func TestCastRejectsWhatItsTypeCannotHold(t *testing.T) {
	huge := connect.Decimal{Unscaled: new(big.Int).Lsh(big.NewInt(1), 64)}
	half := connect.Decimal{Unscaled: big.NewInt(5), Scale: 1}
	for to, c := range map[string]struct{ kept, changed []any }{
		"int8": {
			[]any{int64(-128), 127.9, true, "7", half}, []any{int16(128), int64(-129), 128.0, math.NaN(), huge},
		},
		"int32":   {[]any{int64(math.MaxInt32)}, []any{int64(1) << 31, 3e9, float32(math.Inf(-1))}},
		"int64":   {[]any{float64(math.MinInt64)}, []any{float64(1 << 63), huge}},
		"float32": {[]any{0.1, int64(math.MaxInt64), math.Inf(1), math.NaN(), "-Infinity"}, []any{1e39, "1e39"}},
		"float64": {[]any{huge}, []any{"1e400"}},
		"boolean": {[]any{"TRUE", "false", int8(2), 0.0, 1e30}, []any{"yes", "1", "", math.NaN(), huge}},
	} {
		wantOnlyChangedRejected(t, cast(), map[string]string{"spec": to}, c.kept, c.changed)
	}
}

func TestTimestampConverterGivesNoOtherTime(t *testing.T) {
	for format, c := range map[string]struct{ kept, changed []any }{
		"yyyy-MM-dd":   {[]any{"2024-02-29", "2024-2-9T10:00"}, []any{"2023-02-29", "2024-13-01", "2024-01-00"}},
		"yyyy-DDD":     {[]any{"2024-366"}, []any{"2023-366"}},
		"HH:mm:ss.SSS": {[]any{"24:00:00.0", "23:59:60.999"}, []any{"24:01:00.0", "01:60:00.0", "01:02:03.4"}},
		"ss.SSSSSS":    {[]any{"01.000000"}, []any{"01.123456", "01.000123"}},
		"hh:mm a":      {[]any{"12:30 PM"}, []any{"13:30 PM", int64(math.MaxInt64)}},
		"yyyy":         {[]any{"2262"}, []any{"2263"}},
	} {
		properties := map[string]string{"format": format, "target.type": "unix", "unix.precision": "seconds"}
		if format == "yyyy" {
			properties["unix.precision"] = "nanoseconds"
		}
		wantOnlyChangedRejected(t, timestampConverter(), properties, c.kept, c.changed)
	}
}
