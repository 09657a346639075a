package connect

import (
	"errors"
	"fmt"
	"math"
	"math/big"
	"reflect"
	"strconv"
	"time"
)

// This file converts the scalars in a plain Go value to the types of their schemas. In each function, s is nil if there
// is no schema.

func convertNull(s *Schema) (any, error) {
	if s != nil && !s.Optional && s.Default == nil {
		return nil, fmt.Errorf("the schema requires %s, but the value is nil or missing; "+
			"set it, or make the schema optional", typeName(s))
	}
	return nil, nil
}

// isNull reports whether v is a nil slice or map that becomes null. Go programs use nil for an empty slice or map, so
// nil is empty where the schema does not allow null.
func isNull(s *Schema, v reflect.Value) bool {
	return v.Kind() != reflect.Array && v.IsNil() && (s == nil || s.Optional)
}

// isBytes reports whether t is a slice or an array of bytes. Elements with methods, as in an enum with
// MarshalText, do not count as bytes.
func isBytes(t reflect.Type) bool {
	return (t.Kind() == reflect.Slice || t.Kind() == reflect.Array) && t.Elem().Kind() == reflect.Uint8 &&
		!hasJSON(t.Elem()) && !hasText(t.Elem())
}

func convertBytes(s *Schema, v reflect.Value) any {
	switch {
	case isNull(s, v):
		return nil
	case v.Kind() == reflect.Slice && !v.IsNil():
		return v.Bytes()
	}
	out := make([]byte, v.Len())
	for i := range out {
		out[i] = byte(v.Index(i).Uint())
	}
	return out
}

func isTemporal(s *Schema) bool {
	return s.Name == DateName || s.Name == TimeName || s.Name == TimestampName
}

func convertTime(s *Schema, t time.Time) (any, error) {
	switch {
	case s == nil || s.Type == TypeString:
		return t.Format(time.RFC3339Nano), nil
	case isTemporal(s):
		return t, nil
	}
	return nil, errMismatch(s, "a time.Time")
}

// convertString also parses times and decimals, because JSON has them as strings.
func convertString(s *Schema, text string) (any, error) {
	switch {
	case s == nil || s.Type == TypeString:
		return text, nil
	case s.Name == DecimalName:
		return convertNumberText(s, text)
	case !isTemporal(s):
		return nil, errMismatch(s, "a string")
	}
	t, err := time.Parse(timeLayout(s), text)
	if err != nil {
		return nil, errMismatch(s, "a string that does not have the layout "+timeLayout(s))
	}
	if s.Name == TimeName {
		t = t.AddDate(1970, 0, 0) // Parse returns the year 0
	}
	return t, nil
}

// integerType returns the smallest type that holds all values of a Go integer kind. Connect has no unsigned types, so
// TypeInt64 holds only half of the values of a uint64.
func integerType(kind reflect.Kind) Type {
	switch kind {
	case reflect.Int8:
		return TypeInt8
	case reflect.Int16, reflect.Uint8:
		return TypeInt16
	case reflect.Int32, reflect.Uint16:
		return TypeInt32
	default:
		return TypeInt64
	}
}

func convertInteger(s *Schema, v reflect.Value) (any, error) {
	if s == nil {
		s = &Schema{Type: integerType(v.Kind())}
	}
	switch {
	case v.CanInt():
		return convertInt64(s, v.Int())
	case v.Uint() <= math.MaxInt64:
		return convertInt64(s, int64(v.Uint()))
	case s.Name == DecimalName:
		return convertDecimal(s, Decimal{Unscaled: new(big.Int).SetUint64(v.Uint())})
	}
	return nil, fmt.Errorf("the %v overflows INT64, the largest integer type; use a string, or a Decimal schema",
		v.Kind())
}

