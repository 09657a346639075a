package pgvalue

import (
	"encoding/binary"
	"fmt"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/data/value"
)

// A binary numeric has 16-bit fields: the number of digits, the weight of the first digit, the sign, the scale, and
// then the digits in base 10,000.
const (
	fieldSize    = 2
	headerFields = 4
	positive     = 0x0000
	negative     = 0x4000
	base         = 10_000
	baseDigits   = 4
)

// appendNumeric writes no zero digits at either end, as PostgreSQL does and pgtype does not.
func appendNumeric(dst []byte, v value.Value) []byte {
	text, isNegative := strings.CutPrefix(string(value.AppendText(nil, v.WithPadding(true))), "-")
	whole, fraction, _ := strings.Cut(text, ".")
	padding := func(digits string) string {
		return strings.Repeat("0", (baseDigits-len(digits)%baseDigits)%baseDigits)
	}
	whole = padding(whole) + whole
	weight := len(whole)/baseDigits - 1
	var digits []int
	for rest := whole + fraction + padding(fraction); rest != ""; rest = rest[baseDigits:] {
		digit, _ := strconv.Atoi(rest[:baseDigits]) // a numeric's text has no exponent
		if digit == 0 && len(digits) == 0 {
			weight--
		} else {
			digits = append(digits, digit)
		}
	}
	for len(digits) > 0 && digits[len(digits)-1] == 0 {
		digits = digits[:len(digits)-1]
	}
	if len(digits) == 0 {
		weight = 0
	}
	sign := positive
	if isNegative {
		sign = negative
	}
	for _, field := range append([]int{len(digits), weight, sign, len(fraction)}, digits...) {
		dst = binary.BigEndian.AppendUint16(dst, uint16(field))
	}
	return dst
}

// decodeNumeric goes through text, whose parser limits the size.
func decodeNumeric(data []byte) (value.Value, error) {
	field := func(i int) int { return int(binary.BigEndian.Uint16(data[i*fieldSize:])) }
	if len(data) < headerFields*fieldSize || len(data) != (headerFields+field(0))*fieldSize {
		return value.Value{}, errBinary
	}
	count := field(0)
	weight := int(int16(field(1)))
	sign := field(2)
	scale := field(3)
	if sign != positive && sign != negative {
		return value.Value{}, errNotFinite
	}
	if scale > value.MaxDigits {
		return value.Value{}, value.ErrOverflow
	}
	text := []byte("0")
	if sign == negative {
		text = []byte("-0")
	}
	for i := range count {
		digit := field(headerFields + i)
		if digit >= base {
			return value.Value{}, errBinary
		}
		text = fmt.Appendf(text, "%0*d", baseDigits, digit)
	}
	text = fmt.Appendf(text, "e%d", (weight+1-count)*baseDigits)
	v, err := value.ParseNumeric(string(text))
	if err != nil {
		return v, err
	}
	v, err = value.Round(v, scale, value.HalfAwayFromZero)
	return v.WithPadding(true), err
}
