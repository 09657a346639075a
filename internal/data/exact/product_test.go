package exact_test

import (
	"math"
	"math/big"
	"math/rand/v2"
	"testing"

	"ottla.dev/ottla/internal/data/exact"
)

func TestProductSumIsExact(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	random := func() (exact.Factor, exact.Decimal) {
		if r.IntN(2) == 0 {
			n := []int64{0, math.MinInt64, math.MaxInt64, r.Int64N(2000) - 1000}[r.IntN(4)]
			scale := r.IntN(3)
			return exact.IntFactor(n, scale), exact.New(big.NewInt(n), scale)
		}
		f := []float64{
			0, math.MaxFloat64, -math.SmallestNonzeroFloat64, math.Ldexp(r.NormFloat64(), r.IntN(200)-100),
		}[r.IntN(4)]
		return exact.FloatFactor(f), exact.FromFloat(f)
	}
	var sum exact.ProductSum
	var got, want exact.Decimal
	for i := range 600 {
		a, exactA := random()
		b, exactB := random()
		subtract := r.IntN(3) == 0
		sum.Add(a, b, subtract)
		if subtract {
			exactA = exactA.Neg()
		}
		want = want.Add(exactA.Mul(exactB))
		if i%100 == 99 {
			if got = sum.MoveTo(got); got.Cmp(want) != 0 {
				t.Fatalf("after %d terms: got %s, want %s", i+1, got, want)
			}
		}
	}
}
