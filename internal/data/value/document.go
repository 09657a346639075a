package value

import (
	"cmp"
	"slices"
	"strings"
	"unicode/utf8"

	"ottla.dev/ottla/internal/text/rawjson"
)

// This file has the values of the types json and jsonb, called documents. A document has the kind that a field of a
// record with the same JSON has, except that JSON's null is not NULL, and that a number keeps its spelling.

const nullText = "null"

// JSONNull returns JSON's null.
func JSONNull() Value { return Value{Kind: Verbatim, S: nullText} }

// IsJSONNull reports whether v is JSON's null.
func (v Value) IsJSONNull() bool { return v.Kind == Verbatim && trimSpace(v.S) == nullText }

// Normal returns a document without the spaces and escapes that were written in a scalar.
func (v Value) Normal() Value {
	if v.Kind != Verbatim {
		return v
	}
	return documentOf(trimSpace(v.S))
}

// Plain returns a document as a field of a record would have it, so JSON's null is NULL.
func (v Value) Plain() Value {
	if v.IsJSONNull() {
		return Value{}
	}
	return v.Normal()
}

// ParseJSONB reads a value of the type jsonb.
func ParseJSONB(text string) (Value, bool) {
	if _, ok := ParseJSON(text); !ok {
		return Value{}, false
	}
	return documentOf(trimSpace(text)), true
}

// ParseDocument reads a value of the type json or jsonb. The former keeps its text.
func ParseDocument(text string, t Type) (Value, bool) {
	v, ok := ParseJSONB(text)
	switch {
	case !ok || t != TypeJSON():
	case v.Kind == Array || v.Kind == Object:
		v.S = text
	case string(AppendJSONText(nil, v)) != text:
		v = Value{Kind: Verbatim, S: text}
	}
	return v, ok
}

// AsElement returns a value of the type json that keeps the spaces around it when it is put into an array. A scalar
// does so anyway.
func (v Value) AsElement() Value {
	if (v.Kind != Array && v.Kind != Object) || len(trimSpace(v.S)) == len(v.S) {
		return v
	}
	return Value{Kind: v.Kind, extra: keepsSpaces, S: string(AppendJSONText(nil, v))}
}

// ParseElements reads an array of texts as one of the type json or jsonb.
func ParseElements(texts Value, element Type) (Value, bool) {
	var all []Value
	for it := texts.Items(); it.Next(); {
		text := it.Value()
		document, ok := ParseDocument(text.S, element)
		if !text.IsNull() && (!ok || text.Kind != Text) {
			return Value{}, false
		}
		all = append(all, document.AsElement())
	}
	return ArrayFrom(all), true
}

// documentOf is fromJSON for a document.
func documentOf(raw string) Value {
	v := fromJSON(raw)
	switch isNumber := raw[0] == '-' || isDigit(raw[0]); {
	case v.IsNull():
		return JSONNull()
	case isNumber && v.Kind == Text: // it is beyond the range of a double
		return Value{Kind: Verbatim, S: raw}
	case isNumber && v.Kind == Double && v.S == "" && (strings.HasSuffix(raw, "0") || strings.ContainsAny(raw, "eE")):
		v.extra = writtenDouble
		v.S = raw
	}
	return v
}

// isSpelled reports whether v is a number whose spelling, as that of 1.50, only documentOf keeps.
func (v Value) isSpelled() bool {
	return v.Kind == Double && v.extra == writtenDouble && !mayLoseDigits(strings.TrimPrefix(v.S, "-"), v.Float())
}

// Document returns the current item as a document.
func (it *Items) Document() Value { return documentOf(it.Raw()) }

// Spelled returns the current item as a value of the type json, so a scalar keeps its escapes and its digits.
func (it *Items) Spelled() Value { return SpelledFromJSON(it.Raw()) }

// DocumentFromJSON is Items.Document for the JSON of an item.
func DocumentFromJSON(raw string) Value { return documentOf(raw) }

// SpelledFromJSON is Items.Spelled for the JSON of an item.
func SpelledFromJSON(raw string) Value {
	v := documentOf(raw)
	if strings.IndexByte("@[{", raw[0]) < 0 && string(AppendJSONText(nil, v)) != raw {
		return Value{Kind: Verbatim, S: strings.ToValidUTF8(raw, string(utf8.RuneError))}
	}
	return v
}

// Member is a member of a document.
type Member struct {
	Name  string
	Value Value
}

// Members returns the members of an object as they are written, or the elements of an array without names.
func (v Value) Members() (all []Member) {
	for it := v.Items(); it.Next(); {
		all = append(all, Member{it.Name(), it.Document()})
	}
	return all
}

