package exact

import (
	"math"
	"math/big"
)

// PostgreSQL chooses the scale of a result that cannot be exact from an estimate of its size, so that it has about
// significantDigits digits, but never fewer decimals than the arguments have. Some of its estimates count in the
// groups of four digits in which it stores numbers.
const (
	significantDigits = 16
	groupDigits       = 4
)

// Logarithms and powers are computed with precision bits, which are sure to give preciseDigits right digits.
const (
	precision     = 384
	preciseDigits = 100
)

// The limits of the natural logarithm of a power. e^200 has 87 digits, and e^-2400 is 0 at any scale.
const (
	maxExponent = 200
	minExponent = -2400
)

// exponent returns the power of ten of the first digit of d, or 0 if d is 0.
func (d Decimal) exponent() int {
	if d.Sign() == 0 {
		return 0
	}
	return len(d.Abs().unscaled.String()) - 1 - d.scale
}

// size returns what PostgreSQL's estimates use of d.
func (d Decimal) size() Size { return SizeOf(d.Abs().unscaled.String(), d.scale) }

// QuoScale returns PostgreSQL's scale of d / e.
func (d Decimal) QuoScale(e Decimal) int { return QuotientScale(d.size(), e.size()) }

// Sqrt returns the square root of d, which must not be negative, at PostgreSQL's scale.
func (d Decimal) Sqrt() Decimal {
	position := d.size().Place
	wholeDigits := position*groupDigits/2 + 1
	return d.SqrtAt(max(significantDigits-wholeDigits, d.scale))
}

// SqrtAt returns the square root of d, which must not be negative, rounded to a scale.
func (d Decimal) SqrtAt(scale int) Decimal {
	// One more digit, rounded down, decides the rounding.
	square := d.Round(2*(scale+1), TowardZero)
	return New(new(big.Int).Sqrt(square.Unscaled()), scale+1).Round(scale, HalfAwayFromZero)
}

// Exp returns e^d. It reports false if the result is too large.
func (d Decimal) Exp() (Decimal, bool) {
	x := d.bigFloat()
	return exp(x, max(expScale(x), d.scale))
}

// Ln returns the natural logarithm of d, which must be positive. It reports false if that needs too many digits.
func (d Decimal) Ln() (Decimal, bool) {
	return fromBigFloat(ln(d.bigFloat()), max(significantDigits-d.lnExponent(), d.scale))
}

// Log is Ln for a base, which must be positive and not 1.
func (d Decimal) Log(base Decimal) (Decimal, bool) {
	exponent := d.lnExponent() - base.lnExponent()
	result := newFloat().Quo(ln(d.bigFloat()), ln(base.bigFloat()))
	return fromBigFloat(result, max(significantDigits-exponent, d.scale, base.scale))
}

// lnExponent estimates the power of ten of the logarithm of d.
func (d Decimal) lnExponent() int {
	// Close to 1, the logarithm is about the distance from 1.
	distance := d.Sub(FromInt(1))
	if distance.Abs().Cmp(New(big.NewInt(1), 1)) <= 0 {
		return distance.exponent()
	}
	return int(math.Log10(math.Abs(estimateLn(d.bigFloat()))))
}

// Pow returns d^e. It reports false if the result is too large. If d is 0, e must not be negative, and if d is
// negative, e must be an integer.
func (d Decimal) Pow(e Decimal) (Decimal, bool) {
	const maxMultiplications = 1000
	n, isInteger := e.Int64()
	scale := max(significantDigits, d.scale)
	switch {
	case isInteger && -maxMultiplications <= n && n <= maxMultiplications:
		count := max(n, -n)
		product := Decimal{new(big.Int).Exp(d.Unscaled(), big.NewInt(count), nil), d.scale * int(count)}
		if n < 0 {
			return FromInt(1).Quo(product, scale, HalfAwayFromZero), true
		}
		return product.Round(scale, HalfAwayFromZero), true
	case d.Sign() == 0:
		return d.Round(significantDigits, TowardZero), true
	}

	logarithm := newFloat().Mul(ln(d.Abs().bigFloat()), e.bigFloat())
	if !isInteger {
		scale = max(expScale(logarithm), d.scale, e.scale)
	}
	result, ok := exp(logarithm, scale)
	if d.Sign() < 0 && e.Trim().Unscaled().Bit(0) == 1 {
		result = result.Neg()
	}
	return result, ok
}

func newFloat() *big.Float { return new(big.Float).SetPrec(precision) }

func (d Decimal) bigFloat() *big.Float {
	return newFloat().Quo(newFloat().SetInt(d.Unscaled()), newFloat().SetInt(Pow10(d.scale)))
}

// fromBigFloat reports false if the result has more digits than f is sure to have right.
func fromBigFloat(f *big.Float, scale int) (Decimal, bool) {
	fraction, _ := f.Rat(nil)
	d := New(fraction.Num(), 0).Quo(New(fraction.Denom(), 0), scale, HalfAwayFromZero)
	return d, d.exponent()+scale < preciseDigits || d.Sign() == 0
}

// expScale returns the scale at which e^x has enough significant digits.
func expScale(x *big.Float) int {
	estimate, _ := x.Float64()
	wholeDigits := int(max(minExponent, min(estimate, maxExponent)) * math.Log10E)
	return min(significantDigits-wholeDigits, MaxScale)
}

func exp(x *big.Float, scale int) (Decimal, bool) {
	switch estimate, _ := x.Float64(); {
	case estimate > maxExponent:
		return Decimal{}, false
	case estimate < minExponent:
		return Decimal{scale: scale}, true
	}
	return fromBigFloat(expSeries(x), scale)
}

// expSeries sums the Taylor series for a small fraction of x, and squares the sum until it is e^x.
func expSeries(x *big.Float) *big.Float {
	const (
		halvings = 28 // they bring x below 2^-16, so that each term adds 16 bits
		terms    = precision / 16
	)
	small := newFloat().SetMantExp(x, -halvings)
	sum := newFloat().SetInt64(1)
	term := newFloat().SetInt64(1)
	for i := 1; i <= terms; i++ {
		term.Mul(term, small)
		term.Quo(term, big.NewFloat(float64(i)))
		sum.Add(sum, term)
	}
	for range halvings {
		sum.Mul(sum, sum)
	}
	return sum
}

// ln improves the logarithm of a double by Halley's method, each step of which triples the correct digits.
func ln(x *big.Float) *big.Float {
	const steps = 2
	y := newFloat().SetFloat64(estimateLn(x))
	for range steps {
		power := expSeries(y)
		correction := newFloat().Quo(newFloat().Sub(x, power), newFloat().Add(x, power))
		y.Add(y, correction.Add(correction, correction))
	}
	return y
}

// estimateLn also takes a number beyond the range of a double.
func estimateLn(x *big.Float) float64 {
	const safeExponent = 1000
	mantissa := new(big.Float)
	exponent := x.MantExp(mantissa)
	if -safeExponent < exponent && exponent < safeExponent {
		nearest, _ := x.Float64()
		return math.Log(nearest)
	}
	fraction, _ := mantissa.Float64()
	return math.Log(fraction) + float64(exponent)*math.Ln2
}
