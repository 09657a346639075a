package connect

import (
	"fmt"
	"math/big"
	"strings"

	"ottla.dev/ottla/internal/data/exact"
	"ottla.dev/ottla/internal/data/twos"
)

// MaxDecimalExponent bounds the exponent in the text of a decimal, so that a short text cannot
// expand into a huge number. It covers the range of PostgreSQL's numeric.
const MaxDecimalExponent = 1 << 17

// Decimal is a value of the logical type Decimal: Unscaled × 10^-Scale. Unscaled is never nil.
type Decimal struct {
	Unscaled *big.Int
	Scale    int
}

// ParseDecimal parses text such as "-12.50" or "1.5e3". The scale is that of the text.
func ParseDecimal(text string) (Decimal, error) {
	l, err := exact.Split(text)
	if exponent := l.Exponent(); max(exponent, -exponent) > MaxDecimalExponent {
		err = exact.ErrExponent
	}
	if err != nil {
		// With the copy, a caller that converts bytes to text can keep that on its stack.
		return Decimal{}, fmt.Errorf("%w %.40q", err, strings.Clone(text))
	}
	return Decimal{l.Unscaled(), l.Scale()}, nil
}

// DecimalFromBytes decodes an unscaled value in big-endian two's complement.
func DecimalFromBytes(b []byte, scale int) Decimal { return Decimal{twos.Decode(b), scale} }

// Bytes returns the unscaled value in the shortest big-endian two's complement.
func (d Decimal) Bytes() []byte { return twos.Append(nil, d.Unscaled, 0) }

// Rescale returns the same number with another scale. It reports false if that would drop
// digits other than zeros; the result is then truncated toward zero.
func (d Decimal) Rescale(scale int) (_ Decimal, isExact bool) {
	unscaled, isExact := exact.Shift(d.Unscaled, scale-d.Scale)
	return Decimal{unscaled, scale}, isExact
}

// String returns the number without an exponent, such as "-0.050".
func (d Decimal) String() string { return exact.New(d.Unscaled, d.Scale).String() }
