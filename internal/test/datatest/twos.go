package datatest

import (
	"bytes"
	"encoding/hex"
	"math/big"
	"math/rand/v2"
	"testing"
)

// encodedInteger is an integer and its shortest two's complement.
type encodedInteger struct {
	n     *big.Int
	bytes []byte
}

func encodedIntegers() (all []encodedInteger) {
	for _, c := range []struct{ digits, hex string }{
		{"0", "00"},
		{"1", "01"},
		{"-1", "ff"},
		{"127", "7f"},
		{"128", "0080"},
		{"-128", "80"},
		{"-129", "ff7f"},
		{"-256", "ff00"},
		{"1234567", "12d687"},
		{"9223372036854775807", "7fffffffffffffff"},
		{"9223372036854775808", "008000000000000000"},
		{"-9223372036854775808", "8000000000000000"},
		{"-9223372036854775809", "ff7fffffffffffffff"},
		{"18446744073709551616", "010000000000000000"},
		{"-18446744073709551616", "ff0000000000000000"},
		{"-2361183241434822606848", "800000000000000000"},
		{"99999999999999999999999999999999999999", "4b3b4ca85a86c47a098a223fffffffff"},
		{"-99999999999999999999999999999999999999", "b4c4b357a5793b85f675ddc000000001"},
	} {
		b, _ := hex.DecodeString(c.hex) // the table is valid
		all = append(all, encodedInteger{integer(c.digits), b})
	}
	r := newRandom()
	for range randomCases {
		n := randomInteger(r)
		all = append(all, encodedInteger{n, shortestEncoding(n)})
	}
	return all
}

func integer(digits string) *big.Int {
	n, _ := new(big.Int).SetString(digits, 10)
	return n
}

// randomInteger returns one that is often next to a power of two, where encodings change their length.
func randomInteger(r *rand.Rand) *big.Int {
	const maxBits = 160
	n := big.NewInt(1)
	for range r.IntN(maxBits) {
		n.Lsh(n, 1).SetBit(n, 0, r.UintN(2))
	}
	if r.IntN(2) == 0 {
		n.Lsh(big.NewInt(1), uint(n.BitLen())).Add(n, big.NewInt(r.Int64N(3)-1))
	}
	if r.IntN(2) == 0 {
		n.Neg(n)
	}
	return n
}

// shortestEncoding follows the definition: n modulo the first power of 256 whose signed range has n.
func shortestEncoding(n *big.Int) []byte {
	for size := 1; ; size++ {
		half := new(big.Int).Lsh(big.NewInt(1), uint(8*size-1))
		if n.Cmp(half) < 0 && n.Cmp(new(big.Int).Neg(half)) >= 0 {
			return new(big.Int).Mod(n, half.Lsh(half, 1)).FillBytes(make([]byte, size))
		}
	}
}

func (e encodedInteger) extended(size int) []byte {
	sign := []byte{0}
	if e.n.Sign() < 0 {
		sign[0] = 0xff
	}
	return append(bytes.Repeat(sign, max(size-len(e.bytes), 0)), e.bytes...)
}

// EncodesIntegers checks big-endian two's complement: in the fewest bytes if size is 0, and otherwise in size bytes
// for the integers that fit.
func EncodesIntegers(t *testing.T, size int, encode func(n *big.Int) []byte) {
	t.Helper()
	for _, c := range encodedIntegers() {
		if size > 0 && len(c.bytes) > size {
			continue
		}
		n := new(big.Int).Set(c.n)
		if got, want := encode(n), c.extended(size); !bytes.Equal(got, want) || n.Cmp(c.n) != 0 {
			t.Fatalf("%v is encoded as %x, want %x; afterwards it is %v", c.n, got, want, n)
		}
	}
}

// DecodesIntegers is the inverse of EncodesIntegers. It also passes more bytes than an integer needs.
func DecodesIntegers(t *testing.T, decode func(encoded []byte) *big.Int) {
	t.Helper()
	for _, c := range encodedIntegers() {
		for _, size := range []int{0, 8, 9, 16} {
			if got := decode(c.extended(size)); got.Cmp(c.n) != 0 {
				t.Fatalf("%x is decoded as %v, want %v", c.extended(size), got, c.n)
			}
		}
	}
}
