package datafile

import (
	"math/big"
	"testing"

	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/test/datatest"
)

func TestDecimalBytesConform(t *testing.T) {
	datatest.EncodesIntegers(t, decimalBytes, func(n *big.Int) []byte { return Row(nil).AppendDecimal(n) })
	datatest.DecodesIntegers(t, func(b []byte) *big.Int { return Row(b).primitive(iceberg.Decimal).(*big.Int) })
}
