// Package exact has decimals of any size, with their text and arithmetic, and sums of doubles that do not depend on
// the order of their terms. A result is rounded once, at the end, to the number of digits that PostgreSQL chooses for
// it. The package is pure.
//
// Two other types store a decimal, and leave parsing, printing and large numbers to this package. A numeric of package
// value keeps up to 18 digits in an int64, so that a row of SQL needs no allocation. connect.Decimal has exported
// fields and, like Java's BigDecimal, may have a negative scale. Package twos has the binary form of the digits.
//
// To run the main tests of this package:
//
//	go test ./internal/data/exact ./internal/data/value ./internal/sql
package exact

import (
	"math"
	"math/big"
	"math/bits"
	"strings"
)

// Decimal is an integer divided by a power of ten. It is immutable, and the zero value is 0.
type Decimal struct {
	unscaled *big.Int // nil for 0
	scale    int      // the number of digits after the point; never negative
}

// New returns unscaled / 10^scale. The caller must not change unscaled afterwards.
func New(unscaled *big.Int, scale int) Decimal {
	if scale < 0 {
		return Decimal{unscaled: new(big.Int).Mul(unscaled, Pow10(-scale))}
	}
	return Decimal{unscaled, scale}
}

// FromInt returns n as a decimal.
func FromInt(n int64) Decimal { return Decimal{unscaled: big.NewInt(n)} }

// FromFloat returns the exact value of a finite double.
func FromFloat(f float64) Decimal {
	const mantissaBits = 53
	if f == 0 {
		return Decimal{}
	}
	fraction, exponent := math.Frexp(f)
	mantissa := int64(math.Ldexp(fraction, mantissaBits))
	zeros := bits.TrailingZeros64(uint64(mantissa))
	exponent += zeros - mantissaBits
	n := big.NewInt(mantissa >> zeros)
	if exponent >= 0 {
		return Decimal{unscaled: n.Lsh(n, uint(exponent))}
	}
	// n / 2^k is n * 5^k / 10^k.
	return Decimal{n.Mul(n, power(5, -exponent)), -exponent}
}

// Unscaled returns the digits of d as an integer, which the caller must not change.
func (d Decimal) Unscaled() *big.Int {
	if d.unscaled == nil {
		return new(big.Int)
	}
	return d.unscaled
}

// Scale returns the number of digits after the point.
func (d Decimal) Scale() int { return d.scale }

// Sign returns -1, 0 or 1.
func (d Decimal) Sign() int { return d.Unscaled().Sign() }

// Size estimates the bytes that d has allocated.
func (d Decimal) Size() int { return d.Unscaled().BitLen() / 8 }

// at returns the digits of d at a scale that is at least its own.
func (d Decimal) at(scale int) *big.Int {
	n, _ := Shift(d.Unscaled(), scale-d.scale)
	return n
}

// Add returns d + e, with the larger scale.
func (d Decimal) Add(e Decimal) Decimal {
	scale := max(d.scale, e.scale)
	return Decimal{new(big.Int).Add(d.at(scale), e.at(scale)), scale}
}

// Sub returns d - e, with the larger scale.
func (d Decimal) Sub(e Decimal) Decimal {
	scale := max(d.scale, e.scale)
	return Decimal{new(big.Int).Sub(d.at(scale), e.at(scale)), scale}
}

// Rem returns the remainder of d / e, with the sign of d and the larger scale. e must not be 0.
func (d Decimal) Rem(e Decimal) Decimal {
	scale := max(d.scale, e.scale)
	return Decimal{new(big.Int).Rem(d.at(scale), e.at(scale)), scale}
}

// Mul returns d * e, with the sum of the scales.
func (d Decimal) Mul(e Decimal) Decimal {
	return Decimal{new(big.Int).Mul(d.Unscaled(), e.Unscaled()), d.scale + e.scale}
}

// Neg returns -d.
func (d Decimal) Neg() Decimal { return Decimal{new(big.Int).Neg(d.Unscaled()), d.scale} }

// Abs returns d without its sign.
func (d Decimal) Abs() Decimal { return Decimal{new(big.Int).Abs(d.Unscaled()), d.scale} }

// Cmp returns the sign of d - e.
func (d Decimal) Cmp(e Decimal) int {
	scale := max(d.scale, e.scale)
	return d.at(scale).Cmp(e.at(scale))
}

// Quo returns d / e, rounded to a scale. A negative scale rounds to tens, hundreds and so on. e must not be 0.
func (d Decimal) Quo(e Decimal, scale int, mode Rounding) Decimal {
	// The quotient of the digits has the difference of the scales, so the dividend needs their sum.
	dividendScale := max(d.scale, scale+e.scale)
	return New(roundedQuotient(d.at(dividendScale), e.at(dividendScale-scale), mode), scale)
}

// Round returns d at another scale.
func (d Decimal) Round(scale int, mode Rounding) Decimal {
	if scale >= d.scale {
		return Decimal{d.at(scale), scale}
	}
	return New(roundedQuotient(d.Unscaled(), Pow10(d.scale-scale), mode), scale)
}

// Trim returns d without the zeros at the end of its fraction.
func (d Decimal) Trim() Decimal {
	if d.Sign() == 0 {
		return Decimal{}
	}
	digits := d.unscaled.String()
	zeros := len(digits) - len(strings.TrimRight(digits, "0"))
	return d.Round(max(d.scale-zeros, 0), TowardZero)
}

// Int64 returns d as an integer, and reports whether it is one that fits.
func (d Decimal) Int64() (int64, bool) {
	d = d.Trim()
	return d.Unscaled().Int64(), d.scale == 0 && d.Unscaled().IsInt64()
}

// Float returns the double that is nearest to d, or an infinity.
func (d Decimal) Float() float64 { return d.FloatQuo(FromInt(1)) }

// FloatQuo returns the double that is nearest to d / e, or an infinity. e must not be 0.
func (d Decimal) FloatQuo(e Decimal) float64 {
	scale := max(d.scale, e.scale)
	f, _ := new(big.Rat).SetFrac(d.at(scale), e.at(scale)).Float64()
	return f
}
