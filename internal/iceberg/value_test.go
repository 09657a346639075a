package iceberg

import (
	"bytes"
	"encoding/hex"
	"errors"
	"math"
	"math/big"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

func micros(text string) int64 { return must(time.Parse(time.RFC3339Nano, text)).UnixMicro() }

// The expected values are those in appendix B of the specification.
func TestHashesMatchTheSpecification(t *testing.T) {
	for _, c := range []struct {
		value any
		want  int32
	}{
		{int32(34), 2017239379},
		{int64(34), 2017239379},
		{big.NewInt(1420), -500754589},
		{int32(17486), -653330422},
		{micros("1970-01-01T22:31:08Z"), -662762989},
		{micros("2017-11-16T22:31:08.000001Z"), -1207196810},
		{"iceberg", 1210000089},
		{must(hex.DecodeString("f79c3e09677c4bbda4793f349cb785e7")), 1488055340},
		{[]byte{0, 1, 2, 3}, -188683207},
	} {
		if got := int32(hashValue(c.value)); got != c.want {
			t.Errorf("the hash of %v is %d, want %d", c.value, got, c.want)
		}
	}
	if hashValue(int32(-1)) != hashValue(int64(-1)) {
		t.Error("a negative int moves to another bucket when it is widened")
	}
}

func TestTransforms(t *testing.T) {
	beforeEpoch := micros("1969-12-31T23:59:59.999999Z")
	for _, c := range []struct {
		term, source string
		value, want  any
		path         string
	}{
		{"years(c)", "timestamp", beforeEpoch, int32(-1), "c_year=1969"},
		{"month(c)", "timestamptz", beforeEpoch, int32(-1), "c_month=1969-12"},
		{"day(c)", "timestamp", beforeEpoch, int32(-1), "c_day=1969-12-31"},
		{"hour(c)", "timestamp", beforeEpoch, int32(-1), "c_hour=1969-12-31-23"},
		{"day(c)", "timestamp", micros("1969-12-31T00:00:00Z"), int32(-1), "c_day=1969-12-31"},
		{"month(c)", "date", int32(17486), int32(574), "c_month=2017-11"},
		{"day(c)", "date", nil, nil, "c_day=null"},
		{"bucket(c, 16)", "decimal(9,2)", big.NewInt(1420), int32(3), "c_bucket=3"},
		{"truncate(c,10)", "int", int32(-1), int32(-10), "c_trunc=-10"},
		{"truncate(c,10)", "long", int64(19), int64(10), "c_trunc=10"},
		{"truncate(c,50)", "decimal(9,2)", big.NewInt(-1065), big.NewInt(-1100), "c_trunc=-11.00"},
		{"truncate(c,2)", "string", "a😀b", "a😀", "c_trunc=a%F0%9F%98%80"},
		{"truncate(c,2)", "binary", []byte{1, 2, 3}, []byte{1, 2}, "c_trunc=AQI%3D"},
		{"c", "string", "../a b", "../a b", "c=..%2Fa+b"},
		{"c", "string", "Acme Inc.", "Acme Inc.", "c=Acme+Inc%2E"},
		{"c", "string", strings.Repeat("x", 999), strings.Repeat("x", 999), "c=" + strings.Repeat("x", maxPathPart)},
	} {
		schema := SchemaOf("c " + c.source)
		partitioner := must(must(ParsePartitionBy(schema, []string{c.term})).Bind(schema))
		got := partitioner.Partition(func(int) any { return c.value })
		if path := partitioner.Path(got); Compare(got[0], c.want) != 0 || path != c.path {
			t.Errorf("%s of %v is %v in %s, want %v in %s", c.term, c.value, got[0], path, c.want, c.path)
		}
	}
}

func TestInvalidPartitioning(t *testing.T) {
	schema := SchemaOf("d date", "f double", "d_day int")
	for term, want := range map[string]string{
		"hour(d)":                "cannot be applied to the type date",
		"bucket(f, 4)":           "cannot be applied to the type double",
		"bucket(d)":              "bucket(COLUMN, COUNT)",
		"bucket(d, 0)":           "bucket(COLUMN, COUNT)",
		"bucket(d, 99999999999)": "unknown transform",
		"week(d)":                "use COLUMN",
		"missing":                `no column "missing"`,
		"day(d)":                 "the name of a different column",
	} {
		_, err := ParsePartitionBy(schema, []string{term})
		if !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", term, err, want)
		}
	}
}

