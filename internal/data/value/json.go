package value

import (
	"math"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/data/exact"
	"ottla.dev/ottla/internal/text/rawjson"
)

// MaxDepth is the deepest nesting of arrays and objects that counts as valid JSON.
const MaxDepth = rawjson.MaxDepth

// Items iterates over the members of an object or the elements of an array, and converts them to values.
//
// Typed JSON has more kinds of literals; see AppendTyped.
type Items struct{ rawjson.Items }

// Items returns an iterator over an array or object.
func (v Value) Items() Items { return Items{rawjson.ItemsAt(v.S, rawjson.SkipSpace(v.S, 0), true)} }

// Fields returns an iterator over the members of unvalidated text. Valid reports the outcome.
func Fields(text string, typed bool) Items { return Items{rawjson.Members(text, typed)} }

// Value returns the current item.
func (it *Items) Value() Value { return fromJSON(it.Raw()) }

// Selected returns a member that a rawjson.Selector has found in text, or NULL.
func Selected(text string, f *rawjson.Found) Value {
	raw := f.Raw(text)
	switch {
	case f.Plain:
		return String(raw[1 : len(raw)-1])
	case raw == "":
		return Value{}
	}
	return fromJSON(raw)
}

// AppendJSON appends the current item as JSON. A number keeps all its digits.
func (it *Items) AppendJSON(dst []byte) []byte {
	if c := it.Raw()[0]; c == '-' || isDigit(c) || c == '"' && rawjson.IsCompact(it.Raw()) {
		return append(dst, it.Raw()...)
	}
	return AppendJSON(dst, it.Value())
}

func isDigit(c byte) bool { return c-'0' <= 9 }

// FromJSON converts the JSON of an item, as Items.Raw returns it.
func FromJSON(raw string) Value { return fromJSON(raw) }

// fromJSON converts one validated JSON value. A number beyond the range of a double stays text.
func fromJSON(raw string) Value {
	switch raw[0] {
	case '"':
		return String(rawjson.Unescape(raw[1 : len(raw)-1]))
	case '{':
		return Value{Kind: Object, S: raw}
	case '[':
		return Value{Kind: Array, S: raw}
	case 't', 'f':
		return Bool(raw[0] == 't')
	case 'n':
		return Value{}
	case '@':
		if rawjson.IsTagged(raw) {
			return fromTagged(raw)
		}
		v := fromJSON(raw[1:])
		if v.Kind == Bigint && ValidTime(v.N) {
			return Time(v.N)
		}
		return v
	}
	if v, ok := shortNumber(raw); ok {
		return v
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
	if rawjson.SkipDigits(digits, 0) == len(digits) {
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

// shortNumber is ParseNumber for the usual numbers, which have few digits and no exponent.
func shortNumber(s string) (_ Value, ok bool) {
	digits := strings.TrimPrefix(s, "-")
	var n int64
	scale := 0
	for i := range len(digits) {
		switch c := digits[i]; {
		case isDigit(c):
			n = 10*n + int64(c-'0')
		case c == '.':
			scale = len(digits) - i - 1
		default:
			return Value{}, false
		}
	}
	negative := len(digits) < len(s)
	switch {
	case scale == 0 && negative:
		return Int(-n), len(digits) <= exact.SmallDigits
	case scale == 0:
		return Int(n), len(digits) <= exact.SmallDigits
	case len(digits) > doubleDigits+len("."):
		return Value{}, false
	}
	// Both operands are exact, so the quotient is the nearest double.
	f := float64(n) / float64(exact.SmallPow10(scale))
	if negative {
		f = -f
	}
	return Float(f), true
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

// ParseJSON converts a JSON text of any kind.
func ParseJSON(text string) (Value, bool) { return parseJSON(text, false) }

// ParseTyped converts a typed JSON text of any kind; see AppendTyped.
func ParseTyped(text string) (Value, bool) { return parseJSON(text, true) }

func parseJSON(text string, typed bool) (Value, bool) {
	raw, ok := rawjson.Validate(text, typed)
	if !ok {
		return Value{}, false
	}
	return fromJSON(raw), true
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
			raw = it.Raw()
			exact = true // from here on, only a later exact match replaces it
		} else if !exact && strings.EqualFold(n, name) {
			raw = it.Raw()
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
