package codec

import (
	"math/big"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/exactvalue"
)

// Protobuf's times have nanoseconds, and JSON's numbers any number of digits, but Confluent's converters give them
// Connect types that hold less. The schemas stay, and a decoder returns an exactvalue.Value for a value that they
// would change.

// ExactValues notes that a decoder has returned an exactvalue.Value. With a nil pointer, decoders return stand-ins.
type ExactValues struct{ found bool }

// WithExactValues returns a codec whose decoders report to e.
func (c Codec) WithExactValues(e *ExactValues) Codec {
	switch inner := c.codec.(type) {
	case protoCodec:
		inner.exact = e
		return Codec{inner}
	case jsonCodec:
		inner.exact = e
		return Codec{inner}
	}
	return c
}

// Take reports whether a value that has just been decoded has exact values. It returns the value with stand-ins where
// no path of field names leads: at the top level, in arrays, and in maps with other keys than strings.
func (e *ExactValues) Take(value any) (_ any, found bool) {
	if e == nil || !e.found {
		return value, false
	}
	e.found = false
	return dropUnnamed(exactvalue.StandIn(value), true), true
}

func dropUnnamed(value any, isNamed bool) any {
	switch v := value.(type) {
	case exactvalue.Value:
		if !isNamed {
			return v.StandIn
		}
	case *connect.Struct:
		for i, field := range v.Values {
			v.Values[i] = dropUnnamed(field, isNamed)
		}
	case connect.Map:
		for i, entry := range v {
			_, hasName := entry.Key.(string)
			v[i].Key = dropUnnamed(entry.Key, false)
			v[i].Value = dropUnnamed(entry.Value, isNamed && hasName)
		}
	case []any:
		for i, element := range v {
			v[i] = dropUnnamed(element, false)
		}
	}
	return value
}

// time returns the value of a Time or Timestamp.
func (e *ExactValues) time(s *connect.Schema, t time.Time) any {
	if e == nil {
		return t.Truncate(time.Millisecond).UTC()
	}
	value := exactvalue.Time(s, t)
	if _, isExact := value.(exactvalue.Value); isExact {
		e.found = true
	}
	return value
}

// float returns the value of a FLOAT64 that has been parsed from a JSON number.
func (e *ExactValues) float(f float64, text string) any {
	const safeLength = 15 // a float64 keeps this many digits
	if e == nil || len(text) <= safeLength {
		return f
	}
	number, _ := convert.ParseJSON([]byte(text))
	if n, isInteger := number.(int64); isInteger && strconv.FormatFloat(f, 'f', -1, 64) != text {
		number = connect.Decimal{Unscaled: big.NewInt(n)}
	}
	d, isChanged := number.(connect.Decimal)
	if !isChanged {
		return f
	}
	e.found = true
	// C's %.17g spells a float with 17 digits, even if fewer identify it.
	digits, _, _ := strings.Cut(strconv.FormatFloat(f, 'e', 16, 64), "e")
	isFloat := strings.Replace(digits, ".", "", 1) == d.Unscaled.String()
	return exactvalue.Value{StandIn: f, Text: d.String(), Equivalent: isFloat}
}

// NullsWrittenAsEmpty returns the paths of a value's arrays and maps that are null, if the format has no null for them.
func (c Codec) NullsWrittenAsEmpty(value any) (paths [][]string) {
	if inner, isProtobuf := c.codec.(protoCodec); isProtobuf && !inner.nullIsZero {
		return inner.appendNulls(nil, nil, value)
	}
	return nil
}

func (o options) appendNulls(paths [][]string, parent []string, value any) [][]string {
	st, _ := value.(*connect.Struct)
	if st == nil || isProtoUnion(st.Schema) { // a message has no field for a oneof
		return paths
	}
	for i, f := range st.Schema.Fields {
		isCollection := f.Schema.Type == connect.TypeArray || f.Schema.Type == connect.TypeMap
		switch {
		case isCollection && o.orDefault(f.Schema, st.Values[i]) == nil:
			paths = append(paths, append(slices.Clip(parent), o.name(f.Name)))
		case f.Schema.Type == connect.TypeStruct && st.Values[i] != nil:
			paths = o.appendNulls(paths, append(slices.Clip(parent), o.name(f.Name)), st.Values[i])
		}
	}
	return paths
}
