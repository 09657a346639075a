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
