package java

import (
	"strings"
	"unicode/utf8"
)

// String decodes UTF-8 as Java does. In invalid UTF-8, each truncated sequence, each encoded surrogate and each byte
// that cannot start a sequence becomes one U+FFFD. A name or a value is therefore the same here and in Kafka.
func String(b []byte) string {
	if utf8.Valid(b) {
		return string(b)
	}
	var out strings.Builder
	for len(b) > 0 {
		r, n := utf8.DecodeRune(b)
		if r == utf8.RuneError && n == 1 {
			n = invalidPrefix(b)
		}
		out.WriteRune(r)
		b = b[n:]
	}
	return out.String()
}

// invalidPrefix returns the length of the longest incomplete UTF-8 sequence at the start of b,
// which does not start with a valid one. As in Java, an encoded UTF-16 surrogate counts as one
// sequence.
func invalidPrefix(b []byte) int {
	// valid range of the second byte, and number of continuation bytes
	low := byte(0x80)
	high := byte(0xbf)
	more := 0
	switch lead := b[0]; {
	case lead >= 0xc2 && lead <= 0xdf:
		more = 1
	case lead >= 0xe0 && lead <= 0xef:
		more = 2
		if lead == 0xe0 {
			low = 0xa0
		}
	case lead >= 0xf0 && lead <= 0xf4:
		more = 3
		if lead == 0xf0 {
			low = 0x90
		} else if lead == 0xf4 {
			high = 0x8f
		}
	}
	n := 1
	for ; n <= more && n < len(b) && b[n] >= low && b[n] <= high; n++ {
		low = 0x80
		high = 0xbf
	}
	return n
}
