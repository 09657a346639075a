package java

import (
	"bytes"
	"math"
	"math/big"
	"strconv"
)

// AppendFloat appends f as Float.toString (bits is 32) or Double.toString (64) writes it, such as
// "0.0", "1.0E21" or "NaN". Java before version 19 writes more digits than needed for a few
// values; AppendFloat follows the later versions.
func AppendFloat(dst []byte, f float64, bits int) []byte {
	abs := math.Abs(f)
	switch {
	case math.IsNaN(f):
		return append(dst, "NaN"...)
	case math.IsInf(f, 1):
		return append(dst, "Infinity"...)
	case math.IsInf(f, -1):
		return append(dst, "-Infinity"...)
	case abs == 0 || abs >= 1e-3 && abs < 1e7:
		start := len(dst)
		dst = strconv.AppendFloat(dst, f, 'f', -1, bits)
		if bytes.IndexByte(dst[start:], '.') < 0 {
			dst = append(dst, ".0"...)
		}
		return dst
	}
	var buf [32]byte
	text := strconv.AppendFloat(buf[:0], f, 'e', -1, bits)
	if bytes.IndexByte(text, '.') < 0 { // Java writes the closest number of two digits
		text = strconv.AppendFloat(buf[:0], f, 'e', 1, bits)
	}
	e := bytes.IndexByte(text, 'e')
	dst = append(append(dst, text[:e]...), 'E')
	if text[e+1] == '-' {
		dst = append(dst, '-')
	}
	return append(dst, bytes.TrimLeft(text[e+2:], "0")...)
}

// AppendDecimal appends unscaled × 10^-scale as BigDecimal.toString writes it: with an exponent
// if the scale is negative or the number is smaller than 10^-6.
func AppendDecimal(dst []byte, unscaled *big.Int, scale int) []byte {
	var buf [40]byte
	digits := unscaled.Append(buf[:0], 10)
	if digits[0] == '-' {
		dst = append(dst, '-')
		digits = digits[1:]
	}
	whole := len(digits) - scale
	switch {
	case scale == 0:
		return append(dst, digits...)
	case scale > 0 && whole > 0:
		return append(append(append(dst, digits[:whole]...), '.'), digits[whole:]...)
	case scale > 0 && whole > -6:
		return append(append(dst, "0.00000"[:2-whole]...), digits...)
	}
	dst = append(dst, digits[0])
	if len(digits) > 1 {
		dst = append(append(dst, '.'), digits[1:]...)
	}
	dst = append(dst, 'E')
	if whole > 0 {
		dst = append(dst, '+')
	}
	return strconv.AppendInt(dst, int64(whole-1), 10)
}
