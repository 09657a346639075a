package value

import (
	"math"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/data/exact"
	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/text/rawjson"
)

// A field without a type holds whatever its producers have written: the amount 19.99 or "19.99", the time 1793527200 or
// 1793527200000. This file reads such values as their producers mean them.
//
// JSON's numbers are decimal, but are read as doubles, which are fast to compare and to group. A decimal of up to 15
// digits can be recovered from its double, so arithmetic recovers it, and 0.1 + 0.2 is 0.3.

// IsNumberText reports whether text is a decimal number, with an optional sign, exponent and spaces around it.
func IsNumberText(s string) bool {
	if s == "" || s[0] > '9' { // most text starts with a letter
		return false
	}
	s, _ = cutSign(trimSpace(s))
	end := skipDigits(s, 0)
	digits := end
	if end < len(s) && s[end] == '.' {
		end = skipDigits(s, end+1)
		digits = end - 1
	}
	if digits == 0 || end == len(s) {
		return digits > 0
	}
	exponent, _ := cutSign(s[end+1:])
	return (s[end] == 'e' || s[end] == 'E') && exponent != "" && allDigits(exponent)
}

func skipDigits(s string, at int) int { return max(rawjson.SkipDigits(s, at), at) }

// NumberOfText returns the number that text spells, as if JSON had it without quotes.
func NumberOfText(s string) (Value, bool) {
	if !IsNumberText(s) {
		return Value{}, false
	}
	s = strings.TrimPrefix(trimSpace(s), "+")
	if v, ok := ParseNumber(s); ok {
		return v.AsWritten(), true
	}
	v, err := ParseNumeric(s) // it is beyond the range of a double
	return v.WithPadding(false), err == nil
}

// AsWritten returns a number from JSON as a numeric if its double would print as another number. It returns any other
// value as it is.
func (v Value) AsWritten() Value {
	if v.Kind == Double && v.extra == writtenDouble {
		return v.withWrittenDigits()
	}
	return v
}

func (v Value) withWrittenDigits() Value {
	var buffer [32]byte
	// A program that prints a double writes its shortest form, so this test spares most long numbers the parsing.
	if string(strconv.AppendFloat(buffer[:0], v.Float(), 'f', -1, 64)) == v.S {
		return v
	}
	written, err := ParseNumeric(v.S)
	if err != nil || written.survivesDouble() {
		return v
	}
	return written.WithPadding(false)
}

// survivesDouble reports whether a numeric is the shortest decimal of its nearest double.
func (v Value) survivesDouble() bool {
	if v.fitsDouble() {
		return true
	}
	shortest, err := ParseNumeric(strconv.FormatFloat(v.Float(), 'e', -1, 64))
	return err == nil && compareDecimals(shortest, v) == 0
}

// Shortened returns a numeric as a double if that prints as the same number.
func (v Value) Shortened() Value {
	if v.Kind == Numeric && v.survivesDouble() {
		return Float(v.Float())
	}
	return v.WithPadding(false)
}

// MeantDecimal returns the numeric that a double from JSON stands for, and a bigint or numeric as it is. It reports
// false for a double that looks computed or measured, such as 0.3333333333333333, and for a real.
func (v Value) MeantDecimal() (Value, bool) {
	const (
		cents      = 2
		mostPlaces = 6 // of an amount with more digits than a double is sure to keep
		limit      = 1e15
	)
	if v.Kind != Double || v.IsReal() {
		return v, v.Kind != Double
	}
	f := v.Float()
	if n := math.RoundToEven(f * 100); math.Abs(n) < limit && n/100 == f {
		return Decimal(int64(n), cents), true
	}

	scale := exact.SmallDigits
	for scale > 0 && math.Abs(f)*float64(exact.SmallPow10(scale)) >= limit {
		scale--
	}
	unit := float64(exact.SmallPow10(scale))
	if n := math.RoundToEven(f * unit); math.Abs(n) < limit && n/unit == f {
		unscaled := int64(n)
		for ; scale > 0 && unscaled%10 == 0; scale-- { // trailing zeros would make products overflow an int64
			unscaled /= 10
		}
		return Decimal(unscaled, scale), true
	}
	if v.S == "" || scale > mostPlaces || strings.ContainsAny(v.S, "eE") {
		return v, false
	}
	written, err := ParseNumeric(v.S)
	return written, err == nil && written.Scale() <= mostPlaces
}

// UntypedArithmetic is Arithmetic for two numbers, of which at least one comes from a field without a type. A division
// never truncates, because JSON writes the amount 9.0 as 9. Doubles are computed as the decimals that they stand for.
func UntypedArithmetic(op byte, a, b Value) (Value, error) {
	switch {
	case a.Kind == Bigint && b.Kind == Bigint && op == '/' && b.N != 0 && a.N%b.N != 0:
		return fraction(a, b)
	case a.Kind != Double && b.Kind != Double:
		return Arithmetic(op, a, b)
	}
	x, isDecimal := a.MeantDecimal()
	if !isDecimal {
		return Arithmetic(op, a, b)
	}
	y, isDecimal := b.MeantDecimal()
	if !isDecimal {
		return Arithmetic(op, a, b)
	}
	if op == '/' && y.N != 0 {
		return fraction(x, y)
	}
	v, err := decimalArithmetic(op, x, y)
	return v.Shortened(), err
}

// fraction divides two bigints or numerics, of which the second is not 0. The result is a double if doubles hold both
// operands, and otherwise a numeric.
func fraction(a, b Value) (Value, error) {
	scale := max(a.Scale(), b.Scale())
	x, xFits := a.smallAt(scale)
	y, yFits := b.smallAt(scale)
	if xFits && yFits && max(magnitude(x), magnitude(y)) < exactIntegers {
		return Float(float64(x) / float64(y)), nil
	}
	if a.fitsDouble() && b.fitsDouble() {
		return Finite(a.Float() / b.Float())
	}
	v, err := decimalArithmetic('/', a, b)
	return v.WithPadding(false), err
}

// ErrEpochUnit means that a number is no plausible time in any unit.
var ErrEpochUnit = sqlstate.Errorf(sqlstate.DatetimeFieldOverflow, "epoch time of unknown unit")

// SmallEpoch is the magnitude below which a number is milliseconds, and so within about a day of the epoch. Such
// numbers are usually times since some start.
const SmallEpoch = 1e8

// EpochTime reads a number as a time, in the only unit that gives a plausible date. The ranges of the units have gaps
// between them, so that a time outside its unit's range is an error, and not a time in another unit.
func EpochTime(v Value) (Value, error) {
	const (
		nanosPerMicro = 1000
		year9999      = 253370764800000 // in milliseconds; it often stands for "forever"
	)
	n, fits := v.Floor()
	switch size := magnitude(n); {
	case !fits:
	case size < SmallEpoch, 1e10 <= size && size < 1e13, n >= year9999 && ValidTime(n): // 1653 to 2286
		return Time(n), nil
	case 1e9 <= n && n < 1<<32: // seconds, from 2001 to 2106
		return TimeMicros(n*microsPerSecond + int64(math.Round((v.Float()-float64(n))*microsPerSecond))), nil
	case 1e15 <= n && n < 1e16: // microseconds, from 2001 to 2286
		return TimeMicros(n), nil
	case 1e18 <= n: // nanoseconds, from 2001 to 2262
		return TimeMicros(n / nanosPerMicro), nil
	}
	return Value{}, ErrEpochUnit
}
