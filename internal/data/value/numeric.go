package value

import (
	"bytes"
	"math"
	"math/big"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/data/exact"
	"ottla.dev/ottla/internal/data/twos"
	"ottla.dev/ottla/internal/text/rawjson"
)

// MaxDigits is the most digits that a numeric has, and also its largest scale.
const MaxDigits = 1000

const (
	// paddedFlag is set in the extra part of a numeric that is printed with its trailing zeros. A numeric that no
	// column or cast has given a scale is printed without them: an average is 1.5, not 1.5000000000000000.
	paddedFlag = 1
	// scaleShift is the place of the scale in the extra part.
	scaleShift = 1

	// doubleDigits and realDigits are how many decimal digits always survive a float64 and a float32.
	doubleDigits = 15
	realDigits   = 6
	// exactIntegers is the size up to which a float64 holds every integer.
	exactIntegers = 1 << 53
)

// Decimal returns the padded numeric unscaled × 10^-scale, or NULL if the scale is out of range.
func Decimal(unscaled int64, scale int) Value {
	if scale < 0 || scale > MaxDigits {
		v, _ := BigDecimal(big.NewInt(unscaled), scale)
		return v
	}
	return Value{Kind: Numeric, extra: int32(scale<<scaleShift | paddedFlag), N: unscaled}
}

// BigDecimal returns the padded numeric unscaled × 10^-scale. A negative scale becomes 0.
func BigDecimal(unscaled *big.Int, scale int) (Value, error) {
	const maxBits = 4 * MaxDigits // a cheap bound, before the digits are counted
	if scale < -MaxDigits || scale > MaxDigits || unscaled.BitLen() > maxBits {
		return Value{}, ErrOverflow
	}
	if scale < 0 {
		unscaled = exact.New(unscaled, scale).Unscaled()
		scale = 0
	}
	if unscaled.IsInt64() {
		return Decimal(unscaled.Int64(), scale), nil
	}
	v := Decimal(int64(unscaled.Sign()), scale)
	v.S = unscaled.String()
	if len(v.digits()) > MaxDigits {
		return Value{}, ErrOverflow
	}
	return v, nil
}

// DecimalFromBytes is BigDecimal for an unscaled number in big-endian two's complement, as Avro and Connect
// have it. No bytes are 0.
func DecimalFromBytes(encoded []byte, scale int) (Value, error) {
	if n, ok := twos.DecodeInt64(encoded); ok && scale >= 0 && scale <= MaxDigits {
		return Decimal(n, scale), nil
	}
	return BigDecimal(twos.Decode(encoded), scale)
}

// ParseNumeric reads a decimal number with an optional sign and exponent, as a padded numeric.
func ParseNumeric(text string) (Value, error) {
	l, err := exact.Split(text)
	if err != nil {
		return Value{}, ErrCast
	}
	scale := l.Scale()
	if n, fits := l.SmallUnscaled(); fits && scale >= 0 && scale <= MaxDigits {
		return Decimal(n, scale), nil
	}
	if l.Precision() > MaxDigits { // before the conversion, whose time is quadratic
		return Value{}, ErrOverflow
	}
	return BigDecimal(l.Unscaled(), scale)
}

func cutSign(s string) (rest string, negative bool) {
	if s != "" && (s[0] == '-' || s[0] == '+') {
		return s[1:], s[0] == '-'
	}
	return s, false
}

func allDigits(s string) bool { return s == "" || rawjson.SkipDigits(s, 0) == len(s) }

// ToNumeric converts a number. As in PostgreSQL, a double gives 15 digits and a real 6, but a number from JSON
// gives all that were written. The result is NULL if those are more than a numeric has.
func ToNumeric(v Value) Value {
	switch v.Kind {
	case Numeric:
		return v
	case Bigint:
		return Value{Kind: Numeric, N: v.N}
	}
	if short, ok := shortDecimal(v); ok && v.S == "" {
		return short
	}
	text := v.S
	if v.IsReal() {
		text = strconv.FormatFloat(v.Float(), 'g', realDigits, 64)
	} else if text == "" {
		text = strconv.FormatFloat(v.Float(), 'g', doubleDigits, 64)
	}
	v, _ = ParseNumeric(text)
	return v.WithPadding(false)
}

