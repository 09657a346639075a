package rawjson

import (
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

const codeUnitSize = len(`\u0000`)

// DecodeEscape returns the character of the escape at the start of s, which is a backslash, and the escape's size. That
// is 0 if the escape is invalid. A surrogate pair is one escape, and half of one is U+FFFD.
func DecodeEscape(s string) (r rune, size int) {
	if len(s) > 1 {
		switch s[1] {
		case '"', '\\', '/':
			return rune(s[1]), 2
		case 'b':
			return '\b', 2
		case 'f':
			return '\f', 2
		case 'n':
			return '\n', 2
		case 'r':
			return '\r', 2
		case 't':
			return '\t', 2
		}
	}
	r = codeUnit(s)
	switch {
	case r < 0:
		return 0, 0
	case !utf16.IsSurrogate(r):
		return r, codeUnitSize
	}
	if r = utf16.DecodeRune(r, codeUnit(s[codeUnitSize:])); r == utf8.RuneError {
		return r, codeUnitSize
	}
	return r, 2 * codeUnitSize
}

// codeUnit returns the number of the escape \uXXXX at the start of s, or -1.
func codeUnit(s string) rune {
	if len(s) < codeUnitSize || s[:2] != `\u` {
		return -1
	}
	n, err := strconv.ParseUint(s[2:codeUnitSize], 16, 16)
	if err != nil {
		return -1
	}
	return rune(n)
}

// AppendUnescaped appends s with its escapes resolved. A backslash that starts no valid escape stays.
func AppendUnescaped(dst []byte, s string) []byte {
	for {
		i := strings.IndexByte(s, '\\')
		if i < 0 {
			return append(dst, s...)
		}
		r, size := DecodeEscape(s[i:])
		if size == 0 {
			r = '\\'
			size = 1
		}
		dst = utf8.AppendRune(append(dst, s[:i]...), r)
		s = s[i+size:]
	}
}

// Unescape returns the text that stands between the quotes of a string. As in encoding/json, each byte that is not
// UTF-8 becomes U+FFFD. If nothing changes, the result is s itself.
func Unescape(s string) string {
	if skipPlain(s, 0) == len(s) {
		return s
	}
	if !utf8.ValidString(s) {
		s = string([]rune(s))
	}
	if strings.IndexByte(s, '\\') < 0 {
		return s
	}
	var buffer [64]byte
	return string(AppendUnescaped(slices.Grow(buffer[:0], len(s)), s))
}
