package rawjson

import "math/bits"

// del is the last character of ASCII, and a control character.
const del = 0x7f

// isPlain reports whether a byte is printable ASCII other than a quote and a backslash, which no dialect escapes.
// The subtraction wraps around for control characters, so one comparison tests both ends of the range.
func isPlain(c byte) bool { return c-' ' < del-' ' && c != '"' && c != '\\' }

// skipPlain returns the index of the first byte from s[i] on that is not plain, or the length of s.
func skipPlain(s string, i int) int {
	const (
		ones  = 0x0101010101010101
		highs = 0x8080808080808080
	)
	for ; i+8 <= len(s); i += 8 {
		b := s[i : i+8]
		w := uint64(b[0]) | uint64(b[1])<<8 | uint64(b[2])<<16 | uint64(b[3])<<24 | uint64(b[4])<<32 |
			uint64(b[5])<<40 | uint64(b[6])<<48 | uint64(b[7])<<56 // the compiler makes this one load
		// The high bit of a byte ends up set if the byte is del or above, is below a space, or equals a quote or a
		// backslash (the XOR makes it 0, and the subtraction borrows). A carry or a borrow can mark other bytes too,
		// but only after the first special one.
		special := ((w + ones) | (w - ' '*ones) | ((w ^ '"'*ones) - ones) | ((w ^ '\\'*ones) - ones)) & highs
		if special != 0 {
			return i + bits.TrailingZeros64(special)/8
		}
	}
	for i < len(s) && isPlain(s[i]) {
		i++
	}
	return i
}
