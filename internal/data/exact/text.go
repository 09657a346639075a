package exact

import (
	"errors"
	"math"
	"math/big"
	"strconv"
	"strings"
)

// The errors of Split.
var (
	ErrSyntax   = errors.New("invalid decimal")
	ErrExponent = errors.New("invalid exponent in decimal")
)

// Literal is the text of a decimal in its parts. A short text can stand for a huge number, so a caller checks its own
// limits before it converts one.
type Literal struct {
	whole, fraction string
	small           int64 // the digits as an integer, which may have overflowed
	exponent        int32
	negative        bool
}

// Split reads digits with an optional sign, point and exponent, such as "-12.50", ".5" or "1e+3".
func Split(text string) (l Literal, err error) {
	if text != "" && (text[0] == '-' || text[0] == '+') {
		l.negative = text[0] == '-'
		text = text[1:]
	}
	l.whole, text, l.small = cutDigits(text, 0)
	if text != "" && text[0] == '.' {
		l.fraction, text, l.small = cutDigits(text[1:], l.small)
	}
	switch {
	case l.whole == "" && l.fraction == "":
		return l, ErrSyntax
	case text == "":
		return l, nil
	case text[0] != 'e' && text[0] != 'E':
		return l, ErrSyntax
	}
	exponent, err := strconv.ParseInt(text[1:], 10, 32)
	if err != nil {
		return l, ErrExponent
	}
	l.exponent = int32(exponent)
	return l, nil
}

// cutDigits cuts text after its leading digits, and returns n followed by them.
func cutDigits(text string, n int64) (digits, rest string, _ int64) {
	i := 0
	for ; i < len(text) && text[i]-'0' <= 9; i++ {
		n = 10*n + int64(text[i]-'0')
	}
	return text[:i], text[i:], n
}

// Exponent returns the number after the E, or 0.
func (l *Literal) Exponent() int { return int(l.exponent) }

// Scale returns the number of digits after the point, which an exponent can make negative.
func (l *Literal) Scale() int { return len(l.fraction) - int(l.exponent) }

// Precision returns the number of digits, without leading zeros.
func (l *Literal) Precision() int {
	if whole := strings.TrimLeft(l.whole, "0"); whole != "" {
		return len(whole) + len(l.fraction)
	}
	return len(strings.TrimLeft(l.fraction, "0"))
}

// SmallUnscaled returns the digits as an integer, and reports whether they are few enough to be sure to fit.
func (l *Literal) SmallUnscaled() (int64, bool) {
	fits := len(l.whole)+len(l.fraction) <= SmallDigits
	if l.negative {
		return -l.small, fits
	}
	return l.small, fits
}

// Unscaled returns the digits as an integer.
func (l *Literal) Unscaled() *big.Int {
	if n, fits := l.SmallUnscaled(); fits {
		return big.NewInt(n)
	}
	n, _ := new(big.Int).SetString(l.whole+l.fraction, 10) // Split has checked the digits
	if l.negative {
		n.Neg(n)
	}
	return n
}

// Parse converts what Split reads, if its exponent fits 16 bits.
func Parse(s string) (Decimal, bool) {
	if s == "0" {
		return Decimal{}, true
	}
	l, err := Split(s)
	if err != nil || l.exponent < math.MinInt16 || l.exponent > math.MaxInt16 {
		return Decimal{}, false
	}
	return New(l.Unscaled(), l.Scale()), true
}

// String returns all digits of d, without an exponent.
func (d Decimal) String() string {
	var digits, text [48]byte // enough for the 38 digits that most databases have
	return string(AppendScaled(text[:0], d.Unscaled().Append(digits[:0], 10), d.scale))
}

// AppendScaled appends the text of an integer, with a point before its last scale digits unless scale is 0.
func AppendScaled(dst, integer []byte, scale int) []byte {
	if scale == 0 {
		return append(dst, integer...)
	}
	if integer[0] == '-' {
		dst = append(dst, '-')
		integer = integer[1:]
	}
	if whole := len(integer) - scale; whole > 0 {
		dst = append(dst, integer[:whole]...)
		return append(append(dst, '.'), integer[whole:]...)
	}
	dst = append(dst, "0."...)
	for range scale - len(integer) {
		dst = append(dst, '0')
	}
	return append(dst, integer...)
}
