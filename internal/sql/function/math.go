package function

import (
	"math"
	"slices"

	"ottla.dev/ottla/internal/data/exact"
	"ottla.dev/ottla/internal/data/value"
)

const (
	errNegativeRoot = ArgumentError("square root of a negative number")
	errLogarithm    = ArgumentError("logarithm of a number that is not positive")
	errPower        = ArgumentError("undefined power")
	errDomain       = ArgumentError("argument out of range")
)

func mathFunctions() []Signature {
	powers := []string{"pow", "^"}
	return slices.Concat(
		unary(Signature{Name: "sqrt", Doc: "The square root", Example: "sqrt(2.25)", Result: "1.5"},
			numericRoot, doubleRoot),
		unary(Signature{Name: "exp", Doc: "e to a power", Example: "exp(1.0)", Result: "2.7182818284590452"},
			numericExp, ofDouble(math.Exp)),
		unary(Signature{Name: "ln", Doc: "The natural logarithm", Example: "ln(2.0)", Result: "0.6931471805599453"},
			positive(numericLn), positive(ofDouble(math.Log))),
		unary(Signature{Name: "log", Doc: "The logarithm to base 10", Example: "log(100.0)", Result: "2"},
			positive(numericLog), positive(ofDouble(log10))),
		unary(Signature{Name: "log10", Doc: "The same", Example: "log10(1000)", Result: "3"},
			positive(numericLog), positive(ofDouble(log10))),
		[]Signature{
			{
				Name: "log", Params: params{Number, Number}, Returns: "numeric", Run: positive(numericLog),
				Doc: "The logarithm to the base that comes first", Example: "log(2, 64)", Result: "6",
			},
			{Name: "power", Aliases: powers, Params: params{Bigint, Bigint}, Returns: double, Run: doublePower},
			{
				Name: "power", Aliases: powers, Params: params{Exact, Exact}, Returns: "numeric", Run: numericPower,
				Doc: "A power; a double for two integers or any double", Example: "1.05 ^ 2", Result: "1.1025",
			},
			{Name: "power", Aliases: powers, Params: params{Number, Number}, Returns: double, Run: doublePower},
			{
				Name: "cbrt", Params: params{Number}, Returns: double, Run: ofDouble(math.Cbrt),
				Doc: "The cube root", Example: "cbrt(27)", Result: "3",
			},
			{
				Name: "mod", Params: params{Number, Number}, Returns: likeAll,
				Run: func(a []value.Value) (value.Value, error) { return value.Arithmetic('%', a[0], a[1]) },
				Doc: "The remainder, with the sign of the dividend", Example: "mod(-7, 3)", Result: "-1",
			},
			{
				Name: "div", Params: params{Number, Number}, Returns: "numeric", Run: wholeQuotient,
				Doc: "The quotient without its fraction", Example: "div(7.5, 2)", Result: "3",
			},
			{
				Name: "width_bucket", Params: params{Number, Number, Number, Integer}, Returns: "integer",
				Run:     widthBucket,
				Doc:     "The bucket of a value among equal ones between two bounds; 0 or one more outside them",
				Example: "width_bucket(35, 0, 100, 10)", Result: "4",
			},
			bitOperator("&", "The bits of both", "6 & 3", "2", func(a, b int64) int64 { return a & b }),
			bitOperator("|", "The bits of either", "6 | 3", "7", func(a, b int64) int64 { return a | b }),
			bitOperator("#", "The bits of only one", "6 # 3", "5", func(a, b int64) int64 { return a ^ b }),
			bitOperator("<<", "Shifts left, within the bits of the type", "1 << 4", "16",
				func(a, b int64) int64 { return a << (b & 63) }),
			bitOperator(">>", "Shifts right", "16 >> 2", "4", func(a, b int64) int64 { return a >> (b & 63) }),
		},
	)
}

func bitOperator(name, doc, example, result string, f func(a, b int64) int64) Signature {
	return Signature{
		Name: name, Params: params{Integer, Integer}, Returns: "bigint",
		Run: func(a []value.Value) (value.Value, error) { return value.Int(f(a[0].N, a[1].N)), nil },
		Doc: doc, Example: example, Result: result,
	}
}

func trigonometricFunctions() []Signature {
	const radiansPerDegree = math.Pi / 180
	row := func(name string, f func(float64) float64, doc, argument, result string) Signature {
		return Signature{
			Name: name, Params: params{Number}, Returns: double, Run: ofDouble(f),
			Doc: doc, Example: name + "(" + argument + ")", Result: result,
		}
	}
	return []Signature{
		{
			Name: "pi", Returns: double,
			Run: func([]value.Value) (value.Value, error) { return value.Float(math.Pi), nil },
			Doc: "π", Example: "pi()", Result: "3.141592653589793",
		},
		row("degrees", func(x float64) float64 { return x / radiansPerDegree }, "Converts radians", "pi()", "180"),
		row("radians", func(x float64) float64 { return x * radiansPerDegree }, "Converts degrees", "0", "0"),
		row("sin", math.Sin, "The sine of radians", "0", "0"),
		row("cos", math.Cos, "The cosine", "0", "1"),
		row("tan", math.Tan, "The tangent", "0", "0"),
		row("asin", math.Asin, "The inverse sine", "1", "1.5707963267948966"),
		row("acos", math.Acos, "The inverse cosine", "1", "0"),
		row("atan", math.Atan, "The inverse tangent", "1", "0.7853981633974483"),
		row("sinh", math.Sinh, "The hyperbolic sine", "0", "0"),
		row("cosh", math.Cosh, "The hyperbolic cosine", "0", "1"),
		row("tanh", math.Tanh, "The hyperbolic tangent", "0", "0"),
		{
			Name: "atan2", Params: params{Number, Number}, Returns: double,
			Run: func(a []value.Value) (value.Value, error) { return finite(math.Atan2(a[0].Float(), a[1].Float())) },
			Doc: "The angle of the point with this y and x", Example: "atan2(0, -1)", Result: "3.141592653589793",
		},
	}
}

