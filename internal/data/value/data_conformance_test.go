package value_test

import (
	"math/big"
	"testing"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/test/datatest"
)

func TestDecimalBytesConform(t *testing.T) {
	datatest.DecodesIntegers(t, func(b []byte) *big.Int {
		v, err := value.DecimalFromBytes(b, 2)
		if err != nil {
			t.Fatal(err)
		}
		return v.Unscaled()
	})
}

func TestJSONStringsConform(t *testing.T) {
	datatest.QuotesStrings(t, datatest.Printable, func(s string) string {
		return string(value.AppendJSON(nil, value.String(s)))
	})
	datatest.QuotesStrings(t, datatest.PostgreSQL, func(s string) string {
		return string(value.AppendJSONB(nil, value.String(s)))
	})
}

func TestDecimalsConform(t *testing.T) {
	text := func(v value.Value, _ error) string { return string(value.AppendText(nil, v)) } // NULL after an error
	datatest.ParsesDecimals(t, func(s string) (string, bool) {
		v, err := value.ParseNumeric(s)
		return text(v, err), err == nil
	})
	datatest.PrintsDecimals(t, func(n *big.Int, scale int) string { return text(value.BigDecimal(n, scale)) })
	for mode, expected := range map[value.Rounding]datatest.Rounding{
		value.HalfAwayFromZero: datatest.HalfAwayFromZero,
		value.TowardZero:       datatest.TowardZero,
		value.Down:             datatest.Down,
		value.Up:               datatest.Up,
	} {
		datatest.RoundsDecimals(t, expected, func(s string, scale int) string {
			v, _ := value.ParseNumeric(s)
			return text(value.Round(v, scale, mode))
		})
	}
}

func TestArithmeticBeyondInt64(t *testing.T) {
	const large = "-100000000000000000000.6"
	for op, want := range map[byte]string{
		'+': "-99999999999999999999.85",
		'-': "-100000000000000000001.35",
		'*': "-75000000000000000000.450",
		'/': "-133333333333333333334.13",
		'%': "-0.10",
	} {
		a, _ := value.ParseNumeric(large)
		b, _ := value.ParseNumeric("0.75")
		result, err := value.Arithmetic(op, a, b)
		if got := string(value.AppendText(nil, result)); err != nil || got != want {
			t.Errorf("%s %c 0.75 = %s, %v; want %s", large, op, got, err, want)
		}
	}
}

func TestJSONReaderConforms(t *testing.T) {
	datatest.ValidatesJSON(t, datatest.Syntax{MaxDepth: 200}, func(text string) bool {
		_, ok := value.ParseJSON(text)
		return ok
	})
	datatest.ReadsStrings(t, func(quoted string) string {
		v, _ := value.ParseJSON(quoted)
		return v.S
	})
}
