package convert

import (
	"bytes"
	"fmt"
	"math"
	"strings"
	"unicode/utf8"

	"ottla.dev/ottla/internal/text/rawjson"
)

// The limits of Java's Jackson library.
const (
	maxDepth        = 1000
	maxNumberLength = 1000
)

func errDepth() error {
	return fmt.Errorf("value is nested deeper than the limit of %d levels", maxDepth)
}

// reader reads the tokens of JSON text, and reports where one is invalid. Like Kafka, it accepts leading zeros in
// numbers.
type reader struct {
	data      []byte
	pos       int
	depth     int
	fields    int  // in all structs so far
	keepNulls bool // a null in an optional field is not replaced by its default
	strict    bool // nor does a field that is required or absent get its default

	rejectsUnknown bool // a member that the schema lacks is an error
	takesNotFinite bool // see notFinite

	shapes  *shapeCache  // may be nil
	members *memberCache // likewise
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
	if err := r.enter(open); err != nil {
		return err
	}
	return r.remaining(true, end, element)
}

// enter reads an opening bracket.
func (r *reader) enter(open byte) error {
	if !r.take(open) {
		return r.expected(string(open))
	}
	if r.depth++; r.depth > maxDepth {
		return errDepth()
	}
	return nil
}

// remaining calls element for each element up to the closing bracket. first is set if none has been read yet.
func (r *reader) remaining(first bool, end byte, element func() error) error {
	for ; !r.take(end); first = false {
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
		name, err := r.name()
		if err != nil {
			return err
		}
		return member(name)
	})
}

// name reads the name of a member, and its colon.
func (r *reader) name() ([]byte, error) {
	name, err := r.string()
	if err == nil && !r.take(':') {
		return nil, r.expected("a colon")
	}
	return name, err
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

// natural reads the usual number of a struct: digits that fit an int64, followed by a comma or a brace. It reads
// nothing of any other value.
func (r *reader) natural() (_ int64, ok bool) {
	const maxDigits = 19 // too few to overflow a uint64
	var n uint64
	for i, c := range r.data[r.pos:] {
		if c-'0' <= 9 && i < maxDigits {
			n = 10*n + uint64(c-'0')
			continue
		}
		if i == 0 || c != ',' && c != '}' || n > math.MaxInt64 {
			break
		}
		r.pos += i
		return int64(n), true
	}
	return 0, false
}

// number returns the text of a number, and whether it has neither a fraction nor an exponent.
func (r *reader) number() (text []byte, whole bool, err error) {
	end, whole := rawjson.SkipPaddedNumber(rawjson.View(r.data), r.pos)
	if end < 0 || !r.ends(end) {
		return nil, false, r.expected("a value")
	}
	if end-r.pos > maxNumberLength {
		return nil, false, fmt.Errorf("number at byte %d is longer than the limit of %d characters",
			r.pos, maxNumberLength)
	}
	text = r.data[r.pos:end]
	r.pos = end
	return text, whole, nil
}

// string returns the content of a string, which may refer to the input.
func (r *reader) string() ([]byte, error) {
	if r.peek() != '"' {
		return nil, r.expected("a string")
	}
	end, plain := rawjson.SkipString(rawjson.View(r.data), r.pos)
	if end < 0 {
		r.pos = ^end
		return nil, r.invalidString()
	}
	text := r.data[r.pos+1 : end-1]
	if !plain && !utf8.Valid(text) {
		r.pos = end - 1
		return nil, r.expected("valid UTF-8 in the string that ends")
	}
	r.pos = end
	if plain || bytes.IndexByte(text, '\\') < 0 {
		return text, nil
	}
	return rawjson.AppendUnescaped(make([]byte, 0, len(text)), rawjson.View(text)), nil
}

// invalidString returns the error for the current byte, which is inside a string.
func (r *reader) invalidString() error {
	switch {
	case r.pos == len(r.data):
		return r.expected("a closing quote")
	case r.data[r.pos] == '\\':
		return r.expected("a valid escape")
	}
	return r.expected("an escape for the control character")
}
