package schema

import (
	"math/big"
	"testing"

	"ottla.dev/ottla/internal/data/twos"
	"ottla.dev/ottla/internal/test/datatest"
)

func TestAvroDecimalsConform(t *testing.T) {
	datatest.DecodesIntegers(t, func(b []byte) *big.Int {
		n, _ := new(big.Int).SetString(string(appendDecimal(nil, string(b), 0)), 10)
		return n
	})
}

func TestAvroDecimalTextConforms(t *testing.T) {
	datatest.PrintsDecimals(t, func(n *big.Int, scale int) string {
		return string(appendDecimal(nil, string(twos.Append(nil, n, 0)), scale))
	})
}