// exactValue returns the bigint or numeric by which a number is ordered. A double with a fraction stands for the
// shortest decimal that identifies it, so the JSON number 0.1 equals the numeric 0.1.
func exactValue(v Value) Value {
	if v.Kind != Double {
		return v
	}
	text := v.S
	switch f := v.Float(); {
	case v.isWideInteger():
	case math.Abs(f) < exactIntegers:
		text = strconv.FormatFloat(f, 'e', -1, 64)
	default:
		text = strconv.FormatFloat(f, 'f', 0, 64)
	}
	v, _ = ParseNumeric(text) // a double has fewer digits than MaxDigits
	return v
}

// narrowed returns the bigint or double that equals a numeric, or else the numeric.
func narrowed(v Value) Value {
	if v.Scale() == 0 && v.S == "" {
		return Int(v.N)
	}
	whole, _ := Round(v, 0, TowardZero)
	isInteger := compareDecimals(whole, v) == 0
	if isInteger && whole.S == "" {
		return Int(whole.N)
	}
	f := v.Float()
	switch {
	case math.IsInf(f, 0):
	case isInteger:
		wide := Float(f)
		wide.S = whole.S
		return wide
	case v.fitsDouble(), compareDecimals(exactValue(Float(f)), v) == 0:
		return Float(f)
	}
	return v
}

// fitsDouble reports whether a numeric has so few digits that it is the exact value of the nearest double.
func (v Value) fitsDouble() bool {
	return v.S == "" && magnitude(v.N) < uint64(exact.SmallPow10(doubleDigits)) && v.Scale() <= exact.SmallDigits
}

func (v Value) numericFloat() float64 {
	if v.fitsDouble() { // both operands are exact, so the quotient is the nearest double
		return float64(v.N) / float64(exact.SmallPow10(v.Scale()))
	}
	f, _ := strconv.ParseFloat(string(appendNumeric(nil, v)), 64) // infinite if it is out of range
	return f
}

// Scale returns the number of digits after the point of a numeric, and 0 for a bigint.
func (v Value) Scale() int { return int(v.extra >> scaleShift) }

// SmallUnscaled returns a numeric or bigint without its point, and whether that fits.
func (v Value) SmallUnscaled() (int64, bool) { return v.N, v.S == "" }

// Unscaled returns a numeric or bigint without its point.
func (v Value) Unscaled() *big.Int {
	n := big.NewInt(v.N)
	if v.S != "" {
		n.SetString(v.S, 10)
	}
	return n
}

// large returns a numeric or bigint for arithmetic beyond int64.
func (v Value) large() exact.Decimal { return exact.New(v.Unscaled(), v.Scale()) }

func fromLarge(d exact.Decimal) (Value, error) { return BigDecimal(d.Unscaled(), d.Scale()) }

// digits returns the unscaled digits without a sign.
func (v Value) digits() string {
	if v.S != "" {
		return strings.TrimPrefix(v.S, "-")
	}
	return strconv.FormatUint(magnitude(v.N), 10)
}

func magnitude(n int64) uint64 {
	if n < 0 {
		return -uint64(n)
	}
	return uint64(n)
}

// IsPadded reports whether v is a numeric that is printed with all digits of its scale.
func (v Value) IsPadded() bool { return v.Kind == Numeric && v.extra&paddedFlag != 0 }

// WithPadding returns a numeric that is printed with or without trailing zeros, and other values as they are.
func (v Value) WithPadding(padded bool) Value {
	switch {
	case v.Kind != Numeric:
	case padded:
		v.extra |= paddedFlag
	default:
		v.extra &^= paddedFlag
	}
	return v
}

func appendNumeric(dst []byte, v Value) []byte {
	var buffer [len("-9223372036854775808")]byte
	integer := buffer[:0]
	if v.S == "" {
		integer = strconv.AppendInt(integer, v.N, 10)
	} else {
		integer = append(integer, v.S...)
	}
	dst = exact.AppendScaled(dst, integer, v.Scale())
	if v.IsPadded() || v.Scale() == 0 {
		return dst
	}
	return bytes.TrimSuffix(bytes.TrimRight(dst, "0"), []byte("."))
}
