package value_test

import (
	"bytes"
	"cmp"
	"slices"
	"testing"

	"ottla.dev/ottla/internal/data/value"
)

// ascendingValues returns groups of equal values.
func ascendingValues(t *testing.T) [][]value.Value {
	as := func(kind value.Kind, text string) value.Value {
		v, ok := value.Cast(value.String(text), kind)
		if !ok {
			t.Fatalf("%q is no %s", text, kind)
		}
		return v
	}
	numeric := func(text string) value.Value { return as(value.Numeric, text) }
	json := func(text string) value.Value {
		v, _ := value.ParseJSON(text)
		return v
	}
	const id = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"
	return [][]value.Value{
		{value.String(id), as(value.UUID, id)},
		{numeric("-2e400")},
		{numeric("-1e400")},
		{numeric("-0.100000000000000000001")},
		{numeric("-0.10"), value.Float(-0.1)},
		{numeric("-1e-400")},
		{numeric("0.00"), value.Int(0)},
		{numeric("0.099999999999999999999")},
		{value.Decimal(100, 3), value.Float(0.1), json("0.100000000000000000001")},
		{numeric("0.100000000000000000001")},
		{value.Real(0.1)},
		{value.Int(3), value.Float(3), value.Decimal(300, 2), numeric("3.000000000000000000000000")},
		{numeric("9007199254740992.0"), value.Float(1 << 53)},
		{numeric("9007199254740992.5")},
		{numeric("9007199254740993.0"), value.Int(1<<53 + 1)},
		{numeric("18446744073709551615"), json("18446744073709551615")},
		{numeric("18446744073709551615.5")},
		{numeric("1e400")},
		{value.TimeMicros(-1)},
		{value.Time(0), value.DateFromDays(0)},
		{value.TimeMicros(1)},
		{value.Time(1)},
		{as(value.Interval, "-1 us")},
		{as(value.Interval, "1 mon"), as(value.Interval, "720 h"), value.Duration(30 * value.Day)},
		{value.Clock(1)},
		{value.Binary("")},
		{value.Binary("\x00")},
		{value.Binary("\x00\x00")},
		{value.Binary("\x01")},
	}
}

func TestKeysAgreeWithCompare(t *testing.T) {
	rank := map[value.Value]int{}
	for i, equal := range ascendingValues(t) {
		for _, v := range equal {
			rank[v] = i
		}
	}
	sortKey := func(v value.Value) []byte { return value.AppendSortKey(nil, v, false, false) }
	canonical := func(v value.Value) string { return string(value.AppendJSON(nil, value.Canonical(v))) }
	for a, i := range rank {
		for b, j := range rank {
			order, _ := value.Compare(a, b)
			sorted := bytes.Compare(sortKey(a), sortKey(b))
			samePrefix := bytes.HasPrefix(value.AppendKey(nil, a), value.AppendKey(nil, b))
			if want := cmp.Compare(i, j); order != want || sorted != want || samePrefix != (i == j) {
				t.Errorf("%s and %s: got %d, %d and %v, want %d",
					a.Describe(), b.Describe(), order, sorted, samePrefix, want)
			}
			if i == j && a.Class() != value.Timestamp && canonical(a) != canonical(b) {
				t.Errorf("equal values are written as %s and %s", canonical(a), canonical(b))
			}
		}
	}
}

func TestValuesSurviveEachEncoding(t *testing.T) {
	for _, v := range slices.Concat(ascendingValues(t)...) {
		stored, _, _ := value.Decode(string(value.Append(nil, v)))
		typed, _ := value.ParseTyped(string(value.AppendTyped(nil, v)))
		record, _ := value.ParseJSON(string(value.AppendRecordJSON(nil, v)))
		if value.LosesKind(v) {
			record = value.RestoreKind(record, string(value.AppendKindName(nil, v)))
		}
		// A double with many digits is read with them, as from any JSON.
		sameDouble := v.Kind == value.Double && v.S == "" && typed.Kind == v.Kind && typed.N == v.N && typed.S != ""
		if stored != v || typed != v && !sameDouble || record != v {
			t.Errorf("%#v is read as %#v, %#v and %#v", v, stored, typed, record)
		}
	}
}
