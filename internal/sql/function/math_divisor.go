package function

import (
	"math/big"

	"ottla.dev/ottla/internal/data/exact"
	"ottla.dev/ottla/internal/data/value"
)

func divisorFunctions() []Signature {
	return []Signature{
		{
			Name: "gcd", Params: params{Exact, Exact}, Returns: likeAll, Run: ofUnscaled(greatestDivisor),
			Doc: "The greatest common divisor", Example: "gcd(12, 18)", Result: "6",
		},
		{
			Name: "lcm", Params: params{Exact, Exact}, Returns: likeAll, Run: ofUnscaled(leastMultiple),
			Doc: "The least common multiple", Example: "lcm(4, 6)", Result: "12",
		},
		{
			Name: "factorial", Params: params{Bigint}, Returns: "numeric", Run: factorial,
			Doc: "The product of the integers up to it", Example: "factorial(5)", Result: "120",
		},
	}
}

func greatestDivisor(x, y *big.Int) *big.Int { return new(big.Int).GCD(nil, nil, x, y) }

func leastMultiple(x, y *big.Int) *big.Int {
	product := new(big.Int).Mul(x, y)
	if product.Sign() == 0 {
		return product
	}
	return product.Quo(product.Abs(product), greatestDivisor(x, y))
}

// ofUnscaled applies a function of integers to two numbers at their common scale.
func ofUnscaled(f func(x, y *big.Int) *big.Int) Implementation {
	return func(a []value.Value) (value.Value, error) {
		scale := max(a[0].Scale(), a[1].Scale())
		unscaled := func(v value.Value) *big.Int { return decimalOf(v).Round(scale, value.TowardZero).Unscaled() }
		v, err := numeric(exact.New(f(unscaled(a[0]), unscaled(a[1])), scale), a[0].IsPadded() || a[1].IsPadded())
		if err == nil && a[0].Kind == value.Bigint && a[1].Kind == value.Bigint {
			return value.CastTo(v, value.TypeBigint())
		}
		return v, err
	}
}

func factorial(a []value.Value) (value.Value, error) {
	switch n := a[0].N; {
	case n < 0:
		return value.Value{}, errDomain
	case n > value.MaxDigits: // the result has even more digits
		return value.Value{}, value.ErrOverflow
	}
	return numeric(exact.New(new(big.Int).MulRange(1, a[0].N), 0), false)
}