// SortedMembers is Members for jsonb, in which shorter names come first, and of equal names the last counts.
func (v Value) SortedMembers() []Member {
	all := v.Members()
	if v.Kind != Object {
		return all
	}
	return sortMembers(all)
}

func sortMembers(all []Member) []Member {
	slices.Reverse(all)
	slices.SortStableFunc(all, CompareNames)
	return slices.CompactFunc(all, func(a, b Member) bool { return a.Name == b.Name })
}

// CompareNames orders members as jsonb does.
func CompareNames(a, b Member) int {
	if len(a.Name) != len(b.Name) {
		return cmp.Compare(len(a.Name), len(b.Name))
	}
	return strings.Compare(a.Name, b.Name)
}

// AppendItem appends v as an item of a document. Unlike AppendTyped, it writes NULL and JSON's null alike.
func AppendItem(dst []byte, v Value) []byte {
	switch v.Kind {
	case Verbatim, Array, Object:
		return append(dst, v.S...)
	case Double:
		return AppendRecordJSON(dst, v)
	}
	return AppendTyped(dst, v)
}

// AppendJSONText appends the text of a value of the type json, which is as it was written.
func AppendJSONText(dst []byte, v Value) []byte {
	switch v.Kind {
	case Verbatim:
		return append(dst, v.S...)
	case Text:
		return AppendDocumentString(dst, v.S)
	case Array, Object:
		return appendUntagged(dst, strings.ToValidUTF8(v.S, string(utf8.RuneError)))
	}
	return AppendRecordJSON(dst, v.WithPadding(true))
}

// appendUntagged copies typed JSON, and replaces the literals that JSON lacks.
func appendUntagged(dst []byte, s string) []byte {
	for {
		start := strings.IndexAny(s, `"@`)
		if start < 0 {
			return append(dst, s...)
		}
		end := rawjson.SkipValue(s, start, true)
		if s[start] == '"' {
			dst = append(dst, s[:end]...)
		} else {
			dst = AppendJSONText(append(dst, s[:start]...), fromJSON(s[start:end]))
		}
		s = s[end:]
	}
}

// AppendJSONB appends the text of a value of the type jsonb: with spaces, sorted members and plain decimals.
func AppendJSONB(dst []byte, v Value) []byte {
	switch v = v.Normal(); v.Kind {
	case Array, Object:
		return appendJSONBItems(dst, v)
	case Double, Verbatim:
		v = v.DocumentNumber()
	}
	return AppendJSONText(dst, v)
}

func appendJSONBItems(dst []byte, v Value) []byte {
	it := v.Items()
	dst = append(dst, it.Opening())
	if v.Kind == Array {
		for n := 0; it.Next(); n++ {
			if n > 0 {
				dst = append(dst, ", "...)
			}
			dst = appendJSONBItem(dst, it.Raw())
		}
		return append(dst, ']')
	}

	// Value.S has the JSON of each member here, because most members need not be converted.
	const usualMembers = 16 // so many need no allocation
	members := make([]Member, 0, usualMembers)
	for it.Next() {
		members = append(members, Member{it.Name(), Value{S: it.Raw()}})
	}
	for i, m := range sortMembers(members) {
		if i > 0 {
			dst = append(dst, ", "...)
		}
		dst = appendJSONBItem(append(AppendDocumentString(dst, m.Name), ": "...), m.Value.S)
	}
	return append(dst, '}')
}

// appendJSONBItem is AppendJSONB for the JSON of an item.
func appendJSONBItem(dst []byte, raw string) []byte {
	if raw[0] == '"' && rawjson.IsCompact(raw) || IsPlainNumber(raw) {
		return append(dst, raw...)
	}
	return AppendJSONB(dst, documentOf(raw))
}

// IsPlainNumber reports whether the JSON of an item is a number without a sign or an exponent, which json and jsonb
// print as it is.
func IsPlainNumber(raw string) bool {
	for i := range len(raw) {
		if !isDigit(raw[i]) && raw[i] != '.' {
			return false
		}
	}
	return len(raw) <= MaxDigits
}

// DocumentNumber returns a number of a document as the numeric with its digits, if there is one, and otherwise v.
func (v Value) DocumentNumber() Value {
	if v.Kind != Double && v.Kind != Verbatim {
		return v
	}
	if n, err := ParseNumeric(string(AppendJSONText(nil, v))); err == nil {
		return n
	}
	return v
}

// AppendDocumentString is AppendQuoted with the escapes that PostgreSQL writes.
func AppendDocumentString(dst []byte, s string) []byte {
	return rawjson.AppendString(dst, s, rawjson.PostgreSQL)
}
