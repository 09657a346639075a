package value

import (
	"math"
	"math/bits"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// MaxDepth is the deepest nesting of arrays and objects that counts as valid JSON.
const MaxDepth = 200

// Items iterates over the members of an object or the elements of an array, and validates them on
// the way. It allocates only to unescape text.
//
// Typed JSON has more kinds of literals; see AppendTyped.
type Items struct {
	text      string
	at        int // of the opening bracket, a comma or the closing bracket; -1 after an error
	depth     int
	closing   byte
	typed     bool
	started   bool   // an item has been read, so the closing bracket may not follow a comma
	name      string // of the current member, without its quotes and still escaped
	raw       string // the JSON of the current item
	plainName bool   // name needs no unescaping
}

// Items returns an iterator over an array or object.
func (v Value) Items() Items { return newItems(v.S, skipSpace(v.S, 0), true) }

func newItems(text string, at int, typed bool) Items {
	return Items{text: text, at: at, typed: typed, closing: text[at] + 2} // ] and } are two after [ and {
}

func (it *Items) opening() byte { return it.closing - 2 }

// Fields returns an iterator over the members of unvalidated text. Valid reports the outcome.
func Fields(text string, typed bool) Items {
	at := skipSpace(text, 0)
	if strings.HasPrefix(text, "\ufeff") {
		at = skipSpace(text, len("\ufeff"))
	}
	if at == len(text) || text[at] != '{' {
		return Items{at: -1}
	}
	return newItems(text, at, typed)
}

// Valid reports, after Next has returned false, whether the text was one complete object.
func (it *Items) Valid() bool { return it.at >= 0 && skipSpace(it.text, it.at+1) == len(it.text) }

// Next moves to the next item.
func (it *Items) Next() bool {
	s := it.text
	i := it.at
	if i < 0 || s[i] == it.closing {
		return false
	}

	it.at = -1 // so that every early return marks an error
	if i = skipSpace(s, i+1); i == len(s) {
		return false
	}
	if !it.started && s[i] == it.closing {
		it.at = i
		return false
	}

	it.started = true
	if it.closing == '}' {
		end, plain := skipString(s, i)
		if end < 0 {
			return false
		}
		it.name = s[i+1 : end-1]
		it.plainName = plain
		if i = skipSpace(s, end); i == len(s) || s[i] != ':' {
			return false
		}
		i = skipSpace(s, i+1)
	}

	// Most values are integers that a comma follows at once, which need no call.
	end := i
	for end < len(s) && isDigit(s[end]) {
		end++
	}
	if end > i && end < len(s) && s[end] == ',' && s[i] != '0' {
		it.raw = s[i:end]
		it.at = end
		return true
	}

	if end = skipValue(s, i, it.depth+1, it.typed); end < 0 {
		return false
	}
	it.raw = s[i:end]
	if i = skipSpace(s, end); i == len(s) || s[i] != ',' && s[i] != it.closing {
		return false
	}
	it.at = i
	return true
}

// Name returns the name of the current member.
func (it *Items) Name() string {
	if it.plainName {
		return it.name
	}
	return unquote(it.name)
}

// Value returns the current item.
func (it *Items) Value() Value { return fromJSON(it.raw) }

// Raw returns the typed JSON of the current item.
func (it *Items) Raw() string { return it.raw }

// AppendJSON appends the current item as JSON. A number keeps all its digits.
func (it *Items) AppendJSON(dst []byte) []byte {
	if c := it.raw[0]; c == '-' || isDigit(c) {
		return append(dst, it.raw...)
	}
	return AppendJSON(dst, it.Value())
}

func isDigit(c byte) bool { return c-'0' <= 9 }

func skipSpace(s string, i int) int {
	for i < len(s) && s[i] <= ' ' && (s[i] == ' ' || s[i] == '\n' || s[i] == '\t' || s[i] == '\r') {
		i++
	}
	return i
}

// skipValue returns the end of the value at s[i], or -1 if it is invalid.
func skipValue(s string, i, depth int, typed bool) int {
	if i == len(s) {
		return -1
	}
	word := ""
	switch s[i] {
	case '"':
		end, _ := skipString(s, i)
		return end
	case '{', '[':
		if depth >= MaxDepth {
			return -1
		}
		it := newItems(s, i, typed)
		for it.depth = depth; it.Next(); {
		}
		if it.at < 0 {
			return -1
		}
		return it.at + 1
	case 't':
		word = "true"
	case 'f':
		word = "false"
	case 'n':
		word = "null"
	case '@':
		if typed && isTagged(s[i:]) {
			end, _ := skipString(s, i+len("@n"))
			return end
		}
		if typed {
			i++
		}
	}
	if word == "" {
		return skipNumber(s, i)
	}
	if !strings.HasPrefix(s[i:], word) {
		return -1
	}
	return i + len(word)
}

// skipString returns the end of the string at s[i] or -1, and whether it is ASCII without escapes.
func skipString(s string, i int) (end int, plain bool) {
	if s[i] != '"' {
		return -1, false
	}
	for plain, i = true, i+1; i < len(s); i++ {
		if i = skipPlain(s, i); i == len(s) {
			break
		}
		switch c := s[i]; {
		case c-'#' < 0x80-'#' && c != '\\': // ASCII from # on, the common case, in one comparison
		case c == '"':
			return i + 1, plain
		case c < ' ':
			return -1, false
		case c >= 0x80:
			plain = false
		case c != '\\': // a space or !
		case i+1 < len(s) && strings.IndexByte(`"\/bfnrt`, s[i+1]) >= 0:
			plain = false
			i++
		case hexEscape(s[i:]) >= 0:
			plain = false
			i += len(`uXXXX`)
		default:
			return -1, false
		}
	}
	return -1, false
}

// skipPlain skips ASCII other than control characters, quotes and backslashes, eight bytes at a time.
// It may stop early within the last eight bytes.
func skipPlain(s string, i int) int {
	const (
		ones  = 0x0101010101010101
		highs = 0x8080808080808080
	)
	for ; i+8 <= len(s); i += 8 {
		b := s[i : i+8]
		w := uint64(b[0]) | uint64(b[1])<<8 | uint64(b[2])<<16 | uint64(b[3])<<24 | uint64(b[4])<<32 |
			uint64(b[5])<<40 | uint64(b[6])<<48 | uint64(b[7])<<56
		// The high bit of a byte ends up set if the byte is not ASCII, is below a space, or equals a quote or a
		// backslash (the XOR makes it 0, and the subtraction borrows). A borrow can mark other bytes too, but
		// only after the first special one.
		special := (w | (w - ' '*ones) | ((w ^ '"'*ones) - ones) | ((w ^ '\\'*ones) - ones)) & highs
		if special != 0 {
			return i + bits.TrailingZeros64(special)/8
		}
	}
	return i
}

// hexEscape returns the code of the escape \uXXXX at the start of s, or -1.
func hexEscape(s string) rune {
	if len(s) < 6 || s[:2] != `\u` {
		return -1
	}
	n, err := strconv.ParseUint(s[2:6], 16, 16)
	if err != nil {
		return -1
	}
	return rune(n)
}

// skipNumber returns the end of the JSON number at s[i], or -1.
func skipNumber(s string, i int) int {
	if i < len(s) && s[i] == '-' {
		i++
	}
	if i < len(s) && s[i] == '0' {
		i++
	} else if i = skipDigits(s, i); i < 0 {
		return -1
	}
	if i < len(s) && s[i] == '.' {
		if i = skipDigits(s, i+1); i < 0 {
			return -1
		}
	}
	if i < len(s) && s[i]|0x20 == 'e' { // e or E
		if i++; i < len(s) && (s[i] == '+' || s[i] == '-') {
			i++
		}
		return skipDigits(s, i)
	}
	return i
}

// skipDigits returns the end of the digits at s[i], or -1 if there are none.
func skipDigits(s string, i int) int {
	start := i
	for i < len(s) && isDigit(s[i]) {
		i++
	}
	if i == start {
		return -1
	}
	return i
}

// fromJSON converts one validated JSON value. A number beyond the range of a double stays text.
func fromJSON(raw string) Value {
	switch raw[0] {
	case '"':
		return String(unquote(raw[1 : len(raw)-1]))
	case '{':
		return Value{Kind: Object, S: raw}
	case '[':
		return Value{Kind: Array, S: raw}
	case 't', 'f':
		return Bool(raw[0] == 't')
	case 'n':
		return Value{}
	case '@':
		if isTagged(raw) {
			return fromTagged(raw)
		}
		v := fromJSON(raw[1:])
		if v.Kind == Bigint && ValidTime(v.N) {
			return Time(v.N)
		}
		return v
	}
	if n, ok := smallInteger(raw); ok {
		return Int(n)
	}
	if v, ok := ParseNumber(raw); ok {
		return v
	}
	return String(raw)
}

// ParseNumber converts a syntactically valid number: to a bigint if it is an integer that fits, and
// otherwise to a double, which keeps the digits that it may lack.
func ParseNumber(s string) (Value, bool) {
	digits := strings.TrimPrefix(s, "-")
	exact := ""
	if n, ok := smallInteger(s); ok {
		return Int(n), true
	}
	if skipDigits(digits, 0) == len(digits) {
		if n, err := strconv.ParseInt(s, 10, 64); err == nil {
			return Int(n), true
		}
		exact = s[:len(s)-len(digits)] + strings.TrimLeft(digits, "0")
	}
	f, err := strconv.ParseFloat(s, 64)
	v := Float(f)
	v.S = exact
	if exact == "" && mayLoseDigits(digits, f) {
		v.extra = writtenDouble
		v.S = s
	}
	return v, err == nil
}

// mayLoseDigits reports whether the text of a number without its sign may say more than the nearest double.
func mayLoseDigits(text string, nearest float64) bool {
	const nearUnderflow = 1e-300
	return len(text) > doubleDigits+len(".") || math.Abs(nearest) < nearUnderflow && strings.ContainsAny(text, "eE")
}

// smallInteger parses up to 18 digits, which always fit.
func smallInteger(s string) (n int64, ok bool) {
	if len(s) > 18 {
		return 0, false
	}
	for i := range len(s) {
		if !isDigit(s[i]) {
			return 0, false
		}
		n = 10*n + int64(s[i]-'0')
	}
	return n, s != ""
}

// unquote resolves the escapes of a validated string. Invalid UTF-8 becomes U+FFFD.
func unquote(s string) string {
	if !utf8.ValidString(s) {
		s = string([]rune(s))
	}
	i := strings.IndexByte(s, '\\')
	if i < 0 {
		return s
	}
	out := make([]byte, 0, len(s))
	for ; i >= 0; i = strings.IndexByte(s, '\\') {
		out = append(out, s[:i]...)
		s = s[i:]
		if s[1] != 'u' {
			out = append(out, "\"\\/\b\f\n\r\t"[strings.IndexByte(`"\/bfnrt`, s[1])])
			s = s[2:]
			continue
		}
		r := hexEscape(s)
		s = s[6:]
		if utf16.IsSurrogate(r) {
			if r = utf16.DecodeRune(r, hexEscape(s)); r != utf8.RuneError {
				s = s[6:]
			}
		}
		out = utf8.AppendRune(out, r)
	}
	return string(append(out, s...))
}

// ParseJSON converts a JSON text of any kind.
func ParseJSON(text string) (Value, bool) { return parseJSON(text, false) }

// ParseTyped converts a typed JSON text of any kind; see AppendTyped.
func ParseTyped(text string) (Value, bool) { return parseJSON(text, true) }

func parseJSON(text string, typed bool) (Value, bool) {
	start := skipSpace(text, 0)
	end := skipValue(text, start, 0, typed)
	if end < 0 || skipSpace(text, end) != len(text) {
		return Value{}, false
	}
	return fromJSON(text[start:end]), true
}

// Member returns a member of an object. Unless exact is set, a name that differs only in case
// matches if there is no exact match. Of duplicates, the last counts.
func (v Value) Member(name string, exact bool) (member Value, found bool) {
	if v.Kind != Object {
		return Value{}, false
	}
	raw := ""
	for it := v.Items(); it.Next(); {
		if n := it.Name(); n == name {
			raw = it.raw
			exact = true // from here on, only a later exact match replaces it
		} else if !exact && strings.EqualFold(n, name) {
			raw = it.raw
		}
	}
	if raw == "" {
		return Value{}, false
	}
	return fromJSON(raw), true
}

// Len returns the number of items in an array or object.
func (v Value) Len() (n int64) {
	for it := v.Items(); it.Next(); {
		n++
	}
	return n
}

// Element returns the element of an array at an index from 0, or NULL.
func (v Value) Element(index int64) Value {
	if v.Kind == Array {
		for it := v.Items(); index >= 0 && it.Next(); index-- {
			if index == 0 {
				return it.Value()
			}
		}
	}
	return Value{}
}
