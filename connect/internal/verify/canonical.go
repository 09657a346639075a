package verify

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/connect/internal/reshape"
	"ottla.dev/ottla/internal/data/exact"
)

// A topic and its table can hold the same value in different forms. After a column is widened, an old record has the
// decimal 1.5 or a timestamp in milliseconds, while the table yields 1.50 or microseconds. This file encodes values in
// a canonical form before they are hashed, so that such rows compare as equal.

const (
	milliDigits = 3
	microDigits = 6
	nanoDigits  = 9
	// maxLabel is the most characters of a key in a result.
	maxLabel = 200
)

// appendCanonical appends the canonical form of a value. Numbers become decimal text without trailing zeros, and times
// become seconds.
func appendCanonical(dst []byte, schema *connect.Schema, value any) []byte {
	if n, isInteger := reshape.Int64(value); isInteger {
		return appendCount(dst, schema, n)
	}
	switch v := value.(type) {
	case string:
		// MySQL's connector writes a TIMESTAMP(6) as 03.500000Z in a change event, and as 03.5Z in a snapshot.
		if schema != nil && schema.Name == "io.debezium.time.ZonedTimestamp" && strings.HasSuffix(v, "Z") {
			return append(append(dst, TrimFraction(v[:len(v)-1])...), 'Z')
		}
		return append(dst, v...)
	// Records from before there were exact values have only the stand-in, which is right if it is equivalent.
	case exactvalue.Value:
		if v.Equivalent {
			return appendCanonical(dst, schema, v.StandIn)
		}
		return append(dst, v.Text...)
	case []byte:
		return append(dst, v...)
	case float32:
		return strconv.AppendFloat(dst, float64(v), 'f', -1, 64)
	case float64:
		return strconv.AppendFloat(dst, v, 'f', -1, 64)
	case bool:
		return strconv.AppendBool(dst, v)
	case connect.Decimal:
		// This fast path gives the same text without formatting a big.Int.
		if v.Unscaled.IsInt64() && v.Scale >= 0 {
			return appendScaled(dst, v.Unscaled.Int64(), v.Scale)
		}
		return append(dst, TrimFraction(v.String())...)
	case time.Time:
		return appendScaled(dst, v.UnixMilli(), milliDigits)
	case []any:
		return appendArray(dst, schema, v)
	case *connect.Struct:
		if number, isNumber := variableScaleDecimal(v); isNumber {
			return appendCanonical(dst, nil, number)
		}
		return appendFields(append(dst, '{'), RowOf(schema, v))
	case connect.Map:
		return appendEntries(append(dst, '{'), RowOf(schema, v))
	}
	return convert.AppendString(dst, value)
}

// TrimFraction removes the zeros at the end of the fraction of a number in decimal notation.
func TrimFraction(number string) string {
	if !strings.Contains(number, ".") {
		return number
	}
	return strings.TrimSuffix(strings.TrimRight(number, "0"), ".")
}

// appendScaled appends n divided by a power of ten, as TrimFraction returns it. scale must not be negative.
func appendScaled(dst []byte, n int64, scale int) []byte {
	for scale > 0 && n%10 == 0 {
		n /= 10
		scale--
	}
	var digits [20]byte
	return exact.AppendScaled(dst, strconv.AppendInt(digits[:0], n, 10), scale)
}

// appendCount appends an integer. If the schema is one of Debezium's time types, the value is converted to seconds,
// because its unit depends on the column's precision.
func appendCount(dst []byte, schema *connect.Schema, n int64) []byte {
	var name string
	if schema != nil {
		_, name, _ = strings.Cut(schema.Name, ".time.")
	}
	switch name {
	case "Date":
		return strconv.AppendInt(dst, n*int64(24*time.Hour/time.Second), 10)
	case "Time", "Timestamp":
		return appendScaled(dst, n, milliDigits)
	case "MicroTime", "MicroTimestamp":
		return appendScaled(dst, n, microDigits)
	case "NanoTime", "NanoTimestamp":
		return appendScaled(dst, n, nanoDigits)
	}
	return strconv.AppendInt(dst, n, 10)
}

func variableScaleDecimal(v *connect.Struct) (_ connect.Decimal, ok bool) {
	scale, hasScale := v.Get("scale").(int32)
	unscaled, hasValue := v.Get("value").([]byte)
	inRange := -connect.MaxDecimalExponent <= scale && scale <= connect.MaxDecimalExponent
	if !strings.HasSuffix(v.Schema.Name, ".VariableScaleDecimal") || !hasScale || !hasValue || !inRange {
		return connect.Decimal{}, false
	}
	return connect.DecimalFromBytes(unscaled, int(scale)), true
}

// appendItem appends an element with a length prefix, so that ["ab", "c"] differs from ["a", "bc"]. Null has the length
// -1.
func appendItem(dst []byte, schema *connect.Schema, value any) []byte {
	if value == nil {
		return appendInt(dst, -1)
	}
	return appendSized(dst, appendCanonical(nil, schema, value))
}

func appendArray(dst []byte, schema *connect.Schema, items []any) []byte {
	if schema != nil {
		schema = schema.Value
	}
	dst = append(dst, '[')
	for _, item := range items {
		dst = appendItem(dst, schema, item)
	}
	return dst
}

// appendFields leaves out null fields, because the struct of an older record may not have had them.
func appendFields(dst []byte, fields Row) []byte {
	return appendEntries(dst, slices.DeleteFunc(fields, func(f Field) bool { return f.Value == nil }))
}

// appendEntries sorts the fields, and appends them.
func appendEntries(dst []byte, fields Row) []byte {
	slices.SortStableFunc(fields, func(a, b Field) int { return strings.Compare(a.Name, b.Name) })
	for _, f := range fields {
		dst = appendItem(appendSized(dst, f.Name), f.Schema, f.Value)
	}
	return dst
}

// label returns a human-readable key, such as "id=7, region=eu".
func label(id Row) string {
	parts := make([][]byte, len(id))
	for i, f := range id {
		value := f.Value
		if v, isExact := value.(exactvalue.Value); isExact {
			value = v.Text
		}
		if v, isStruct := value.(*connect.Struct); isStruct {
			if number, isNumber := variableScaleDecimal(v); isNumber {
				value = number
			}
		}
		if raw, isBytes := value.([]byte); isBytes {
			value = fmt.Sprintf("0x%x", raw)
		}
		parts[i] = convert.AppendString([]byte(f.Name+"="), value)
	}
	return fmt.Sprintf("%.*s", maxLabel, bytes.Join(parts, []byte(", ")))
}
