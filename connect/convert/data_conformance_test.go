package convert

import (
	"cmp"
	"encoding/json"
	"math/big"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/test/datatest"
)

func TestDecimalBytesConform(t *testing.T) {
	datatest.EncodesIntegers(t, 0, func(n *big.Int) (b []byte) {
		text, err := AppendJSON(nil, connect.DecimalSchema(2), connect.Decimal{Unscaled: n, Scale: 2})
		if err := cmp.Or(err, json.Unmarshal(text, &b)); err != nil {
			t.Fatal(err)
		}
		return b
	})
}

func TestJSONStringsConform(t *testing.T) {
	datatest.QuotesStrings(t, datatest.Jackson, func(s string) string {
		return string(AppendJSONString(nil, s))
	})
}
