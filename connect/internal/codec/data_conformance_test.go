package codec

import (
	"math/big"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/schema/format"
	"ottla.dev/ottla/internal/test/datatest"
)

func TestFixedDecimalsConform(t *testing.T) {
	fixed := &format.Avro{Type: "fixed", Size: 12}
	encode := avroTextEncoder(connect.DecimalSchema(0), fixed)
	datatest.EncodesIntegers(t, fixed.Size, func(n *big.Int) []byte {
		b, err := encode(nil, connect.Decimal{Unscaled: n})
		if err != nil {
			t.Fatal(err)
		}
		return b
	})
}
