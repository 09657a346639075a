package value

import (
	"slices"
	"strings"
)

// castArray casts the elements of an array, or of its text in JSON or in PostgreSQL's form. The arrays in an array
// are further dimensions, unless the elements are JSON.
func castArray(v Value, element Type) (Value, error) {
	if v.Kind == Text {
		v = parseArray(trimSpace(v.S))
	}
	if v.Kind != Array {
		return Value{}, ErrCast
	}
	if element.Kind == Null {
		return v, nil
	}
	text := []byte{'['}
	for it := v.Items(); it.Next(); {
		item := it.Value()
		var err error
		if item.Kind == Array {
			item, err = castArray(item, element)
		} else if !item.IsNull() {
			item, err = CastTo(item, element)
		}
		if err != nil {
			return Value{}, err
		}
		if len(text) > 1 {
			text = append(text, ',')
		}
		text = AppendTyped(text, item)
	}
	return Value{Kind: Array, S: string(append(text, ']'))}, nil
}

// parseArray reads JSON, or PostgreSQL's form such as {a,"b c",NULL}, whose elements are text. It returns NULL
// for anything else.
func parseArray(s string) Value {
	if !strings.HasPrefix(s, "{") {
		v, _ := ParseJSON(s)
		return v
	}
	// Rewrite the text as JSON, and leave it to that parser to check the structure.
	var text []byte
	for ; s != ""; s = trimSpace(s) {
		if i := strings.IndexByte("{},", s[0]); i >= 0 {
			text = append(text, "[],"[i])
			s = s[1:]
			continue
		}
		var element Value
		element, s = cutArrayElement(s)
		text = AppendJSON(text, element)
	}
	v, _ := ParseJSON(string(text))
	if _, ok := Dimensions(v); !ok {
		return Value{}
	}
	return v
}

// MaxDimensions is PostgreSQL's limit for an array.
const MaxDimensions = 6

// Dimensions returns the lengths of the dimensions of an array, or none for an empty array or another value. It
// reports false unless all inner arrays of a level have the same length, which is not 0.
func Dimensions(v Value) (lengths []int64, ok bool) {
	if v.Kind != Array {
		return nil, true
	}
	var length int64
	var inner []int64
	for it := v.Items(); it.Next(); length++ {
		var own []int64
		if it.Raw()[0] == '[' {
			if own, ok = Dimensions(it.Value()); !ok || own == nil {
				return nil, false
			}
		}
		if length > 0 && !slices.Equal(own, inner) {
			return nil, false
		}
		inner = own
	}
	if length == 0 {
		return nil, true
	}
	return append([]int64{length}, inner...), len(inner) < MaxDimensions
}

// cutArrayElement splits the first element from the rest of an array in PostgreSQL's form.
func cutArrayElement(s string) (element Value, rest string) {
	if s[0] != '"' {
		return cutUnquotedElement(s)
	}
	var text []byte
	i := 1
	for ; i < len(s) && s[i] != '"'; i++ {
		if s[i] == '\\' && i+1 < len(s) {
			i++
		}
		text = append(text, s[i])
	}
	return String(string(text)), s[min(i+1, len(s)):]
}

// cutUnquotedElement drops the spaces after the element. A backslash makes the next character an ordinary one.
func cutUnquotedElement(s string) (element Value, rest string) {
	var text []byte
	escapedEnd := 0 // the length of text after its last escaped character
	i := 0
	for ; i < len(s) && strings.IndexByte("{},", s[i]) < 0; i++ {
		if s[i] == '\\' && i+1 < len(s) {
			i++
			escapedEnd = len(text) + 1
		}
		text = append(text, s[i])
	}
	word := string(text[:escapedEnd]) + strings.TrimRight(string(text[escapedEnd:]), " \t\n\r\v\f")
	if escapedEnd == 0 && strings.EqualFold(word, "null") {
		return Value{}, s[i:]
	}
	return String(word), s[i:]
}
