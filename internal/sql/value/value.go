// Package value has the values of Ottla's SQL: their kinds, order, text, casts and stored form, and
// a JSON reader that validates a record and finds its fields in one pass. The package is pure.
//
// A value carries its kind, because the same field may have different kinds in different records.
// Arrays and objects stay JSON text, and are read again when a query looks into them.
package value

import (
	"cmp"
	"math"
	"strings"
)

// Kind is the type of a value. Values of different kinds sort in the order of these constants,
// except that Bigint and Double are both numbers, and that NULL is last.
// The numbers are part of stored values and keys, so they must not change.
type Kind uint8

// The kinds of values.
const (
	Null Kind = iota
	Text
	Bigint
	Double
	Boolean
	Timestamp
	Interval
	Array
	Object
)

func (k Kind) String() string {
	return [...]string{"NULL", "text", "bigint", "double", "boolean", "timestamp", "interval", "array", "object"}[k]
}

// Value is a value of any kind. The zero value is NULL.
type Value struct {
	Kind Kind
	// N is a bigint, the bits of a finite double, 0 or 1 for a boolean, or milliseconds.
	N int64
	// S is valid UTF-8 for text, and validated JSON for an array or object. It may be a view of a
	// large buffer; see Clone. A double that was written as an integer keeps its digits in S, and
	// is printed and compared by them.
	S string
}

// Row is the values of a row's columns.
type Row = []Value

// Int returns a bigint.
func Int(n int64) Value { return Value{Kind: Bigint, N: n} }

// Float returns a double, which must be finite.
func Float(f float64) Value { return Value{Kind: Double, N: int64(math.Float64bits(f))} }

// String returns text.
func String(s string) Value { return Value{Kind: Text, S: s} }

// Time returns the timestamp that is ms milliseconds after the Unix epoch.
func Time(ms int64) Value { return Value{Kind: Timestamp, N: ms} }

// Duration returns an interval of ms milliseconds.
func Duration(ms int64) Value { return Value{Kind: Interval, N: ms} }

// Bool returns a boolean.
func Bool(b bool) Value {
	if b {
		return Value{Kind: Boolean, N: 1}
	}
	return Value{Kind: Boolean}
}

// IsNull reports whether v is NULL.
func (v Value) IsNull() bool { return v.Kind == Null }

// IsTrue reports whether v is the boolean true.
func (v Value) IsTrue() bool { return v.Kind == Boolean && v.N != 0 }

// IsNumber reports whether v is a bigint or a double.
func (v Value) IsNumber() bool { return v.Kind == Bigint || v.Kind == Double }

// Float returns a number as a float64.
func (v Value) Float() float64 {
	if v.Kind == Double {
		return math.Float64frombits(uint64(v.N))
	}
	return float64(v.N)
}

// Clone returns v without a reference to the buffer that it was read from.
func (v Value) Clone() Value {
	v.S = strings.Clone(v.S)
	return v
}

// Class returns the kind by which v is compared: Bigint for all numbers.
func (v Value) Class() Kind {
	if v.Kind == Double {
		return Bigint
	}
	return v.Kind
}

// Compare orders two values that are not NULL, and reports whether they are of the same class.
func Compare(a, b Value) (order int, comparable bool) {
	switch {
	case a.Class() != b.Class():
		return cmp.Compare(a.Class(), b.Class()), false
	case a.Kind == Text:
		return strings.Compare(a.S, b.S), true
	case a.Kind == Double || b.Kind == Double:
		x, xRest := a.split()
		y, yRest := b.split()
		// Beyond the range of a bigint, only the digits in the keys tell integers apart.
		if x == y && math.Abs(x) >= 1<<63 {
			return strings.Compare(string(AppendKey(nil, a)), string(AppendKey(nil, b))), true
		}
		return cmp.Or(cmp.Compare(x, y), cmp.Compare(xRest, yRest)), true
	case a.Kind >= Array:
		return strings.Compare(string(AppendKey(nil, a)), string(AppendKey(nil, b))), true
	}
	return cmp.Compare(a.N, b.N), true
}

// split returns a number as the nearest float64 and the exact remainder, which is at most 512. The pair orders
// bigints and doubles together without rounding bigints above 2^53.
func (v Value) split() (f float64, rest int64) {
	switch f = v.Float(); {
	case v.Kind == Double:
		return f, 0
	case f >= 1<<63: // the bigint was rounded up to 2^63, which int64(f) cannot hold
		return f, v.N - math.MaxInt64 - 1
	}
	return f, v.N - int64(f)
}