func TestPartitionKeysTellValuesApart(t *testing.T) {
	partitions := []Partition{
		{nil, ""},
		{"", nil},
		{"", ""},
		{"a", "b"},
		{"ab", ""},
		{"null", ""},
		{0.0, ""},
		{math.Copysign(0, -1), ""},
		{math.NaN(), ""},
	}
	for i, a := range partitions {
		for j, b := range partitions {
			if (a.Key() == b.Key()) != (i == j) {
				t.Errorf("%q and %q", a, b)
			}
		}
	}
}

func TestSingleValueSerialization(t *testing.T) {
	for _, c := range []struct {
		typeName string
		value    any
		encoded  string
	}{
		{"boolean", true, "01"},
		{"date", int32(-2), "feffffff"},
		{"timestamptz", int64(258), "0201000000000000"},
		{"float", float32(1), "0000803f"},
		{"double", -2.0, "00000000000000c0"},
		{"string", "é", "c3a9"},
		{"binary", []byte{}, ""},
		{"decimal(9,2)", big.NewInt(127), "7f"},
		{"decimal(9,2)", big.NewInt(128), "0080"},
		{"decimal(9,2)", big.NewInt(-128), "80"},
		{"decimal(9,2)", big.NewInt(-129), "ff7f"},
	} {
		valueType := must(ParseType(c.typeName))
		encoded := EncodeValue(valueType, c.value)
		if hex.EncodeToString(encoded) != c.encoded ||
			!reflect.DeepEqual(must(DecodeValue(valueType, encoded)), c.value) {
			t.Errorf("%s %v is encoded as %x, or does not decode", c.typeName, c.value, encoded)
		}
	}
	if got := must(DecodeValue(Type{Kind: Long}, []byte{0xff, 0xff, 0xff, 0xff})); got != int64(-1) {
		t.Errorf("the bound of a widened int is %v", got)
	}
	for precision, want := range map[int]int{1: 1, 2: 1, 3: 2, 9: 4, 10: 5, 18: 8, 19: 9, 38: 16} {
		if got := DecimalBytes(precision); got != want {
			t.Errorf("the precision %d takes %d bytes, want %d", precision, got, want)
		}
	}
}

func TestFloatOrder(t *testing.T) {
	ordered := []any{nil, math.Inf(-1), math.Copysign(0, -1), 0.0, math.Inf(1), math.NaN()}
	for i := range len(ordered) - 1 {
		if Compare(ordered[i], ordered[i+1]) >= 0 || Compare(ordered[i+1], ordered[i]) <= 0 {
			t.Errorf("%v does not precede %v", ordered[i], ordered[i+1])
		}
	}
}

func TestTruncatedBoundsEncloseTheValue(t *testing.T) {
	edges := []rune{'a', 0x7f, 0xd7ff, 0xfffd, 0xffff, 0x10ffff}
	rapid.Check(t, func(t *rapid.T) {
		text := string(rapid.SliceOfN(rapid.SampledFrom(edges), boundLength-1, boundLength+2).Draw(t, "text"))
		binary := rapid.SliceOfN(rapid.SampledFrom([]byte{0, 0xff}), boundLength-1, boundLength+2).Draw(t, "binary")
		for kind, value := range map[Kind]any{String: text, Binary: binary} {
			valueType := Type{Kind: kind}
			encoded := EncodeValue(valueType, value)
			lower := LowerBound(valueType, value)
			upper := UpperBound(valueType, value)
			if !bytes.HasPrefix(encoded, lower) || upper != nil && bytes.Compare(upper, encoded) < 0 {
				t.Fatalf("%q is not between %q and %q", value, lower, upper)
			}
		}
	})
	if bound := UpperBound(Type{Kind: Binary}, slices.Repeat([]byte{0xff}, 17)); bound != nil {
		t.Errorf("the greatest prefix has the upper bound %x", bound)
	}
	if bound := UpperBound(
		Type{Kind: String}, strings.Repeat("\ud7ff", 17),
	); !bytes.HasSuffix(bound, []byte("\ue000")) {
		t.Errorf("the bound %q does not skip the surrogates", bound)
	}
}
