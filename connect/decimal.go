package connect

import (
	"fmt"
	"math/big"
	"strconv"
	"strings"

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
	digits := text
	exponent := 0
	if i := strings.IndexAny(text, "eE"); i >= 0 {
		var err error
		exponent, err = strconv.Atoi(text[i+1:])
		if err != nil || max(exponent, -exponent) > MaxDecimalExponent || exponent < -MaxDecimalExponent {
			return Decimal{}, fmt.Errorf("invalid exponent in decimal %.40q", text)
		}
		digits = text[:i]
	}
	whole, fraction, _ := strings.Cut(digits, ".")
	n, ok := new(big.Int).SetString(whole+fraction, 10)
	if !ok || strings.ContainsAny(fraction, "+-") {
		return Decimal{}, fmt.Errorf("invalid decimal %.40q", text)
	}
	return Decimal{n, len(fraction) - exponent}, nil
}

// DecimalFromBytes decodes an unscaled value in big-endian two's complement.
func DecimalFromBytes(b []byte, scale int) Decimal { return Decimal{twos.Decode(b), scale} }

// Bytes returns the unscaled value in the shortest big-endian two's complement.
func (d Decimal) Bytes() []byte { return twos.Append(nil, d.Unscaled, 0) }

// Rescale returns the same number with another scale. It reports false if that would drop
// digits other than zeros; the result is then truncated toward zero.
func (d Decimal) Rescale(scale int) (_ Decimal, exact bool) {
	if scale == d.Scale {
		return d, true
	}
	power := new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(max(scale-d.Scale, d.Scale-scale))), nil)
	if scale > d.Scale {
		return Decimal{power.Mul(power, d.Unscaled), scale}, true
	}
	quotient, remainder := new(big.Int).QuoRem(d.Unscaled, power, new(big.Int))
	return Decimal{quotient, scale}, remainder.Sign() == 0
}

// String returns the number without an exponent, such as "-0.050".
func (d Decimal) String() string {
	if d.Scale <= 0 {
		whole, _ := d.Rescale(0)
		return whole.Unscaled.String()
	}
	digits, negative := strings.CutPrefix(d.Unscaled.String(), "-")
	digits = strings.Repeat("0", max(0, d.Scale+1-len(digits))) + digits
	text := digits[:len(digits)-d.Scale] + "." + digits[len(digits)-d.Scale:]
	if negative {
		return "-" + text
	}
	return text
}
