package iceberg

import (
	"math/big"
	"testing"

	"ottla.dev/ottla/internal/test/datatest"
)

func TestDecimalBytesConform(t *testing.T) {
	decimal := Type{Kind: Decimal, Precision: 25}
	datatest.EncodesIntegers(t, 0, func(n *big.Int) []byte { return EncodeValue(decimal, n) })
	datatest.EncodesIntegers(t, 11, func(n *big.Int) []byte { return toAvro(decimal, n).([]byte) })
	datatest.DecodesIntegers(t, func(b []byte) *big.Int { return fromAvro(decimal, b).(*big.Int) })
	datatest.DecodesIntegers(t, func(b []byte) *big.Int {
		v, err := DecodeValue(decimal, b)
		if err != nil {
			t.Fatal(err)
		}
		return v.(*big.Int)
	})
}

func TestDecimalsInPartitionPathsConform(t *testing.T) {
	datatest.PrintsDecimals(t, func(n *big.Int, scale int) string {
		return boundField{result: Type{Kind: Decimal, Scale: scale}}.format(n)
	})
}
