package mysql

import (
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/test/datatest"
)

func TestJSONStringsConform(t *testing.T) {
	datatest.QuotesStrings(t, datatest.JacksonText, func(s string) string {
		var w jsonWriter
		w.string([]byte(s))
		return string(w.out)
	})
}

func TestDecimalsConform(t *testing.T) {
	datatest.RoundsDecimals(t, datatest.HalfAwayFromZero, func(text string, scale int) string {
		d, _ := connect.ParseDecimal(text)
		return round(d, scale).String()
	})
}

func TestADoubleWithAnExponentHasAllItsDigitsInJSON(t *testing.T) {
	for x, want := range map[float64]string{
		1e7:      "10000000",
		-1e23:    "-99999999999999991611392",
		0x1p-10:  "0.0009765625",
		-0x3p-30: "-2.793967723846435546875E-9",
	} {
		var w jsonWriter
		w.double(x)
		if string(w.out) != want {
			t.Errorf("%v is written as %s, want %s", x, w.out, want)
		}
	}
}
