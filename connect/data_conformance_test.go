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

func TestDecimalsConform(t *testing.T) {
	datatest.ParsesDecimals(t, func(text string) (string, bool) {
		d, err := connect.ParseDecimal(text)
		if err != nil {
			return "", false
		}
		return d.String(), true
	})
	datatest.PrintsDecimals(t, func(n *big.Int, scale int) string {
		return connect.Decimal{Unscaled: n, Scale: scale}.String()
	})
	datatest.RoundsDecimals(t, datatest.TowardZero, func(text string, scale int) string {
		d, _ := connect.ParseDecimal(text)
		d, _ = d.Rescale(scale)
		return d.String()
	})
}
