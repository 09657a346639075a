package syntax

import (
	"errors"
	"strconv"
	"strings"
	"unicode/utf8"
)

var (
	errUnterminated = errors.New("unterminated quotes")
	errEscape       = errors.New(`invalid Unicode escape: expected \uXXXX or \UXXXXXXXX`)
	errEscapedText  = errors.New("the escapes do not form valid UTF-8 text")
)

// escapeString reads a string of the form E'…', in which a backslash starts an escape. After an error, the
// length is that of the text up to the fault.
func escapeString(s string) (t token, length int, err error) {
	var text []byte
	for i := len("E'"); i < len(s); {
		switch {
		case strings.HasPrefix(s[i:], "''"):
			text = append(text, '\'')
			i += len("''")
		case s[i] == '\'':
			if !utf8.Valid(text) {
				return t, i + 1, errEscapedText
			}
			return token{kind: stringToken, text: string(text)}, i + 1, nil
		case s[i] == '\\' && i+1 < len(s):
			var n int
			text, n, err = appendEscape(text, s[i+1:])
			if err != nil {
				return t, i + 1, err
			}
			i += 1 + n
		default:
			text = append(text, s[i])
			i++
		}
	}
	return t, len(s), errUnterminated
}

// appendEscape appends what the escape at the start of s stands for, and returns its length. s follows the
// backslash, and is not empty.
func appendEscape(text []byte, s string) (_ []byte, length int, _ error) {
	if i := strings.IndexByte("bfnrt", s[0]); i >= 0 {
		return append(text, "\b\f\n\r\t"[i]), 1, nil
	}
	if code, digits := leadingNumber(s, 8, 3); digits > 0 {
		return append(text, byte(code&0xff)), digits, nil
	}
	switch s[0] {
	case 'x':
		if code, digits := leadingNumber(s[1:], 16, 2); digits > 0 {
			return append(text, byte(code&0xff)), 1 + digits, nil
		}
	case 'u', 'U':
		want := 4
		if s[0] == 'U' {
			want = 8
		}
		code, digits := leadingNumber(s[1:], 16, want)
		if digits < want || code > utf8.MaxRune || !utf8.ValidRune(rune(code)) {
			return nil, 0, errEscape
		}
		return utf8.AppendRune(text, rune(code)), 1 + digits, nil
	}
	return append(text, s[0]), 1, nil // any other character stands for itself
}

// leadingNumber reads at most the given number of digits from the start of s.
func leadingNumber(s string, base, most int) (n uint64, digits int) {
	for digits = min(most, len(s)); digits > 0; digits-- {
		if n, err := strconv.ParseUint(s[:digits], base, 32); err == nil {
			return n, digits
		}
	}
	return 0, 0
}