func convertInt64(s *Schema, n int64) (any, error) {
	// A float has all integers up to these bounds. Beyond them it would silently change an ID.
	const (
		exactInFloat32 = 1 << 24
		exactInFloat64 = 1 << 53
	)
	switch {
	case s.Name == DecimalName:
		return convertDecimal(s, Decimal{Unscaled: big.NewInt(n)})
	case isTemporal(s): // the number could be in seconds or in milliseconds
		return nil, errMismatch(s, "a number; use a time.Time")
	case s.Type > TypeFloat64:
		return nil, errMismatch(s, "a number")
	case s.Type == TypeInt8 && n == int64(int8(n)):
		return int8(n), nil
	case s.Type == TypeInt16 && n == int64(int16(n)):
		return int16(n), nil
	case s.Type == TypeInt32 && n == int64(int32(n)):
		return int32(n), nil
	case s.Type == TypeInt64:
		return n, nil
	case s.Type == TypeFloat32 && -exactInFloat32 <= n && n <= exactInFloat32:
		return float32(n), nil
	case s.Type == TypeFloat64 && -exactInFloat64 <= n && n <= exactInFloat64:
		return float64(n), nil
	}
	return nil, errInexact(s)
}

// convertFloat converts a float of 32 or 64 bits.
func convertFloat(s *Schema, f float64, bits int) (any, error) {
	isFinite := !math.IsNaN(f) && !math.IsInf(f, 0)
	switch {
	case s == nil && bits == 32:
		return float32(f), nil
	case s == nil || s.Type == TypeFloat64:
		return f, nil
	case s.Type == TypeFloat32 && isFinite && math.Abs(f) > math.MaxFloat32:
		return nil, errInexact(s)
	case s.Type == TypeFloat32:
		return float32(f), nil
	case !isFinite:
		return nil, errMismatch(s, "NaN or infinite")
	case s.Type <= TypeInt64 && math.Abs(f) >= 1<<53:
		// json.Unmarshal into a map has rounded such an integer, and the original digits are lost.
		return nil, errMismatch(s, "a float too large to be an exact integer; decode JSON with Decoder.UseNumber")
	case s.Type <= TypeInt64:
		bits = 64 // the shortest text of a large float32 ends in zeros instead of its exact digits
	}
	// The shortest text of 0.1 fits a Decimal of scale 2, and its exact binary value does not.
	return convertNumberText(s, strconv.FormatFloat(f, 'e', -1, bits))
}

// convertNumberText converts a json.Number. Without a schema, the result is an int64 or a float64 if that keeps all
// digits, and otherwise a Decimal.
func convertNumberText(s *Schema, text string) (any, error) {
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		if s == nil {
			return n, nil
		}
		return convertInt64(s, n)
	}
	d, err := ParseDecimal(text)
	if err != nil {
		return nil, errors.New("the text is not a number, or its exponent is out of range")
	}
	if s != nil || d.Scale == 0 {
		return convertDecimal(s, d)
	}
	f, _ := strconv.ParseFloat(text, 64) // out of range is infinite, which ParseDecimal rejects
	if shortest, err := ParseDecimal(strconv.FormatFloat(f, 'e', -1, 64)); err == nil {
		if same, isExact := shortest.Rescale(d.Scale); isExact && same.Unscaled.Cmp(d.Unscaled) == 0 {
			return f, nil
		}
	}
	return d, nil
}

func convertDecimal(s *Schema, d Decimal) (any, error) {
	switch {
	case s == nil:
		return d, nil
	case s.Name == DecimalName:
		scale, err := strconv.Atoi(s.Parameter("scale"))
		if err != nil || max(scale, -scale) > MaxDecimalExponent {
			return nil, errors.New("the Decimal schema has no valid scale; create it with DecimalSchema")
		}
		if scaled, isExact := d.Rescale(scale); isExact {
			return scaled, nil
		}
	case s.Type == TypeFloat32 || s.Type == TypeFloat64:
		if f, err := strconv.ParseFloat(d.String(), 64); err == nil {
			return convertFloat(s, f, 64)
		}
	case s.Type > TypeFloat64:
		return nil, errMismatch(s, "a number")
	default:
		if whole, isExact := d.Rescale(0); isExact && whole.Unscaled.IsInt64() {
			return convertInt64(s, whole.Unscaled.Int64())
		}
	}
	return nil, errInexact(s)
}
