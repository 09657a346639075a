package exact

import (
	"math"
	"math/big"
	"math/bits"
)

// IntSum is a sum of int64 values in 128 bits, which no realistic number of terms overflows. The zero value is 0.
type IntSum struct{ High, Low int64 }

// Add adds n.
func (s *IntSum) Add(n int64) { s.Merge(IntSum{High: n >> 63, Low: n}) }

// Sub subtracts n.
func (s *IntSum) Sub(n int64) {
	low, borrow := bits.Sub64(uint64(s.Low), uint64(n), 0)
	s.Low = int64(low)
	s.High -= n>>63 + int64(borrow) // n>>63 is the high word of n
}

// Merge adds another sum.
func (s *IntSum) Merge(other IntSum) {
	low, carry := bits.Add64(uint64(s.Low), uint64(other.Low), 0)
	s.Low = int64(low)
	s.High += other.High + int64(carry)
}

// Int64 returns the sum, and reports whether it fits.
func (s IntSum) Int64() (int64, bool) { return s.Low, s.High == s.Low>>63 }

// Decimal returns the sum divided by 10^scale.
func (s IntSum) Decimal(scale int) Decimal {
	if n, fits := s.Int64(); fits {
		return New(big.NewInt(n), scale)
	}
	n := big.NewInt(s.High)
	n.Lsh(n, 64)
	return New(n.Add(n, new(big.Int).SetUint64(uint64(s.Low))), scale)
}

// FloatSum is the exact sum of finite doubles: High + Low + Rest. The zero value is 0.
//
// The two doubles hold about 106 bits, which is enough unless the terms differ by some 15 orders of magnitude or
// overflow. Only then is Rest used, which allocates.
type FloatSum struct {
	High, Low float64
	Rest      Decimal
}

// twoSum returns a + b rounded, and the exact error of that (Knuth's TwoSum).
func twoSum(a, b float64) (sum, lost float64) {
	sum = a + b
	fromB := sum - a
	return sum, (a - (sum - fromB)) + (b - fromB)
}

// Add adds a finite double. To remove one, add its negation.
func (s *FloatSum) Add(f float64) {
	high, carried := twoSum(s.High, f)
	low, lost := twoSum(s.Low, carried)
	high, low = twoSum(high, low)
	if math.IsNaN(low) { // a step has overflowed
		s.addRest(FromFloat(f))
		return
	}
	s.High = high
	s.Low = low
	if lost != 0 {
		s.addRest(FromFloat(lost))
	}
}

func (s *FloatSum) addRest(d Decimal) {
	s.Rest = s.Rest.Add(d)
	if s.Rest.Sign() == 0 {
		s.Rest = Decimal{}
	}
}

// Merge adds another sum.
func (s *FloatSum) Merge(other FloatSum) {
	s.Add(other.High)
	s.Add(other.Low)
	if other.HasRest() {
		s.addRest(other.Rest)
	}
}

// HasRest reports whether the two doubles are not the whole sum.
func (s *FloatSum) HasRest() bool { return s.Rest.unscaled != nil && s.Rest.Sign() != 0 }

// Decimal returns the sum.
func (s *FloatSum) Decimal() Decimal { return FromFloat(s.High).Add(FromFloat(s.Low)).Add(s.Rest) }

// Float returns the double that is nearest to the sum, or an infinity.
func (s *FloatSum) Float() float64 {
	if s.HasRest() {
		return s.Decimal().Float()
	}
	return s.High + s.Low
}
