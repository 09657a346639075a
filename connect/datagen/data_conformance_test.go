package datagen

import (
	"math/big"
	"testing"

	"ottla.dev/ottla/internal/data/schema/format"
	"ottla.dev/ottla/internal/test/datatest"
)

func TestFixedDecimalsConform(t *testing.T) {
	fixed := &format.Avro{Type: "fixed", Size: 12}
	datatest.EncodesIntegers(t, fixed.Size, func(n *big.Int) []byte { return appendDecimal(nil, fixed, n) })
}
