// Package value has the values of Ottla's SQL: their kinds, types, order, arithmetic, text, casts and stored
// form, and a JSON reader that validates a record and finds its fields in one pass. The package is pure.
//
// A value carries its kind, because the same field may have different kinds in different records.
// Arrays and objects stay JSON text, and are read again when a query looks into them.
//
// To run the main tests of this package:
//
//	go test ./internal/data/value ./internal/sql
//	./test ./internal/test/sqlsuite
package value

import (
	"bytes"
	"cmp"
	"math"
	"strings"
)

// Kind is how a value is represented; see Type for what the planner knows. Values of different classes
// sort in the order of these constants, except that NULL is last.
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
	Numeric
	Date
	TimeOfDay
	Bytea
	UUID
	Verbatim // a scalar of JSON that no other kind keeps, such as null; see document.go
)

func (k Kind) String() string {
	return [...]string{
		"NULL", "text", "bigint", "double", "boolean", "timestamp", "interval", "array", "object",
		"numeric", "date", "time", "bytea", "uuid", "json",
	}[k]
}

// Value is a value of any kind. The zero value is NULL. Its parts hold:
//
//	kind           N                              extra                  S
//	Boolean        0 or 1
//	Bigint         the number
//	Double         the bits of a finite float64   a doubleForm           its digits, in some forms
//	Numeric        the unscaled number, or sign   scale and paddedFlag   the unscaled number, if N is too small
//	Timestamp      milliseconds, rounded down     further microseconds
//	Date           milliseconds of its midnight
//	TimeOfDay      microseconds
//	Interval       milliseconds, rounded down     further microseconds   see MakeInterval
//	Text                                                                 valid UTF-8
//	Bytea                                                                any bytes
//	UUID                                                                 its text, in lower case
//	Array, Object                                 keepsSpaces, or 0      validated typed JSON
//	Verbatim                                                             validated JSON
//
// The compiler keeps a struct in registers only if it has at most four fields and four words.
type Value struct {
	Kind  Kind
	extra int32
	N     int64
	S     string // may be a view of a large buffer; see Clone
}

// The forms of a double.
const (
	// plainDouble has digits only if it was written as an integer beyond bigint. It is then printed and
	// compared by them.
	plainDouble = iota
	// writtenDouble is a JSON number with more digits than a double is sure to keep, or one of a document. It is
	// printed and compared as a double, but a cast to numeric reads the digits.
	writtenDouble
	// realDouble is a float32.
	realDouble
)

// keepsSpaces marks an array or object that has spaces around it, and keeps them as an element. See Value.AsElement.
const keepsSpaces = 1

// Row is the values of a row's columns.
type Row = []Value

// Int returns a bigint.
func Int(n int64) Value { return Value{Kind: Bigint, N: n} }

// Float returns a double, which must be finite.
func Float(f float64) Value { return Value{Kind: Double, N: int64(math.Float64bits(f))} }

// String returns text.
func String(s string) Value { return Value{Kind: Text, S: s} }

// Real returns a double that is printed, and computed with other reals, in single precision.
func Real(f float32) Value {
	v := Float(float64(f))
	v.extra = realDouble
	return v
}

// Binary returns a bytea.
func Binary(bytes string) Value { return Value{Kind: Bytea, S: bytes} }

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

// IsNumber reports whether v is a bigint, a double or a numeric.
func (v Value) IsNumber() bool { return v.Kind == Bigint || v.Kind == Double || v.Kind == Numeric }

// IsReal reports whether v is a double of single precision.
func (v Value) IsReal() bool { return v.Kind == Double && v.extra == realDouble }

// isWideInteger reports whether v is a double that stands for an integer beyond bigint.
func (v Value) isWideInteger() bool { return v.Kind == Double && v.extra == plainDouble && v.S != "" }

// Float returns a number as the nearest float64, which is infinite for a numeric beyond its range.
func (v Value) Float() float64 {
	switch v.Kind {
	case Double:
		return math.Float64frombits(uint64(v.N))
	case Numeric:
		return v.numericFloat()
	}
	return float64(v.N)
}

// Sign returns -1, 0 or 1 for a number.
func (v Value) Sign() int {
	if v.Kind == Double {
		return cmp.Compare(v.Float(), 0)
	}
	return cmp.Compare(v.N, 0)
}

// Clone returns v without a reference to the buffer that it was read from.
func (v Value) Clone() Value {
	v.S = strings.Clone(v.S)
	return v
}

// Class returns the kind by which v is compared: Bigint for all numbers, Timestamp for a date, and Text for
// a UUID, which JSON can only express as text.
func (v Value) Class() Kind { return v.Kind.Class() }

// Class returns the kind by which values of kind k are compared.
func (k Kind) Class() Kind {
	switch k {
	case Double, Numeric:
		return Bigint
	case Date:
		return Timestamp
	case UUID:
		return Text
	}
	return k
}

// Compare orders two values that are not NULL, and reports whether they are of the same class.
func Compare(a, b Value) (order int, comparable bool) {
	class := a.Class()
	if class != b.Class() {
		return cmp.Compare(class, b.Class()), false
	}
	switch class {
	case Text, Bytea, Verbatim:
		return strings.Compare(a.S, b.S), true
	case Bigint:
		if a.Kind == Bigint && b.Kind == Bigint {
			return cmp.Compare(a.N, b.N), true
		}
		return compareNumbers(a, b), true
	case Array, Object:
		return bytes.Compare(appendKey(nil, a, forOrder), appendKey(nil, b, forOrder)), true
	}
	if a.N != b.N {
		return cmp.Compare(a.N, b.N), true
	}
	return cmp.Compare(a.extra, b.extra), true
}

// compareNumbers orders numbers of any kinds by their exact values; see exactValue.
func compareNumbers(a, b Value) int {
	if a.Kind != Double && b.Kind != Double {
		return compareDecimals(a, b)
	}
	x := a.Float()
	y := b.Float()
	if x != y || a.Kind != Numeric && b.Kind != Numeric && math.Abs(x) < exactIntegers {
		return cmp.Compare(x, y)
	}
	return compareDecimals(exactValue(a), exactValue(b))
}

// split returns a bigint or a double as the nearest float64 and the exact remainder, which is at most 512. The pair orders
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
