package convert

import (
	"fmt"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// The limits of Java's Jackson library.
const (
	maxDepth        = 1000
	maxNumberLength = 1000
)

func errDepth() error {
	return fmt.Errorf("value is nested deeper than the limit of %d levels", maxDepth)
}

// reader reads the tokens of JSON text. Like Kafka, it accepts leading zeros in numbers.
type reader struct {
	data      []byte
	pos       int
	depth     int
	fields    int  // in all structs so far
	keepNulls bool // a null in an optional field is not replaced by its default
	strict    bool // nor does a field that is required or absent get its default

	shapes *shapeCache // may be nil
}

func (r *reader) expected(what string) error {
	if r.pos >= len(r.data) {
		return fmt.Errorf("invalid JSON: expected %s, but the text ends after %d bytes", what, len(r.data))
	}
	return fmt.Errorf("invalid JSON: expected %s at byte %d", what, r.pos)
}

// peek skips white space and returns the next byte, or 0 at the end.
func (r *reader) peek() byte {
	for ; r.pos < len(r.data); r.pos++ {
		if c := r.data[r.pos]; c > ' ' || c != ' ' && c != '\n' && c != '\t' && c != '\r' {
			return c
		}
	}
	return 0
}

func (r *reader) take(c byte) bool {
	if r.peek() != c {
		return false
	}
	r.pos++
	return true
}

// ends reports whether a literal or a number can end at position i.
func (r *reader) ends(i int) bool {
	return i == len(r.data) || i < len(r.data) && strings.IndexByte(",}] \n\t\r", r.data[i]) >= 0
}

func (r *reader) literal(word string) error {
	end := r.pos + len(word)
	if !r.ends(end) || string(r.data[r.pos:end]) != word {
		return r.expected("a value")
	}
	r.pos = end
	return nil
}

// sequence calls element for each element between two brackets.
func (r *reader) sequence(open, end byte, element func() error) error {
	if !r.take(open) {
		return r.expected(string(open))
	}
	if r.depth++; r.depth > maxDepth {
		return errDepth()
	}
	for first := true; !r.take(end); first = false {
		if !first && !r.take(',') {
			return r.expected("a comma or " + string(end))
		}
		if err := element(); err != nil {
			return err
		}
	}
	r.depth--
	return nil
}

func (r *reader) array(element func() error) error { return r.sequence('[', ']', element) }

// object calls member for each member, which must read its value.
func (r *reader) object(member func(name []byte) error) error {
	return r.sequence('{', '}', func() error {
		name, err := r.string()
		if err != nil {
			return err
		}
		if !r.take(':') {
			return r.expected("a colon")
		}
		return member(name)
	})
}

// raw skips a value and returns its text.
func (r *reader) raw() (_ []byte, err error) {
	c := r.peek()
	start := r.pos
	switch c {
	case '{':
		err = r.object(func([]byte) error {
			_, err := r.raw()
			return err
		})
	case '[':
		err = r.array(func() error {
			_, err := r.raw()
			return err
		})
	case '"':
		_, err = r.string()
	case 't':
		err = r.literal("true")
	case 'f':
		err = r.literal("false")
	case 'n':
		err = r.literal("null")
	default:
		_, _, err = r.number()
	}
	return r.data[start:r.pos], err
}

// number returns the text of a number, and whether it has neither a fraction nor an exponent.
func (r *reader) number() (text []byte, whole bool, err error) {
	start := r.pos
	skip := func(a, b byte) bool {
		found := r.pos < len(r.data) && (r.data[r.pos] == a || r.data[r.pos] == b)
		if found {
			r.pos++
		}
		return found
	}
	digits := func() bool {
		from := r.pos
		for r.pos < len(r.data) && r.data[r.pos]-'0' <= 9 {
			r.pos++
		}
		return r.pos > from
	}
	skip('-', '-')
	valid := digits()
	whole = true
	if valid && skip('.', '.') {
		valid = digits()
		whole = false
	}
	if valid && skip('e', 'E') {
		skip('+', '-')
		valid = digits()
		whole = false
	}
	if !valid || !r.ends(r.pos) {
		r.pos = start
		return nil, false, r.expected("a value")
	}
	if r.pos-start > maxNumberLength {
		return nil, false, fmt.Errorf("number at byte %d is longer than the limit of %d characters",
			start, maxNumberLength)
	}
	return r.data[start:r.pos], whole, nil
}

// string returns the content of a string, which may refer to the input.
func (r *reader) string() ([]byte, error) {
	if !r.take('"') {
		return nil, r.expected("a string")
	}
	var unescaped []byte
	var seen byte // the union of all bits
	data := r.data
	start := r.pos
	for i := start; i < len(data); {
		c := data[i]
		if c >= ' ' && c != '"' && c != '\\' {
			seen |= c
			i++
			continue
		}
		r.pos = i
		text := data[start:i]
		switch {
		case c < ' ':
			return nil, r.expected("an escape for the control character")
		case seen >= utf8.RuneSelf && !utf8.Valid(text):
			return nil, r.expected("valid UTF-8 in the string that ends")
		case c == '"':
			r.pos++
			if unescaped != nil {
				text = append(unescaped, text...)
			}
			return text, nil
		}
		char, ok := r.escape()
		if !ok {
			return nil, r.expected("a valid escape")
		}
		unescaped = utf8.AppendRune(append(unescaped, text...), char)
		i = r.pos
		start = r.pos
	}
	r.pos = len(data)
	return nil, r.expected("a closing quote")
}

// escape reads an escape sequence, or two that form a surrogate pair.
func (r *reader) escape() (rune, bool) {
	if r.pos+1 < len(r.data) {
		if i := strings.IndexByte(`"\/bfnrt`, r.data[r.pos+1]); i >= 0 {
			r.pos += 2
			return rune("\"\\/\b\f\n\r\t"[i]), true
		}
	}
	first, ok := r.codeUnit()
	if !ok {
		return 0, false
	}
	r.pos += 6
	if second, ok := r.codeUnit(); ok && utf16.DecodeRune(first, second) != utf8.RuneError {
		r.pos += 6
		return utf16.DecodeRune(first, second), true
	}
	return first, true
}

func (r *reader) codeUnit() (rune, bool) {
	rest := r.data[r.pos:]
	if len(rest) < 6 || rest[0] != '\\' || rest[1] != 'u' {
		return 0, false
	}
	n, err := strconv.ParseUint(string(rest[2:6]), 16, 16)
	return rune(n), err == nil
}
