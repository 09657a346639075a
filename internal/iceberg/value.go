package iceberg

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"math/big"
	"slices"
	"unicode/utf8"

	"ottla.dev/ottla/internal/data/twos"
)

// A single value is nil or has the Go type that belongs to its Iceberg type:
//
//	bool       boolean
//	int32      int; date, in days
//	int64      long; time, timestamp and timestamptz, in microseconds
//	float32    float
//	float64    double
//	string     string
//	[]byte     binary, fixed, uuid
//	*big.Int   decimal, unscaled

// boundLength is the number of characters or bytes that a bound keeps, as in Iceberg's default metrics mode.
const boundLength = 16

// EncodeValue returns the binary single-value serialization of v, or nil if v is nil.
func EncodeValue(t Type, v any) []byte {
	switch v := promote(t, v).(type) {
	case bool:
		if v {
			return []byte{1}
		}
		return []byte{0}
	case int32:
		return binary.LittleEndian.AppendUint32(nil, uint32(v))
	case int64:
		return binary.LittleEndian.AppendUint64(nil, uint64(v))
	case float32:
		return binary.LittleEndian.AppendUint32(nil, math.Float32bits(v))
	case float64:
		return binary.LittleEndian.AppendUint64(nil, math.Float64bits(v))
	case string:
		return append([]byte{}, v...)
	case []byte:
		return append([]byte{}, v...)
	case *big.Int:
		return twos.Append(nil, v, 0)
	}
	return nil
}

// promote converts a value that was written before its column was widened to t.
func promote(t Type, v any) any {
	switch narrow := v.(type) {
	case int32:
		if t.Kind == Long {
			return int64(narrow)
		}
	case float32:
		if t.Kind == Double {
			return float64(narrow)
		}
	}
	return v
}

// DecodeValue is the inverse of EncodeValue. It accepts the shorter encoding of a type that t was promoted from.
func DecodeValue(t Type, b []byte) (any, error) {
	switch kind := t.Kind; {
	case kind == Boolean && len(b) == 1:
		return b[0] != 0, nil
	case (kind == Int || kind == Date || kind == Long) && len(b) == 4:
		return promote(t, int32(binary.LittleEndian.Uint32(b))), nil
	case (kind == Long || kind == Time || kind == Timestamp || kind == TimestampTz) && len(b) == 8:
		return int64(binary.LittleEndian.Uint64(b)), nil
	case (kind == Float || kind == Double) && len(b) == 4:
		return promote(t, math.Float32frombits(binary.LittleEndian.Uint32(b))), nil
	case kind == Double && len(b) == 8:
		return math.Float64frombits(binary.LittleEndian.Uint64(b)), nil
	case kind == String:
		return string(b), nil
	case kind == Binary || kind == Fixed || kind == UUID:
		return append([]byte{}, b...), nil
	case kind == Decimal && len(b) > 0:
		return twos.Decode(b), nil
	}
	return nil, invalid("a value of the type %s cannot have %d bytes", t, len(b))
}

// Compare orders two values of the same type. nil comes first, -0 comes before +0, and NaN comes last.
func Compare(a, b any) int {
	if a == nil || b == nil {
		return compareBools(a != nil, b != nil)
	}
	switch a := a.(type) {
	case bool:
		return compareBools(a, b.(bool))
	case int32:
		return cmp.Compare(a, b.(int32))
	case int64:
		return cmp.Compare(a, b.(int64))
	case float32:
		return compareFloats(float64(a), float64(b.(float32)))
	case float64:
		return compareFloats(a, b.(float64))
	case string:
		return cmp.Compare(a, b.(string))
	case []byte:
		return bytes.Compare(a, b.([]byte))
	case *big.Int:
		return a.Cmp(b.(*big.Int))
	}
	panic(fmt.Sprintf("iceberg: %T is not the type of a single value", a))
}

func compareBools(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

func compareFloats(a, b float64) int {
	if math.IsNaN(a) || math.IsNaN(b) {
		return compareBools(math.IsNaN(a), math.IsNaN(b))
	}
	return cmp.Or(cmp.Compare(a, b), compareBools(math.Signbit(b), math.Signbit(a)))
}

func isNaN(v any) bool {
	switch v := v.(type) {
	case float32:
		return math.IsNaN(float64(v))
	case float64:
		return math.IsNaN(v)
	}
	return false
}

// LowerBound returns the lower bound to store for a column whose least value is v, or nil to store none.
func LowerBound(t Type, v any) []byte {
	if isNaN(v) {
		return nil
	}
	if text, ok := v.(string); ok {
		prefix := truncateString(text, boundLength)
		if !utf8.ValidString(prefix) {
			return nil // readers decode a bound as text
		}
		v = prefix
	}
	if b, ok := v.([]byte); ok && t.Kind == Binary {
		v = b[:min(len(b), boundLength)]
	}
	return EncodeValue(t, v)
}

// UpperBound returns the upper bound to store for a column whose greatest value is v, or nil to store none.
func UpperBound(t Type, v any) []byte {
	if isNaN(v) {
		return nil
	}
	if text, ok := v.(string); ok {
		return upperStringBound(text)
	}
	if b, ok := v.([]byte); ok && t.Kind == Binary && len(b) > boundLength {
		return upperBinaryBound(b)
	}
	return EncodeValue(t, v)
}

// upperStringBound shortens a long text and increments its last character, so that it sorts after the original.
func upperStringBound(text string) []byte {
	const firstSurrogate = 0xD800
	const afterSurrogates = 0xE000
	prefix := truncateString(text, boundLength)
	if !utf8.ValidString(prefix) {
		return nil
	}
	if prefix == text {
		return append([]byte{}, text...)
	}
	for prefix != "" {
		last, size := utf8.DecodeLastRuneInString(prefix)
		prefix = prefix[:len(prefix)-size]
		next := last + 1
		if next == firstSurrogate {
			next = afterSurrogates
		}
		if next <= utf8.MaxRune {
			return utf8.AppendRune([]byte(prefix), next)
		}
	}
	return nil
}

func upperBinaryBound(b []byte) []byte {
	for i := boundLength - 1; i >= 0; i-- {
		if b[i] != math.MaxUint8 {
			return append(slices.Clone(b[:i]), b[i]+1)
		}
	}
	return nil
}

// truncateString returns at most the given number of code points of text.
func truncateString(text string, length int) string {
	for offset := range text {
		if length == 0 {
			return text[:offset]
		}
		length--
	}
	return text
}
