package value

import (
	"cmp"
	"math"
	"math/big"
	"math/bits"
	"strconv"
)

// The functions in this file take numerics and bigints. Each tries int64 first, which is enough for money.

// Rounding is a way to drop digits.
type Rounding int

// The ways to round.
const (
	HalfAwayFromZero Rounding = iota
	TowardZero
	Down
	Up
)

// step returns what to add to a truncated quotient, given the sign of the exact one's remainder, and whether that
// is at least a half.
func (r Rounding) step(sign int, half bool) int64 {
	if r == HalfAwayFromZero && half || r == Down && sign < 0 || r == Up && sign > 0 {
		return int64(sign)
	}
	return 0
}

// Round returns a numeric or bigint as a numeric with a scale. A negative scale rounds to tens, hundreds and so on.
func Round(v Value, scale int, mode Rounding) (Value, error) {
	scale = max(scale, -MaxDigits)
	if scale > MaxDigits {
		return Value{}, ErrOverflow
	}
	dropped := v.Scale() - scale
	if dropped <= 0 {
		if n, ok := v.smallAt(scale); ok {
			return Decimal(n, scale).WithPadding(v.IsPadded()), nil
		}
		result, err := BigDecimal(v.bigAt(scale), scale)
		return result.WithPadding(v.IsPadded()), err
	}
	if v.S == "" && dropped <= smallDigits && scale >= 0 {
		unit := smallPowers[dropped]
		rest := v.N % unit
		n := v.N/unit + mode.step(cmp.Compare(rest, 0), 2*magnitude(rest) >= uint64(unit))
		return Decimal(n, scale).WithPadding(v.IsPadded()), nil
	}
	result, err := BigDecimal(RoundedQuotient(v.Unscaled(), Pow10(dropped), mode), scale)
	return result.WithPadding(v.IsPadded()), err
}

// RoundedQuotient returns a / b as an integer. b must not be 0.
func RoundedQuotient(a, b *big.Int, mode Rounding) *big.Int {
	quotient, rest := new(big.Int).QuoRem(a, b, new(big.Int))
	sign := rest.Sign() * b.Sign()
	half := rest.Lsh(rest, 1).CmpAbs(b) >= 0
	return quotient.Add(quotient, big.NewInt(mode.step(sign, half)))
}

// smallAt returns v without its point at a scale that is at least its own, and whether that fits.
func (v Value) smallAt(scale int) (int64, bool) {
	shift := scale - v.Scale()
	if v.S != "" || shift > smallDigits {
		return 0, false
	}
	return multiply(v.N, smallPowers[shift])
}

// bigAt returns v without its point at a scale that is at least its own.
func (v Value) bigAt(scale int) *big.Int {
	n := v.Unscaled()
	return n.Mul(n, Pow10(scale-v.Scale()))
}

// multiply returns a product, and whether it fits.
func multiply(a, b int64) (int64, bool) {
	high, low := bits.Mul64(magnitude(a), magnitude(b))
	limit := uint64(math.MaxInt64)
	if (a < 0) != (b < 0) {
		limit++
	}
	return a * b, high == 0 && low <= limit
}

func compareDecimals(a, b Value) int {
	scale := max(a.Scale(), b.Scale())
	x, xFits := a.smallAt(scale)
	y, yFits := b.smallAt(scale)
	if xFits && yFits {
		return cmp.Compare(x, y)
	}
	return a.bigAt(scale).Cmp(b.bigAt(scale))
}

// decimalArithmetic returns a padded numeric with the scale that PostgreSQL gives it. Only a quotient is rounded.
func decimalArithmetic(op byte, a, b Value) (Value, error) {
	switch {
	case op == '*':
		return decimalProduct(a, b)
	case b.N == 0 && (op == '/' || op == '%'):
		return Value{}, ErrDivisionByZero
	case op == '/':
		scale := quotientScale(a, b)
		return BigDecimal(RoundedQuotient(a.bigAt(scale+b.Scale()), b.Unscaled(), HalfAwayFromZero), scale)
	}

	scale := max(a.Scale(), b.Scale())
	x, xFits := a.smallAt(scale)
	y, yFits := b.smallAt(scale)
	if xFits && yFits {
		if result, err := IntegerArithmetic(op, x, y); err == nil {
			return Decimal(result.N, scale), nil
		}
	}
	n := a.bigAt(scale)
	switch op {
	case '+':
		n.Add(n, b.bigAt(scale))
	case '-':
		n.Sub(n, b.bigAt(scale))
	default:
		n.Rem(n, b.bigAt(scale))
	}
	return BigDecimal(n, scale)
}

func decimalProduct(a, b Value) (Value, error) {
	scale := a.Scale() + b.Scale()
	if n, fits := multiply(a.N, b.N); fits && a.S == "" && b.S == "" && scale <= MaxDigits {
		return Decimal(n, scale), nil
	}
	n := a.Unscaled()
	return BigDecimal(n.Mul(n, b.Unscaled()), scale)
}

// groupDigits is the size of the groups of digits in which PostgreSQL stores a numeric.
const groupDigits = 4

// Size is what PostgreSQL uses of a number to estimate the size of a result.
type Size struct {
	// Group is the first group of digits that is not 0. Its Place is 0 if it is the one before the point.
	Place, Group int
	Scale        int
}

// SizeOf returns the size of a number, given its digits without a sign, a point and leading zeros.
func SizeOf(digits string, scale int) Size {
	if digits == "0" {
		return Size{Scale: scale}
	}
	exponent := int64(len(digits) - scale - 1) // of the first digit
	groups, within := floorDivide(exponent, groupDigits)
	group, _ := strconv.Atoi((digits + "000")[:within+1])
	return Size{Place: int(groups), Group: group, Scale: scale}
}

// QuotientScale returns the scale that PostgreSQL chooses for a quotient: at least that of each operand, and
// enough for 16 significant digits by an estimate from the operands' first groups.
func QuotientScale(a, b Size) int {
	const significant = 16
	place := a.Place - b.Place
	if a.Group <= b.Group {
		place--
	}
	return max(significant-place*groupDigits, a.Scale, b.Scale)
}

func quotientScale(a, b Value) int {
	return min(QuotientScale(SizeOf(a.digits(), a.Scale()), SizeOf(b.digits(), b.Scale())), MaxDigits)
}

// floorDivide returns a quotient that is rounded down, and the remainder, for a positive divisor.
func floorDivide(n, divisor int64) (quotient, rest int64) {
	quotient = n / divisor
	rest = n % divisor
	if rest < 0 {
		return quotient - 1, rest + divisor
	}
	return quotient, rest
}
