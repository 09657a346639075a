package exact

import (
	"encoding/binary"
	"math"
	"math/big"
	"math/bits"
)

// Factor is the number magnitude × 2^exponent / 10^scale, with a sign. It holds any double, and any decimal whose
// digits fit into an int64.
type Factor struct {
	magnitude       uint64
	exponent, scale int
	negative        bool
}

// IntFactor returns unscaled / 10^scale.
func IntFactor(unscaled int64, scale int) Factor {
	if unscaled < 0 {
		return Factor{magnitude: -uint64(unscaled), scale: scale, negative: true}
	}
	return Factor{magnitude: uint64(unscaled), scale: scale}
}

// FloatFactor returns the exact value of a finite double.
func FloatFactor(f float64) Factor {
	const mantissaBits = 53
	fraction, exponent := math.Frexp(math.Abs(f))
	return Factor{magnitude: uint64(fraction * (1 << mantissaBits)), exponent: exponent - mantissaBits, negative: f < 0}
}

// ProductSum is an exact sum of products, such as the squares that a variance needs. Unlike a Decimal, it does not
// allocate for each term. The zero value is 0.
type ProductSum struct{ parts []productPart }

// productPart has the terms of one scale whose exponents are at most partExponents-1 above its exponent. A product has
// 127 bits, which leaves 64 bits for the number of terms.
type productPart struct {
	exponent, scale int
	words           [4]uint64 // two's complement, the least significant first
}

const partExponents = 64

// Add adds a × b, or subtracts it.
func (s *ProductSum) Add(a, b Factor, subtract bool) {
	high, low := bits.Mul64(a.magnitude, b.magnitude)
	exponent := a.exponent + b.exponent
	shift := exponent & (partExponents - 1)
	words := &s.part(exponent-shift, a.scale+b.scale).words
	term := [...]uint64{low << shift, high<<shift | low>>(partExponents-shift), high >> (partExponents - shift), 0}
	var carry uint64
	if a.negative != b.negative != subtract {
		for i := range words {
			words[i], carry = bits.Sub64(words[i], term[i], carry)
		}
		return
	}
	for i := range words {
		words[i], carry = bits.Add64(words[i], term[i], carry)
	}
}

func (s *ProductSum) part(exponent, scale int) *productPart {
	for i := range s.parts {
		if p := &s.parts[i]; p.exponent == exponent && p.scale == scale {
			return p
		}
	}
	s.parts = append(s.parts, productPart{exponent: exponent, scale: scale})
	return &s.parts[len(s.parts)-1]
}

// MoveTo returns d plus the sum, and sets the sum to 0.
func (s *ProductSum) MoveTo(d Decimal) Decimal {
	for _, p := range s.parts {
		d = d.Add(p.decimal())
	}
	s.parts = s.parts[:0]
	return d
}

func (p productPart) decimal() Decimal {
	var encoded []byte
	for i := len(p.words) - 1; i >= 0; i-- {
		encoded = binary.BigEndian.AppendUint64(encoded, p.words[i])
	}
	n := new(big.Int).SetBytes(encoded)
	if int64(p.words[len(p.words)-1]) < 0 {
		n.Sub(n, new(big.Int).Lsh(big.NewInt(1), uint(8*len(encoded))))
	}
	if p.exponent >= 0 || n.Sign() == 0 {
		return Decimal{n.Lsh(n, uint(max(p.exponent, 0))), p.scale}
	}
	// n / 2^k is n * 5^k / 10^k. Without the factors of 2 that n has, the decimal is shorter.
	zeros := min(int(n.TrailingZeroBits()), -p.exponent)
	k := -p.exponent - zeros
	n.Rsh(n, uint(zeros))
	return Decimal{n.Mul(n, power(5, k)), p.scale + k}
}
