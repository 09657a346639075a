package value

import (
	"math"
	"strconv"
	"strings"
)

// This file has the two ways in which JSON keeps the kinds that it cannot express: tagged literals in the typed
// JSON inside the process, and a kind's name beside the plain JSON of a record.

// The letters of tagged literals.
const (
	tagPadded    = 'n'
	tagTrimmed   = 'm'
	tagReal      = 'r'
	tagDouble    = 'f'
	tagTimestamp = 's'
	tagDate      = 'd'
	tagTimeOfDay = 't'
	tagInterval  = 'i'
	tagBytea     = 'b'
	tagUUID      = 'u'
	tagDocument  = 'j'
)

// TaggedDocument starts the literal of typed JSON that has a document's exact text in a string.
const TaggedDocument = "@" + string(tagDocument) + `"`

// AppendTyped appends v as typed JSON, from which Items reads the same value. That is JSON with two more kinds
// of literals: @ and an integer is a timestamp in milliseconds, and @, a letter and a string is a value of the
// letter's kind, such as @d"2026-11-01".
func AppendTyped(dst []byte, v Value) []byte {
	switch v.Kind {
	case Array, Object:
		if v.extra == keepsSpaces {
			return AppendQuoted(append(dst, '@', tagDocument), v.S)
		}
		return append(dst, v.S...)
	case Double:
		if v.IsReal() {
			return appendTagged(dst, tagReal, v)
		}
		if v.isSpelled() {
			return AppendQuoted(append(dst, '@', tagDocument), v.S)
		}
		start := len(dst)
		dst = AppendRecordJSON(dst, v)
		if v.S == "" && !strings.ContainsAny(string(dst[start:]), ".e") {
			dst = append(dst, ".0"...) // so that it is not read as a bigint
		}
		return dst
	case Numeric:
		if v.IsPadded() {
			return appendTagged(dst, tagPadded, v)
		}
		return appendTagged(dst, tagTrimmed, v.WithPadding(true))
	case Timestamp:
		if v.extra == 0 {
			return strconv.AppendInt(append(dst, '@'), v.N, 10)
		}
		return appendTagged(dst, tagTimestamp, v)
	case Date:
		return appendTagged(dst, tagDate, v)
	case TimeOfDay:
		return appendTagged(dst, tagTimeOfDay, v)
	case Interval:
		return appendTagged(dst, tagInterval, v)
	case UUID:
		return appendTagged(dst, tagUUID, v)
	case Bytea:
		return AppendJSON(append(dst, '@', tagBytea), v)
	case Verbatim:
		return AppendQuoted(append(dst, '@', tagDocument), v.S)
	}
	return AppendJSON(dst, v)
}

// appendTagged appends a value whose text needs no escapes.
func appendTagged(dst []byte, tag byte, v Value) []byte {
	return append(AppendText(append(dst, '@', tag, '"'), v), '"')
}

// fromTagged converts a tagged literal. One that is invalid for its kind is text.
func fromTagged(raw string) Value {
	text := fromJSON(raw[len("@n"):])
	kind := Text
	switch raw[1] {
	case tagPadded, tagTrimmed:
		kind = Numeric
	case tagReal:
		return RestoreKind(text, realName)
	case tagDocument:
		if v, ok := ParseDocument(text.S, TypeJSON()); ok {
			return v.AsElement()
		}
	case tagDouble:
		kind = Double
	case tagTimestamp:
		kind = Timestamp
	case tagDate:
		kind = Date
	case tagTimeOfDay:
		kind = TimeOfDay
	case tagInterval:
		kind = Interval
	case tagBytea:
		kind = Bytea
	case tagUUID:
		kind = UUID
	}
	v, ok := Cast(text, kind)
	if !ok {
		return text
	}
	return v.WithPadding(raw[1] == tagPadded)
}

// AppendRecordJSON is AppendJSON for a field that a query may read again. A JSON number that was only passed
// through keeps the digits that a double lacks.
func AppendRecordJSON(dst []byte, v Value) []byte {
	if v.Kind == Double && v.extra == writtenDouble {
		return append(dst, v.S...)
	}
	return AppendJSON(dst, v)
}

// The names that AppendKindName has beside those of kinds.
const (
	realName       = "real"
	paddedPrefix   = "numeric:"
	trimmedPrefix  = "numeric~"
	elementsPrefix = "array:"
)