func ofDouble(f func(float64) float64) Implementation {
	return func(a []value.Value) (value.Value, error) {
		result := f(a[0].Float())
		if math.IsNaN(result) {
			return value.Value{}, errDomain
		}
		return finite(result)
	}
}

// log10 is exact for powers of ten, unlike math.Log10, so that floor(log(x)) counts digits.
func log10(x float64) float64 {
	estimate := math.Log10(x)
	if whole := math.Round(estimate); math.Pow10(int(whole)) == x {
		return whole
	}
	return estimate
}

func positive(f Implementation) Implementation {
	return func(a []value.Value) (value.Value, error) {
		if slices.ContainsFunc(a, func(v value.Value) bool { return v.Sign() <= 0 }) {
			return value.Value{}, errLogarithm
		}
		return f(a)
	}
}

// asDecimal converts a number as a cast to numeric does.
func asDecimal(v value.Value) exact.Decimal { return decimalOf(value.ToNumeric(v)) }

func numericRoot(a []value.Value) (value.Value, error) {
	if a[0].Sign() < 0 {
		return value.Value{}, errNegativeRoot
	}
	return numeric(decimalOf(a[0]).Sqrt(), a[0].IsPadded())
}

func numericExp(a []value.Value) (value.Value, error) {
	d, ok := decimalOf(a[0]).Exp()
	if !ok {
		return value.Value{}, value.ErrOverflow
	}
	return numeric(d, a[0].IsPadded())
}

func numericLn(a []value.Value) (value.Value, error) {
	d, ok := decimalOf(a[0]).Ln()
	if !ok {
		return value.Value{}, value.ErrOverflow
	}
	return numeric(d, a[0].IsPadded())
}

func numericLog(a []value.Value) (value.Value, error) {
	base := exact.FromInt(10)
	if len(a) == 2 {
		base = asDecimal(a[0])
	}
	if base.Cmp(exact.FromInt(1)) == 0 {
		return value.Value{}, value.ErrDivisionByZero
	}
	d, ok := asDecimal(a[len(a)-1]).Log(base)
	if !ok {
		return value.Value{}, value.ErrOverflow
	}
	return numeric(d, slices.ContainsFunc(a, value.Value.IsPadded))
}

func doublePower(a []value.Value) (value.Value, error) {
	result := math.Pow(a[0].Float(), a[1].Float())
	if math.IsNaN(result) || a[0].Sign() == 0 && a[1].Sign() < 0 {
		return value.Value{}, errPower
	}
	return finite(result)
}

func numericPower(a []value.Value) (value.Value, error) {
	base := decimalOf(a[0])
	exponent := decimalOf(a[1])
	if base.Sign() == 0 && exponent.Sign() < 0 || base.Sign() < 0 && exponent.Trim().Scale() > 0 {
		return value.Value{}, errPower
	}
	d, ok := base.Pow(exponent)
	if !ok {
		return value.Value{}, value.ErrOverflow
	}
	return numeric(d, slices.ContainsFunc(a, value.Value.IsPadded))
}

func wholeQuotient(a []value.Value) (value.Value, error) {
	if a[1].Sign() == 0 {
		return value.Value{}, value.ErrDivisionByZero
	}
	return numeric(asDecimal(a[0]).Quo(asDecimal(a[1]), 0, value.TowardZero), false)
}

func widthBucket(a []value.Value) (value.Value, error) {
	low := asDecimal(a[1])
	width := asDecimal(a[2]).Sub(low)
	count := a[3].N
	if count <= 0 || count > math.MaxInt32 || width.Sign() == 0 {
		return invalid("invalid buckets: expected different bounds and a positive count")
	}
	before := asDecimal(a[0]).Sub(low).Mul(exact.FromInt(count)).Quo(width, 0, value.Down)
	if before.Sign() < 0 {
		return value.Int(0), nil
	}
	if n, fits := before.Int64(); fits && n < count {
		return value.Int(n + 1), nil
	}
	return value.Int(count + 1), nil
}

func doubleRoot(a []value.Value) (value.Value, error) {
	if a[0].Sign() < 0 {
		return value.Value{}, errNegativeRoot
	}
	return ofDouble(math.Sqrt)(a)
}
