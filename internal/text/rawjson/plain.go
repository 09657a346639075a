package rawjson

import (
	"encoding/binary"
	"math/bits"
	"strings"
)

// del is the last character of ASCII, and a control character.
const del = 0x7f

// isPlain reports whether a byte is printable ASCII other than a quote and a backslash, which no dialect escapes.
// The subtraction wraps around for control characters, so one comparison tests both ends of the range.
func isPlain(c byte) bool { return c-' ' < del-' ' && c != '"' && c != '\\' }

const (
	// wordSize is the number of bytes that are tested at once.
	wordSize = 8
	// ones and highs have the lowest and the highest bit of each byte of a word.
	ones  = 0x0101010101010101
	highs = 0x8080808080808080
)

// word returns the first bytes of s, with the first in the lowest place. The compiler makes this one load.
func word(s string) uint64 { return binary.LittleEndian.Uint64([]byte(s)) }

// firstSpecial returns the index of the first byte of a word that is not plain, or wordSize.
func firstSpecial(w uint64) int {
	// The high bit of a byte ends up set if the byte is del or above, is below a space, or equals a quote or a
	// backslash (the XOR makes it 0, and the subtraction borrows). A carry or a borrow can mark other bytes too,
	// but only after the first special one.
	special := ((w + ones) | (w - ' '*ones) | ((w ^ '"'*ones) - ones) | ((w ^ '\\'*ones) - ones)) & highs
	return bits.TrailingZeros64(special) >> 3
}

// skipPlain returns the index of the first byte from s[i] on that is not plain, or the length of s.
func skipPlain(s string, i int) int {
	for ; i+wordSize <= len(s); i += wordSize {
		if n := firstSpecial(word(s[i : i+wordSize])); n < wordSize {
			return i + n
		}
	}
	for i < len(s) && isPlain(s[i]) {
		i++
	}
	return i
}

// IsCompact reports whether valid JSON, which may be typed, is sure to be what a writer of compact JSON would make of
// its values, apart from the spelling of numbers. It must be printable ASCII without escapes, and without spaces or @
// outside its strings.
func IsCompact(text string) bool {
	// Most texts have none of these bytes anywhere. The test is that of firstSpecial, for other bytes.
	i := 0
	for ; i+wordSize <= len(text); i += wordSize {
		w := word(text[i : i+wordSize])
		if ((w+ones)|(w-'!'*ones)|((w^'@'*ones)-ones)|((w^'\\'*ones)-ones))&highs != 0 {
			break
		}
	}
	for i < len(text) && text[i]-'!' < del-'!' && text[i] != '@' && text[i] != '\\' {
		i++
	}
	if i == len(text) {
		return true
	}

	// No quote so far is escaped, so their number tells whether text[i] is in a string.
	inString := strings.Count(text[:i], `"`)%2 == 1
	for ; i < len(text); i++ {
		if inString {
			if i = skipPlain(text, i); i == len(text) {
				return false
			}
		}
		switch c := text[i]; {
		case c == '"':
			inString = !inString
		case inString || c <= ' ' || c == '@':
			return false
		}
	}
	return true
}