// LosesKind reports whether the plain JSON of v would be read as another kind.
func LosesKind(v Value) bool {
	switch v.Kind {
	case Null, Text, Bigint, Boolean, Object:
		return false
	case Array:
		if !strings.Contains(v.S, "@") {
			return false
		}
		for it := v.Items(); it.Next(); {
			if it.Raw()[0] == '@' {
				return true
			}
		}
		return false
	case Double:
		return v.IsReal() || v.isSpelled() || v.S == "" && v.Float() == math.Trunc(v.Float())
	case Verbatim:
		return v.IsJSONNull()
	}
	return true
}

// AppendKindName appends what RestoreKind needs to read v from its plain JSON: the name of its kind and, for a
// numeric, its scale. It needs no escapes in JSON.
func AppendKindName(dst []byte, v Value) []byte {
	switch {
	case v.Kind == Array:
		return appendElementNames(dst, v)
	case v.IsReal():
		return append(dst, realName...)
	case v.IsJSONNull():
		return append(dst, nullText...)
	case v.isSpelled():
		return strconv.AppendInt(append(dst, paddedPrefix...), int64(v.DocumentNumber().Scale()), 10)
	case v.IsPadded():
		return strconv.AppendInt(append(dst, paddedPrefix...), int64(v.Scale()), 10)
	case v.Kind == Numeric:
		return strconv.AppendInt(append(dst, trimmedPrefix...), int64(v.Scale()), 10)
	}
	return append(dst, v.Kind.String()...)
}

// RestoreKind converts a value that was read from plain JSON to the kind that AppendKindName wrote, or
// applies an object of AppendKinds. It returns v if the name is unknown or does not fit.
func RestoreKind(v Value, name string) Value {
	var restored Value
	err := ErrCast
	switch {
	case v.IsNull() && name == nullText:
		return JSONNull()
	case v.IsNull():
	case (v.Kind == Object || v.Kind == Array) && strings.HasPrefix(name, "{"):
		return restoreItems(v, name)
	case v.Kind == Array && strings.HasPrefix(name, elementsPrefix):
		return restoreElements(v, name[len(elementsPrefix):])
	case name == realName:
		restored, err = toReal(v)
	case strings.HasPrefix(name, paddedPrefix), strings.HasPrefix(name, trimmedPrefix):
		restored, err = restoreNumeric(v, name)
	default:
		for _, kind := range [...]Kind{Timestamp, Double, Interval, Date, TimeOfDay, Bytea, UUID} {
			if name == kind.String() {
				restored, err = castKind(v, kind)
				break
			}
		}
	}
	if err != nil {
		return v
	}
	return restored
}

func restoreNumeric(v Value, name string) (Value, error) {
	scale, err := strconv.Atoi(name[len(paddedPrefix):])
	if err != nil {
		return v, ErrCast
	}
	v, err = castKind(v, Numeric)
	if err != nil {
		return v, err
	}
	v, err = Round(v, max(scale, 0), HalfAwayFromZero)
	return v.WithPadding(strings.HasPrefix(name, paddedPrefix)), err
}

// appendElementNames lists the names for the elements of an array that are not NULL, separated by commas. The last
// name also stands for all further elements, so an array of one kind has one name.
func appendElementNames(dst []byte, array Value) []byte {
	var names []string
	for it := array.Items(); it.Next(); {
		switch element := it.Value().Plain(); element.Kind {
		case Null:
		case Array:
			names = append(names, Array.String())
		default:
			names = append(names, string(AppendKindName(nil, element)))
		}
	}
	for len(names) > 1 && names[len(names)-1] == names[len(names)-2] {
		names = names[:len(names)-1]
	}
	return append(append(dst, elementsPrefix...), strings.Join(names, ",")...)
}

func restoreElements(array Value, names string) Value {
	text := []byte{'['}
	for it := array.Items(); it.Next(); {
		if len(text) > 1 {
			text = append(text, ',')
		}
		element := it.Value()
		name, rest, more := strings.Cut(names, ",")
		if more && !element.IsNull() {
			names = rest
		}
		if element.Kind != Array {
			element = RestoreKind(element, name)
		}
		text = AppendTyped(text, element)
	}
	return Value{Kind: Array, S: string(append(text, ']'))}
}
