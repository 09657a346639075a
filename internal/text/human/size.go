package human

import (
	"math/big"
	"regexp"
	"strconv"
	"strings"
)

// This file formats and parses sizes. The module go-humanize is not used for that: it parses 8.2MB as 8199999 bytes and
// 1,5MB as 15 MB, and formats 999999 bytes as 1000 kB.

// Bytes returns a size with a decimal unit, such as "1.5 MB".
func Bytes(n int64) string {
	units := [...]string{"B", "kB", "MB", "GB", "TB", "PB"}
	size := float64(n)
	unit := 0
	for ; size >= 999.5 && unit < len(units)-1; unit++ {
		size /= 1000
	}
	digits := 0
	if unit > 0 && size < 99.95 {
		digits = 1
	}
	return strconv.FormatFloat(size, 'f', digits, 64) + " " + units[unit]
}

// sizePattern takes at most two decimals, because the point in 1.000MB may separate thousands.
var sizePattern = regexp.MustCompile(`^(\d+(?:\.\d\d?)?) ?(?:([kmgtp])(i?)b?|b)$`)

// ParseBytes parses a whole number of bytes, or a size with a unit, which it rounds down. 1kB and 1k are 1000 bytes,
// and 1KiB is 1024. It rejects a size that is negative or does not fit an int64.
func ParseBytes(text string) (bytes int64, ok bool) {
	m := sizePattern.FindStringSubmatch(strings.ToLower(text))
	if m == nil {
		n, err := strconv.ParseInt(text, 10, 64)
		return n, err == nil && n >= 0
	}
	size, _ := new(big.Rat).SetString(m[1]) // the pattern admits only decimals
	factor := big.NewRat(1000, 1)
	if m[3] != "" {
		factor = big.NewRat(1024, 1)
	}
	if m[2] != "" {
		for range strings.Index("kmgtp", m[2]) + 1 {
			size.Mul(size, factor)
		}
	}
	whole := new(big.Int).Quo(size.Num(), size.Denom())
	return whole.Int64(), whole.IsInt64()
}
