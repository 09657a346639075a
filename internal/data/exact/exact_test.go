package exact_test

import (
	"math"
	"math/big"
	"math/rand/v2"
	"testing"

	"ottla.dev/ottla/internal/data/exact"
	"ottla.dev/ottla/internal/test/seed"
)

// randomTerm returns an amount of money or, if wild is set, sometimes any finite double.
func randomTerm(r *rand.Rand, wild bool) float64 {
	f := math.Float64frombits(r.Uint64())
	switch {
	case !wild || r.IntN(2) == 0 || math.IsNaN(f) || math.IsInf(f, 0):
		return float64(r.IntN(2_000_000)-500_000) / 100
	case r.IntN(4) == 0:
		return math.Copysign(math.MaxFloat64, f)
	}
	return f
}

func TestFloatSumIsRoundedOnce(t *testing.T) {
	for _, s := range seed.Each(20) {
		r := rand.New(rand.NewPCG(s, 0))
		wild := s%2 == 0
		var parts [3]exact.FloatSum
		var terms []float64
		want := new(big.Rat)
		for range 60 {
			term := randomTerm(r, wild)
			if len(terms) > 0 && r.IntN(2) == 0 {
				term = -terms[0]
				terms = terms[1:]
			} else {
				terms = append(terms, term)
			}
			parts[r.IntN(len(parts))].Add(term)
			want.Add(want, new(big.Rat).SetFloat64(term))

			var total exact.FloatSum
			for _, part := range parts {
				total.Merge(part)
			}
			if rounded, _ := want.Float64(); total.Float() != rounded {
				t.Fatalf("seed %d: the sum of %v is %v, want %v", s, terms, total.Float(), rounded)
			}
			if !wild && total.HasRest() {
				t.Fatalf("seed %d: amounts of money do not fit into two doubles: %v", s, terms)
			}
		}
	}
}

func TestIntSumExceedsInt64(t *testing.T) {
	var sum exact.IntSum
	sum.Sub(math.MinInt64)
	sum.Add(math.MaxInt64)
	if _, fits := sum.Int64(); fits || sum.Decimal(2).String() != "184467440737095516.15" {
		t.Errorf("got %v", sum.Decimal(2))
	}
	sum.Add(math.MinInt64)
	if n, fits := sum.Int64(); !fits || n != math.MaxInt64 {
		t.Errorf("got %d, %v", n, fits)
	}
}

// The expected values are those of PostgreSQL 15.
func TestDigitsOfResults(t *testing.T) {
	number := func(s string) exact.Decimal {
		d, ok := exact.Parse(s)
		if !ok {
			t.Fatalf("invalid number %s", s)
		}
		return d
	}
	quo := func(a, b string) exact.Decimal {
		return number(a).Quo(number(b), number(a).QuoScale(number(b)), exact.HalfAwayFromZero)
	}
	first := func(d exact.Decimal, _ bool) exact.Decimal { return d }
	for want, got := range map[string]exact.Decimal{
		"0.66666666666666666667": quo("2", "3"),
		"-3.5000000000000000":    quo("-7", "2"),
		"33333.333333333333":     quo("100000", "3"),
		"1.414213562373095":      number("2").Sqrt(),
		"2.7182818284590452":     first(number("1.0").Exp()),
		"0.6931471805599453":     first(number("2.0").Ln()),
		"3.0000000000000000":     first(number("1e3").Log(number("10"))),
		"1.1576250000000000":     first(number("1.05").Pow(number("3"))),
		"1.4142135623730950":     first(number("2").Pow(number("0.5"))),
		"-1300":                  number("-1250").Round(-2, exact.HalfAwayFromZero),
		"-2":                     number("-1.01").Round(0, exact.Down),
		"0.375":                  exact.FromFloat(0.375),
		"10":                     number("10.00").Trim(),
	} {
		if got.String() != want {
			t.Errorf("got %v, want %s", got, want)
		}
	}
}
