package rawjson

import (
	"strings"
	"unicode/utf8"
)

// The functions in this file take the index at which a token starts. They return the index after it, or a negative
// number if the token is invalid.

func isDigit(c byte) bool { return c-'0' <= 9 }

// SkipSpace returns the index of the first byte from s[i] on that is not white space, or the length of s.
func SkipSpace(s string, i int) int {
	for i < len(s) && s[i] <= ' ' && (s[i] == ' ' || s[i] == '\n' || s[i] == '\t' || s[i] == '\r') {
		i++
	}
	return i
}

// SkipString returns the end of the string at s[i], and whether it is ASCII without escapes. It does not check for
// UTF-8. If the string is invalid, ^end is the index of the wrong byte, or the length of s.
func SkipString(s string, i int) (end int, plain bool) {
	if i >= len(s) || s[i] != '"' {
		return ^i, false
	}
	// Most strings are plain, and this loop finds their end without a call.
	for i++; i+wordSize <= len(s); i += wordSize {
		if n := firstSpecial(word(s[i : i+wordSize])); n < wordSize {
			if s[i+n] == '"' {
				return i + n + 1, true
			}
			break
		}
	}
	return skipRestOfString(s, i)
}

// skipRestOfString is SkipString from an index within the string, before which all bytes are plain.
func skipRestOfString(s string, i int) (end int, plain bool) {
	plain = true
	for i = skipPlain(s, i); i < len(s); i = skipPlain(s, i) {
		switch c := s[i]; {
		case c == '"':
			return i + 1, plain
		case c >= utf8.RuneSelf:
			plain = false
			for i < len(s) && s[i] >= utf8.RuneSelf {
				i++
			}
		case c == '\\':
			_, size := DecodeEscape(s[i:])
			if size == 0 {
				return ^i, false
			}
			plain = false
			i += size
		case c == del:
			i++
		default:
			return ^i, false
		}
	}
	return ^i, false
}

// skipColon returns the start of a member's value, given the result of SkipString for its name.
func skipColon(s string, i int) int {
	if i < 0 {
		return -1
	}
	if i = SkipSpace(s, i); i == len(s) || s[i] != ':' {
		return -1
	}
	return SkipSpace(s, i+1)
}

// skipInteger returns the end of a positive integer at s[i] that a comma follows at once. Most numbers are such, and the
// compiler inlines this function. A negative result does not mean that the text is invalid.
func skipInteger(s string, i int) int {
	for end := i; end < len(s); end++ {
		if !isDigit(s[end]) {
			if s[end] == ',' && end > i && s[i] != '0' {
				return end
			}
			break
		}
	}
	return -1
}

// SkipWord returns the end of true, false or null at s[i].
func SkipWord(s string, i int) int {
	switch rest := s[i:]; {
	case strings.HasPrefix(rest, "null"):
		return i + len("null")
	case strings.HasPrefix(rest, "true"):
		return i + len("true")
	case strings.HasPrefix(rest, "false"):
		return i + len("false")
	}
	return -1
}

// SkipNumber returns the end of the number at s[i].
func SkipNumber(s string, i int) int {
	end, _ := skipNumber(s, i, false)
	return end
}

// SkipPaddedNumber is SkipNumber for a number that may have leading zeros, which Kafka's JsonConverter accepts. It also
// reports whether the number has neither a fraction nor an exponent.
func SkipPaddedNumber(s string, i int) (end int, whole bool) { return skipNumber(s, i, true) }

func skipNumber(s string, i int, padded bool) (end int, whole bool) {
	if i < len(s) && s[i] == '-' {
		i++
	}
	if i < len(s) && s[i] == '0' && !padded {
		i++
	} else if i = SkipDigits(s, i); i < 0 {
		return -1, false
	}
	wholeEnd := i
	if i < len(s) && s[i] == '.' {
		if i = SkipDigits(s, i+1); i < 0 {
			return -1, false
		}
	}
	if i < len(s) && s[i]|0x20 == 'e' { // e or E
		if i++; i < len(s) && (s[i] == '+' || s[i] == '-') {
			i++
		}
		i = SkipDigits(s, i)
	}
	return i, i == wholeEnd
}

// SkipDigits returns the end of the digits at s[i], of which there must be one.
func SkipDigits(s string, i int) int {
	start := i
	for i < len(s) && isDigit(s[i]) {
		i++
	}
	if i == start {
		return -1
	}
	return i
}
