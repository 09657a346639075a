package function

import (
	"math"

	"ottla.dev/ottla/internal/data/value"
)

const double = "double precision"

// unary returns the two signatures of a function of one number: for numerics, and for integers and doubles.
func unary(s Signature, ofNumeric, ofDouble Implementation) []Signature {
	s.Params = params{Numeric}
	s.Returns = "numeric"
	s.Run = ofNumeric
	s.Doc += "; a double for other numbers"
	return []Signature{s, {Name: s.Name, Aliases: s.Aliases, Params: params{Number}, Returns: double, Run: ofDouble}}
}

func roundingFunctions() []Signature {
	all := []Signature{
		{Name: "negate", Params: params{Any}, Returns: likeFirst, Run: negate},
		{Name: "plus", Params: params{Number}, Returns: likeFirst, Run: identity},
		{Name: "plus", Params: params{Interval}, Returns: likeFirst, Run: identity},
		{
			Name: "abs", Params: params{Number}, Returns: likeFirst, Run: abs,
			Doc: "The number without its sign", Example: "abs(-1.5)", Result: "1.5",
		},
		{Name: "abs", Params: params{Interval}, Returns: likeFirst, Run: abs},
	}
	all = append(all, unary(Signature{Name: "floor", Doc: "Rounds down", Example: "floor(-1.5)", Result: "-2"},
		toScale(value.Down), integral(math.Floor))...)
	all = append(all, unary(
		Signature{Name: "ceil", Aliases: []string{"ceiling"}, Doc: "Rounds up", Example: "ceil(1.2)", Result: "2"},
		toScale(value.Up), integral(math.Ceil))...)
	all = append(all, unary(
		Signature{
			Name: "round", Doc: "Rounds a half away from zero, but that of a double to even",
			Example: "round(2.5)", Result: "3",
		},
		toScale(value.HalfAwayFromZero), integral(math.RoundToEven))...)
	all = append(all, unary(Signature{Name: "trunc", Doc: "Rounds toward zero", Example: "trunc(-1.7)", Result: "-1"},
		toScale(value.TowardZero), integral(math.Trunc))...)
	all = append(all, unary(
		Signature{Name: "sign", Doc: "-1, 0 or 1", Example: "sign(-0.2)", Result: "-1"},
		func(a []value.Value) (value.Value, error) { return value.Decimal(int64(a[0].Sign()), 0), nil },
		func(a []value.Value) (value.Value, error) { return value.Float(float64(a[0].Sign())), nil })...)
	return append(all, []Signature{
		{
			Name: "round", Params: params{Exact, Integer}, Returns: "numeric", Run: toScale(value.HalfAwayFromZero),
			Doc:     "Rounds to a number of decimals, which may be negative; a double for a double",
			Example: "round(2.675, 2)", Result: "2.68",
		},
		{Name: "round", Params: params{Number, Integer}, Returns: double, Run: doubleToScale(value.HalfAwayFromZero)},
		{
			Name: "trunc", Params: params{Exact, Integer}, Returns: "numeric", Run: toScale(value.TowardZero),
			Doc: "Cuts off further decimals; a double for a double", Example: "trunc(2.679, 2)", Result: "2.67",
		},
		{Name: "trunc", Params: params{Number, Integer}, Returns: double, Run: doubleToScale(value.TowardZero)},
		{
			Name: "scale", Params: params{Exact}, Returns: "integer",
			Run: func(a []value.Value) (value.Value, error) { return value.Int(int64(a[0].Scale())), nil },
			Doc: "The number of decimals", Example: "scale(1.50)", Result: "2",
		},
		{
			Name: "min_scale", Params: params{Exact}, Returns: "integer",
			Run: func(a []value.Value) (value.Value, error) {
				return value.Int(int64(decimalOf(a[0]).Trim().Scale())), nil
			},
			Doc: "The same without zeros at the end", Example: "min_scale(1.50)", Result: "1",
		},
		{
			Name: "trim_scale", Params: params{Exact}, Returns: "numeric",
			Run: func(a []value.Value) (value.Value, error) { return numeric(decimalOf(a[0]).Trim(), false) },
			Doc: "Removes zeros at the end", Example: "trim_scale(1.5::numeric(6,3))", Result: "1.5",
		},
	}...)
}

func negate(a []value.Value) (value.Value, error) { return value.Negate(a[0]) }

func abs(a []value.Value) (value.Value, error) {
	v := a[0]
	negative := v.N < 0 // also the sign bit of a double
	if v.Kind == value.Numeric {
		negative = v.Sign() < 0
	}
	if negative {
		return value.Negate(v)
	}
	return v, nil
}

// integral returns a double as PostgreSQL does, except for a bigint that a double cannot hold.
func integral(f func(float64) float64) Implementation {
	return func(a []value.Value) (value.Value, error) {
		if a[0].Kind == value.Bigint && math.Abs(a[0].Float()) >= 1<<53 {
			return a[0], nil
		}
		return value.Float(f(a[0].Float())), nil
	}
}

// scaleArgument returns the optional number of decimals. A larger one would only cost memory.
func scaleArgument(a []value.Value) int {
	const limit = 400
	return int(max(-limit, min(optional(a, 1, value.Int(0)).N, limit)))
}

func toScale(mode value.Rounding) Implementation {
	return func(a []value.Value) (value.Value, error) {
		return value.Round(a[0], scaleArgument(a), mode)
	}
}

// doubleToScale first converts the double to 15 significant digits, as PostgreSQL's cast to numeric does.
func doubleToScale(mode value.Rounding) Implementation {
	return func(a []value.Value) (value.Value, error) {
		// Float drops the digits that a number was written with. No double is too long for Round at these scales.
		rounded, _ := value.Round(value.ToNumeric(value.Float(a[0].Float())), scaleArgument(a), mode)
		return finite(rounded.Float())
	}
}
