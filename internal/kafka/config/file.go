package config

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"ottla.dev/ottla/internal/text/textfile"
)

// MaxFile is the maximum size in bytes that ParseProperties accepts. A realistic file, even with
// inline certificates, is about a hundredth of that.
const MaxFile = 4 << 20

// ParseProperties parses a Java properties file: key=value, key:value or "key value", comments that
// start with # or !, backslash line continuations and \uXXXX escapes. As in Java, the last value of
// a duplicate key wins. ${…} references are left for Resolve. A line that is valid UTF-8 is
// decoded as UTF-8, and any other as Latin-1, which Java uses for all lines. A byte-order mark
// selects UTF-16. A lone backslash at the end of the file, which Java parses as an empty key,
// is ignored.
//
// The parser is hand-written because the available library differs from Java on continued lines
// that end in CR LF and on continued keys.
func ParseProperties(text []byte) (map[string]string, error) {
	if len(text) > MaxFile {
		return nil, fmt.Errorf("properties: file too large: %d bytes, the limit is %d", len(text), MaxFile)
	}
	wide := textfile.IsWide(text)
	if !wide {
		text = fromLatin1(text)
	}
	text, err := textfile.Decode(text)
	if err != nil {
		return nil, fmt.Errorf("properties: %w", err)
	}
	props := make(map[string]string)
	r := lineReader{rest: string(text)}
	for {
		line, ok := r.next()
		if !ok {
			return props, nil
		}
		rawKey, rawValue := splitLine(line)
		if wide && strings.ContainsFunc(rawKey, func(r rune) bool { return r > 0xff }) {
			// ASCII text appended to a UTF-16 file decodes as such a key. The key then contains the
			// value, so the error does not quote it.
			return nil, fmt.Errorf(
				"properties: mixed encodings: the file starts as UTF-16, but line %d is not UTF-16; save the file as UTF-8",
				r.started)
		}
		key, err := unescape(rawKey)
		if err != nil {
			return nil, fmt.Errorf("properties: line %d: %w", r.started, err)
		}
		val, err := unescape(rawValue)
		if err != nil {
			return nil, fmt.Errorf("properties: line %d: value of %s: %w", r.started, key, err)
		}
		props[key] = val
	}
}

// fromLatin1 converts the lines that are not UTF-8, so that a file that Kafka reads keeps its meaning.
func fromLatin1(file []byte) (text []byte) {
	for line := range bytes.Lines(file) {
		if utf8.Valid(line) {
			text = append(text, line...)
			continue
		}
		for _, c := range bytes.TrimPrefix(line, []byte("\ufeff")) {
			text = utf8.AppendRune(text, rune(c))
		}
	}
	return text
}

const blanks = " \t\f"

// lineReader splits a file into logical lines. It skips comments and empty lines, and joins
// continued lines.
type lineReader struct {
	rest    string
	line    int // physical lines read
	started int // 1-based physical line on which the last logical line started
}

// physical returns the next physical line without its terminator (LF, CR or CR LF).
func (r *lineReader) physical() (line string, ok bool) {
	if r.rest == "" {
		return "", false
	}
	r.line++
	end := strings.IndexAny(r.rest, "\r\n")
	if end < 0 {
		line = r.rest
		r.rest = ""
		return line, true
	}
	line = r.rest[:end]
	if strings.HasPrefix(r.rest[end:], "\r\n") {
		end++
	}
	r.rest = r.rest[end+1:]
	return line, true
}

// next returns the next logical line, with its escapes intact. A comment cannot be continued, and a
// continuation of a non-empty line is never a comment, even if it starts with # or !.
func (r *lineReader) next() (string, bool) {
	var out strings.Builder
	for {
		line, ok := r.physical()
		if !ok {
			return out.String(), out.Len() > 0
		}
		line = strings.TrimLeft(line, blanks)
		if out.Len() == 0 {
			if line == "" || line[0] == '#' || line[0] == '!' {
				continue
			}
			r.started = r.line
		}
		if backslashes(line)%2 == 0 {
			out.WriteString(line)
			return out.String(), true
		}
		out.WriteString(line[:len(line)-1])
	}
}

// backslashes counts the backslashes at the end of s.
func backslashes(s string) int { return len(s) - len(strings.TrimRight(s, `\`)) }

// splitLine splits a logical line into key and value, both still escaped. The key ends at the first
// unescaped =, : or whitespace.
func splitLine(line string) (key, val string) {
	i := 0
	for i < len(line) && !strings.ContainsRune(blanks+"=:", rune(line[i])) {
		if line[i] == '\\' {
			i++
		}
		i++
	}
	if i >= len(line) {
		return line, ""
	}
	val = strings.TrimLeft(line[i:], blanks)
	if val != "" && (val[0] == '=' || val[0] == ':') {
		val = strings.TrimLeft(val[1:], blanks)
	}
	return line[:i], val
}

// unescape replaces \t, \n, \r, \f and \uXXXX. A backslash before any other character is dropped.
func unescape(s string) (string, error) {
	if strings.IndexByte(s, '\\') < 0 {
		return s, nil
	}
	var out strings.Builder
	for i := 0; i < len(s); i++ {
		if s[i] != '\\' || i+1 == len(s) {
			out.WriteByte(s[i])
			continue
		}
		i++
		switch c := s[i]; c {
		case 't':
			out.WriteByte('\t')
		case 'n':
			out.WriteByte('\n')
		case 'r':
			out.WriteByte('\r')
		case 'f':
			out.WriteByte('\f')
		case 'u':
			r, used, err := unicodeEscape(s[i-1:])
			if err != nil {
				return "", err
			}
			out.WriteRune(r)
			i += used - 2
		default:
			out.WriteByte(c)
		}
	}
	return out.String(), nil
}

// EscapeValue escapes a value so that both ParseProperties and Java read it back unchanged.
func EscapeValue(s string) string {
	var b strings.Builder
	for i, r := range s {
		switch {
		case r == '\\', r == ' ' && i == 0:
			b.WriteByte('\\')
			b.WriteRune(r)
		case r < ' ' || r > '~':
			for _, u := range utf16.Encode([]rune{r}) {
				fmt.Fprintf(&b, `\u%04X`, u)
			}
		default:
			b.WriteRune(r)
		}
	}
	return b.String()
}

// unicodeEscape parses one \uXXXX escape, or a surrogate pair of them, at the start of s.
func unicodeEscape(s string) (r rune, used int, err error) {
	unit, err := codeUnit(s)
	if err != nil {
		return 0, 0, err
	}
	if !utf16.IsSurrogate(unit) {
		return unit, 6, nil
	}
	if strings.HasPrefix(s[6:], `\u`) {
		low, err := codeUnit(s[6:])
		if err != nil {
			return 0, 0, err
		}
		if r = utf16.DecodeRune(unit, low); r != utf8.RuneError {
			return r, 12, nil
		}
	}
	return utf8.RuneError, 6, nil
}

// codeUnit reads the four hexadecimal digits of \uXXXX.
func codeUnit(s string) (rune, error) {
	if len(s) >= 6 {
		if n, err := strconv.ParseUint(s[2:6], 16, 16); err == nil {
			return rune(n), nil
		}
	}
	return 0, errUnicode
}

// errUnicode does not quote the input, which may be part of a password.
var errUnicode = errors.New("invalid escape: expected four hexadecimal digits after \\u")
