package exact_test

import (
	"math/big"
	"testing"

	"ottla.dev/ottla/internal/data/exact"
	"ottla.dev/ottla/internal/test/datatest"
)

func TestDecimalsConform(t *testing.T) {
	datatest.ParsesDecimals(t, func(text string) (string, bool) {
		d, ok := exact.Parse(text)
		return d.String(), ok
	})
	datatest.PrintsDecimals(t, func(n *big.Int, scale int) string { return exact.New(n, scale).String() })
	for mode, expected := range map[exact.Rounding]datatest.Rounding{
		exact.HalfAwayFromZero: datatest.HalfAwayFromZero,
		exact.TowardZero:       datatest.TowardZero,
		exact.Down:             datatest.Down,
		exact.Up:               datatest.Up,
	} {
		datatest.RoundsDecimals(t, expected, func(text string, scale int) string {
			d, _ := exact.Parse(text)
			return d.Round(scale, mode).String()
		})
		datatest.RoundsDecimals(t, expected, func(text string, scale int) string {
			d, _ := exact.Parse(text)
			factor, _ := exact.Parse("-1.25")
			return d.Mul(factor).Quo(factor, scale, mode).String()
		})
	}
}
