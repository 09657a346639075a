package twos_test

import (
	"bytes"
	"math/big"
	"testing"

	"ottla.dev/ottla/internal/data/twos"
	"ottla.dev/ottla/internal/test/datatest"
)

func TestConformance(t *testing.T) {
	datatest.DecodesIntegers(t, twos.Decode)
	for _, size := range []int{0, 1, 5, 8, 9, 16, 30} {
		// The spare capacity is not zero, as in a buffer that is reused.
		datatest.EncodesIntegers(t, size, func(n *big.Int) []byte {
			return twos.Append(bytes.Repeat([]byte{0x55}, 40)[:1], n, size)[1:]
		})
		datatest.EncodesIntegers(t, size, func(n *big.Int) []byte {
			return twos.AppendExtended(nil, twos.Append(nil, n, 0), size)
		})
	}
}

func TestAnIntegerIsNotCutToTheSize(t *testing.T) {
	datatest.EncodesIntegers(t, 0, func(n *big.Int) []byte { return twos.Append(nil, n, 1) })
}

func TestNoBytesAreZero(t *testing.T) {
	if n := twos.Decode(nil); n.Sign() != 0 {
		t.Errorf("got %v", n)
	}
	if b := twos.AppendExtended(nil, nil, 2); !bytes.Equal(b, []byte{0, 0}) {
		t.Errorf("got %x", b)
	}
}
