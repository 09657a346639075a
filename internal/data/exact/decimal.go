// Package exact has the arithmetic that SQL's functions and aggregates do without rounding errors: decimals of any
// size, and sums of doubles that do not depend on the order of their terms. A result is rounded once, at the end, to
// the number of digits that PostgreSQL chooses for it. The package is pure.
package exact

import (
	"math"
	"math/big"
	"math/bits"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/data/value"
)

// Decimal is an integer divided by a power of ten. It is immutable, and the zero value is 0.
type Decimal struct {
	unscaled *big.Int // nil for 0
	scale    int      // the number of digits after the point; never negative
}

// New returns unscaled / 10^scale. The caller must not change unscaled afterwards.
func New(unscaled *big.Int, scale int) Decimal {
	if scale < 0 {
		return Decimal{unscaled: new(big.Int).Mul(unscaled, value.Pow10(-scale))}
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

// Parse reads digits with an optional sign, point and exponent.
func Parse(s string) (Decimal, bool) {
	if s == "0" {
		return Decimal{}, true
	}
	digits, exponentText, hasExponent := strings.Cut(strings.ToLower(s), "e")
	exponent, err := strconv.ParseInt(exponentText, 10, 16)
	if hasExponent && err != nil {
		return Decimal{}, false
	}
	whole, fraction, _ := strings.Cut(digits, ".")
	n, ok := new(big.Int).SetString(whole+fraction, 10)
	if !ok {
		return Decimal{}, false
	}
	return New(n, len(fraction)-int(exponent)), true
}

func power(base int64, exponent int) *big.Int {
	return new(big.Int).Exp(big.NewInt(base), big.NewInt(int64(exponent)), nil)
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

// String returns all digits of d, without an exponent.
func (d Decimal) String() string {
	digits, negative := strings.CutPrefix(d.Unscaled().String(), "-")
	if d.scale > 0 {
		digits = strings.Repeat("0", max(d.scale+1-len(digits), 0)) + digits
		point := len(digits) - d.scale
		digits = digits[:point] + "." + digits[point:]
	}
	if negative {
		return "-" + digits
	}
	return digits
}

// at returns the digits of d at a scale that is at least its own.
func (d Decimal) at(scale int) *big.Int {
	if scale == d.scale {
		return d.Unscaled()
	}
	return new(big.Int).Mul(d.Unscaled(), value.Pow10(scale-d.scale))
}

// Add returns d + e, with the larger scale.
func (d Decimal) Add(e Decimal) Decimal {
	scale := max(d.scale, e.scale)
	return Decimal{new(big.Int).Add(d.at(scale), e.at(scale)), scale}
}

// Sub returns d - e, with the larger scale.
func (d Decimal) Sub(e Decimal) Decimal { return d.Add(e.Neg()) }

// Mul returns d * e, with the sum of the scales.
func (d Decimal) Mul(e Decimal) Decimal {
	return Decimal{new(big.Int).Mul(d.Unscaled(), e.Unscaled()), d.scale + e.scale}
}

// Neg returns -d.
func (d Decimal) Neg() Decimal { return Decimal{new(big.Int).Neg(d.Unscaled()), d.scale} }

// Abs returns d without its sign.
func (d Decimal) Abs() Decimal { return Decimal{new(big.Int).Abs(d.Unscaled()), d.scale} }

// Cmp returns the sign of d - e.
func (d Decimal) Cmp(e Decimal) int { return d.Sub(e).Sign() }

// Quo returns d / e, rounded to a scale. A negative scale rounds to tens, hundreds and so on. e must not be 0.
func (d Decimal) Quo(e Decimal, scale int, mode value.Rounding) Decimal {
	dividend := d.Unscaled()
	divisor := e.Unscaled()
	if shift := scale + e.scale - d.scale; shift >= 0 {
		dividend = new(big.Int).Mul(dividend, value.Pow10(shift))
	} else {
		divisor = new(big.Int).Mul(divisor, value.Pow10(-shift))
	}
	return New(value.RoundedQuotient(dividend, divisor, mode), scale)
}

// Round returns d at another scale.
func (d Decimal) Round(scale int, mode value.Rounding) Decimal {
	if scale >= d.scale {
		return Decimal{d.at(scale), scale}
	}
	return d.Quo(FromInt(1), scale, mode)
}

// Trim returns d without the zeros at the end of its fraction.
func (d Decimal) Trim() Decimal {
	if d.Sign() == 0 {
		return Decimal{}
	}
	digits := d.unscaled.String()
	zeros := len(digits) - len(strings.TrimRight(digits, "0"))
	return d.Round(max(d.scale-zeros, 0), value.TowardZero)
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
