package exact

import (
	"math/big"
	"strconv"
)

// SmallDigits is how many decimal digits always fit an int64.
const SmallDigits = 18

// MaxScale is the largest scale that PostgreSQL chooses for a result.
const MaxScale = 1000

var smallPowers = [SmallDigits + 1]int64{
	1, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15, 1e16, 1e17, 1e18,
}

// SmallPow10 returns 10 to the power of n, which is from 0 to SmallDigits.
func SmallPow10(n int) int64 { return smallPowers[n] }

// Pow10 returns 10 to the power of n, which is at least 0. The caller may change the result.
func Pow10(n int) *big.Int {
	if n <= SmallDigits {
		return big.NewInt(smallPowers[n])
	}
	return power(10, n)
}

func power(base int64, exponent int) *big.Int {
	return new(big.Int).Exp(big.NewInt(base), big.NewInt(int64(exponent)), nil)
}

// Shift returns n × 10^digits, and whether that is an integer. If it is not, the result is truncated toward zero.
func Shift(n *big.Int, digits int) (_ *big.Int, isInteger bool) {
	switch {
	case digits == 0:
		return n, true
	case digits > 0:
		factor := Pow10(digits)
		return factor.Mul(factor, n), true
	}
	quotient, rest := new(big.Int).QuoRem(n, Pow10(-digits), new(big.Int))
	return quotient, rest.Sign() == 0
}

// Rounding is a way to drop digits.
type Rounding int

// The ways to round.
const (
	HalfAwayFromZero Rounding = iota
	TowardZero
	Down
	Up
)

// Step returns what to add to a truncated quotient, given the sign of the exact one's remainder, and whether that
// is at least a half.
func (r Rounding) Step(sign int, half bool) int64 {
	if (r == HalfAwayFromZero && half) || (r == Down && sign < 0) || (r == Up && sign > 0) {
		return int64(sign)
	}
	return 0
}

// roundedQuotient returns a / b as an integer. b must not be 0.
func roundedQuotient(a, b *big.Int, mode Rounding) *big.Int {
	quotient, rest := new(big.Int).QuoRem(a, b, new(big.Int))
	sign := rest.Sign() * b.Sign()
	half := rest.Lsh(rest, 1).CmpAbs(b) >= 0
	return quotient.Add(quotient, big.NewInt(mode.Step(sign, half)))
}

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
	exponent := len(digits) - scale - 1                          // of the first digit
	within := (exponent%groupDigits + groupDigits) % groupDigits // not negative, unlike Go's remainder
	group, _ := strconv.Atoi((digits + "000")[:within+1])
	return Size{Place: (exponent - within) / groupDigits, Group: group, Scale: scale}
}

// QuotientScale returns the scale that PostgreSQL chooses for a quotient: at least that of each operand, and
// enough for 16 significant digits by an estimate from the operands' first groups.
func QuotientScale(a, b Size) int {
	place := a.Place - b.Place
	if a.Group <= b.Group {
		place--
	}
	return max(significantDigits-place*groupDigits, a.Scale, b.Scale)
}
