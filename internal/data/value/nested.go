package value

import (
	"strconv"
	"strings"
)

// This file keeps the kinds of the values inside objects and arrays, when these are written as plain JSON.

// AppendKinds appends the JSON from which RestoreKind restores v and all values inside it. It appends nothing if
// plain JSON loses no kind. For an object, or an array with such objects or arrays, that is an object with the
// same for each member or index, in their order. Otherwise it is a string with the name of the kind.
func AppendKinds(dst []byte, v Value) []byte {
	start := len(dst)
	if v.Kind == Object || v.Kind == Array && hasNestedTags(v) {
		it := v.Items()
		tagged := strings.Contains(v.S, "@")
		for index := 0; tagged && it.Next(); index++ {
			if it.MayLoseKinds() {
				dst = AppendMemberKinds(dst, start, itemName(&it, index), it.Value())
			}
		}
		if len(dst) > start {
			dst = append(dst, '}')
		}
		return dst
	}
	if !LosesKind(v) {
		return dst
	}
	return append(AppendKindName(append(dst, '"'), v), '"')
}

// AppendMemberKinds adds the result of AppendKinds, if there is one, to the unfinished object at dst[start:].
func AppendMemberKinds(dst []byte, start int, name string, v Value) []byte {
	before := len(dst)
	separator := byte(',')
	if before == start {
		separator = '{'
	}
	dst = append(AppendQuoted(append(dst, separator), name), ':')
	named := len(dst)
	if dst = AppendKinds(dst, v); len(dst) == named {
		return dst[:before]
	}
	return dst
}

// MayLoseKinds reports whether the current item may be, or may contain, a literal that only typed JSON has.
func (it *Items) MayLoseKinds() bool { return it.Raw()[0] != '"' && strings.Contains(it.Raw(), "@") }

// hasNestedTags reports whether an array has an object or array that may lose kinds.
func hasNestedTags(array Value) bool {
	if !strings.Contains(array.S, "@") {
		return false
	}
	for it := array.Items(); it.Next(); {
		if it.Raw()[0] != '@' && it.MayLoseKinds() {
			return true
		}
	}
	return false
}

func itemName(it *Items, index int) string {
	if it.Closing() == ']' {
		return strconv.Itoa(index)
	}
	return it.Name()
}

// restoreItems applies an object that AppendKinds has written to an object or array.
func restoreItems(v Value, kinds string) Value {
	text := make([]byte, 0, len(v.S)+len(kinds))
	it := v.Items()
	text = append(text, it.Opening())
	kind := Fields(kinds, false)
	pending := kind.Next()
	for index := 0; it.Next(); index++ {
		if index > 0 {
			text = append(text, ',')
		}
		name := itemName(&it, index)
		if v.Kind == Object {
			text = append(AppendQuoted(text, name), ':')
		}
		if !pending || kind.Name() != name {
			text = append(text, it.Raw()...)
			continue
		}
		text = appendRestored(text, RestoreKind(it.Value(), kind.Value().S))
		pending = kind.Next()
	}
	return Value{Kind: v.Kind, S: string(append(text, it.Closing()))}
}

// appendRestored is AppendTyped, except that a whole double is still printed without a fraction.
func appendRestored(dst []byte, v Value) []byte {
	if v.Kind == Double && !v.IsReal() && LosesKind(v) {
		return appendTagged(dst, tagDouble, v)
	}
	return AppendTyped(dst, v)
}
