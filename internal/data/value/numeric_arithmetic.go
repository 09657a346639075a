package value

import (
	"cmp"
	"math"
	"math/bits"
	"strconv"

	"ottla.dev/ottla/internal/data/exact"
)

// The functions in this file take numerics and bigints. Each tries int64 first, which is enough for money, and
// leaves the rest to package exact.

// Rounding is a way to drop digits.
type Rounding = exact.Rounding

// The ways to round.
const (
	HalfAwayFromZero = exact.HalfAwayFromZero
	TowardZero       = exact.TowardZero
	Down             = exact.Down
	Up               = exact.Up
)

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
	} else if v.S == "" && dropped <= exact.SmallDigits && scale >= 0 {
		unit := exact.SmallPow10(dropped)
		rest := v.N % unit
		n := v.N/unit + mode.Step(cmp.Compare(rest, 0), 2*magnitude(rest) >= uint64(unit))
		return Decimal(n, scale).WithPadding(v.IsPadded()), nil
	}
	result, err := fromLarge(v.large().Round(scale, mode))
	return result.WithPadding(v.IsPadded()), err
}

// smallAt returns v without its point at a scale that is at least its own, and whether that fits.
func (v Value) smallAt(scale int) (int64, bool) {
	shift := scale - v.Scale()
	if v.S != "" || shift > exact.SmallDigits {
		return 0, false
	}
	return multiply(v.N, exact.SmallPow10(shift))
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
	return a.large().Cmp(b.large())
}

// decimalArithmetic returns a padded numeric with the scale that PostgreSQL gives it. Only a quotient is rounded.
func decimalArithmetic(op byte, a, b Value) (Value, error) {
	switch {
	case op == '*':
		return decimalProduct(a, b)
	case b.N == 0 && (op == '/' || op == '%'):
		return Value{}, ErrDivisionByZero
	case op == '/':
		return decimalQuotient(a, b)
	}

	scale := max(a.Scale(), b.Scale())
	x, xFits := a.smallAt(scale)
	y, yFits := b.smallAt(scale)
	if xFits && yFits {
		if result, err := IntegerArithmetic(op, x, y); err == nil {
			return Decimal(result.N, scale), nil
		}
	}
	switch op {
	case '+':
		return fromLarge(a.large().Add(b.large()))
	case '-':
		return fromLarge(a.large().Sub(b.large()))
	}
	return fromLarge(a.large().Rem(b.large()))
}

func decimalProduct(a, b Value) (Value, error) {
	scale := a.Scale() + b.Scale()
	if n, fits := multiply(a.N, b.N); fits && a.S == "" && b.S == "" && scale <= MaxDigits {
		return Decimal(n, scale), nil
	}
	return fromLarge(a.large().Mul(b.large()))
}

func decimalQuotient(a, b Value) (Value, error) {
	scale := min(exact.QuotientScale(a.size(), b.size()), MaxDigits)
	if n, ok := smallQuotient(a, b, scale); ok {
		return Decimal(n, scale), nil
	}
	return fromLarge(a.large().Quo(b.large(), scale, HalfAwayFromZero))
}

// smallQuotient divides with 128 bits, and reports whether the result at a scale fits an int64.
func smallQuotient(a, b Value, scale int) (n int64, ok bool) {
	shift := scale - a.Scale() + b.Scale()
	first := max(shift-exact.SmallDigits, 0) // a greater shift needs two multiplications
	if a.S != "" || b.S != "" || shift < 0 || first > exact.SmallDigits {
		return 0, false
	}
	dividend, fits := multiply(a.N, exact.SmallPow10(first))
	high, low := bits.Mul64(magnitude(dividend), uint64(exact.SmallPow10(shift-first)))
	divisor := magnitude(b.N)
	if !fits || high >= divisor {
		return 0, false
	}
	quotient, rest := bits.Div64(high, low, divisor)
	n = int64(quotient)
	if rest >= divisor-rest {
		n++
	}
	if (a.N < 0) != (b.N < 0) {
		n = -n
	}
	return n, quotient < math.MaxInt64
}

func (v Value) size() exact.Size {
	if v.S != "" {
		return exact.SizeOf(v.digits(), v.Scale())
	}
	var buffer [len("18446744073709551615")]byte // spares the allocation of digits
	return exact.SizeOf(string(strconv.AppendUint(buffer[:0], magnitude(v.N), 10)), v.Scale())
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
