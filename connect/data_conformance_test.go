package connect_test

import (
	"math/big"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/test/datatest"
)

func TestDecimalBytesConform(t *testing.T) {
	datatest.EncodesIntegers(t, 0, func(n *big.Int) []byte { return connect.Decimal{Unscaled: n}.Bytes() })
	datatest.DecodesIntegers(t, func(b []byte) *big.Int { return connect.DecimalFromBytes(b, 2).Unscaled })
}
