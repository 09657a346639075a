package connect

import (
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// This file converts Go slices, maps and structs. In each function, s is nil if there is no schema, and depth is that
// of the elements.

// A member is a field of a Go struct, an entry of a Go map, or a member of a JSON object.
type member struct {
	name    string
	value   reflect.Value
	omitted bool // by omitempty or omitzero
}

func (n *Normalizer) convertList(s *Schema, v reflect.Value, depth int) (_ any, err error) {
	if s != nil && s.Type != TypeArray {
		return nil, errMismatch(s, "a slice or an array")
	}
	if isNull(s, v) {
		return nil, nil
	}
	out := make([]any, v.Len())
	for i := range out {
		if out[i], err = n.convert(valueSchema(s), v.Index(i), depth); err != nil {
			return nil, inElement(i, err)
		}
	}
	return out, nil
}

func (n *Normalizer) convertStruct(s *Schema, v reflect.Value, depth int) (any, error) {
	t := n.goTypeOf(v.Type())
	if t.err != nil {
		return nil, t.err
	}
	members := make([]member, 0, len(t.fields))
	for _, f := range t.fields {
		value, err := v.FieldByIndexErr(f.index)
		if err != nil {
			continue // the field is in an embedded struct whose pointer is nil
		}
		m := member{name: f.name, value: value, omitted: f.omits(value)}
		if f.quoted {
			if m.value, err = quote(memberSchema(s, f.name), value); err != nil {
				return nil, inField(f.name, err)
			}
		}
		members = append(members, m)
	}
	return n.convertMembers(s, members, "a struct", depth)
}

// quote applies the tag option "string", which makes a number or a bool a string. A schema of another type overrides
// the option.
func quote(s *Schema, v reflect.Value) (reflect.Value, error) {
	if v.Kind() == reflect.Pointer && v.IsNil() || s != nil && s.Type != TypeString {
		return v, nil
	}
	text, err := json.Marshal(v.Interface())
	return reflect.ValueOf(string(text)), err
}

// memberSchema returns the schema of a struct's field or of a map's values, or nil.
func memberSchema(s *Schema, name string) *Schema {
	if s != nil {
		if i := s.Index(name); i >= 0 {
			return s.Fields[i].Schema
		}
	}
	return valueSchema(s)
}

// convertMap sorts the entries, because the bytes of a converted key decide the record's partition and so must not
// depend on the order in which Go iterates over a map.
func (n *Normalizer) convertMap(s *Schema, v reflect.Value, depth int) (any, error) {
	if isNull(s, v) {
		return nil, nil
	}
	if keys := keySchema(s); keys != nil && keys.Type != TypeString {
		return n.convertEntries(s, v, depth)
	}
	members := make([]member, 0, v.Len())
	for key, value := range v.Seq2() {
		name, err := keyName(key)
		if err != nil {
			return nil, err
		}
		members = append(members, member{name: name, value: value})
	}
	if err := sortDistinct(members, func(m member) string { return m.name }); err != nil {
		return nil, err
	}
	return n.convertMembers(s, members, "a map", depth)
}

// keyName returns the name that encoding/json gives to a key of a Go map.
func keyName(key reflect.Value) (string, error) {
	if key.Kind() == reflect.Interface && !key.IsNil() { // as in the map[any]any of a YAML parser
		key = key.Elem()
	}
	if key.Kind() == reflect.Pointer && !key.IsNil() {
		key = key.Elem()
	}
	switch {
	case key.Kind() == reflect.String:
		return key.String(), nil
	case hasText(key.Type()):
		text, err := pointerTo(key).(encoding.TextMarshaler).MarshalText()
		return string(text), err
	case key.CanInt():
		return strconv.FormatInt(key.Int(), 10), nil
	case key.CanUint():
		return strconv.FormatUint(key.Uint(), 10), nil
	}
	return "", fmt.Errorf("a map key of Go type %v has no text; use strings, or a MAP schema with the key's type",
		key.Type())
}

// convertEntries converts a Go map whose schema has keys other than strings.
func (n *Normalizer) convertEntries(s *Schema, v reflect.Value, depth int) (any, error) {
	type namedEntry struct {
		Entry
		name string
	}
	entries := make([]namedEntry, 0, v.Len())
	for key, value := range v.Seq2() {
		var e namedEntry
		var err error
		if e.Key, err = n.convert(s.Key, key, depth); err == nil {
			e.name, err = memberName(s.Key, e.Key, depth)
		}
		if err != nil {
			return nil, fmt.Errorf("invalid map key: %w", err)
		}
		if e.Value, err = n.convert(s.Value, value, depth); err != nil {
			return nil, inField(e.name, err)
		}
		entries = append(entries, e)
	}
	if err := sortDistinct(entries, func(e namedEntry) string { return e.name }); err != nil {
		return nil, err
	}
	out := make(Map, len(entries))
	for i, e := range entries {
		out[i] = e.Entry
	}
	return out, nil
}

// sortDistinct sorts entries by name. Different keys can have the same name, such as 1 and "1" in a map[any]any, which
// is an error because a reader would keep only one of them.
func sortDistinct[E any](entries []E, name func(E) string) error {
	slices.SortFunc(entries, func(a, b E) int { return strings.Compare(name(a), name(b)) })
	for i := 1; i < len(entries); i++ {
		if name(entries[i]) == name(entries[i-1]) {
			return errDuplicateKey(name(entries[i]))
		}
	}
	return nil
}

// convertMembers returns a Struct if the schema requires one, and otherwise a Map. found describes the input for an
// error.
func (n *Normalizer) convertMembers(s *Schema, members []member, found string, depth int) (any, error) {
	switch {
	case s == nil || s.Type == TypeMap && s.Key.Type == TypeString:
	case s.Type == TypeStruct:
		return n.fillStruct(s, members, depth)
	default:
		return nil, errMismatch(s, found)
	}
	out := make(Map, 0, len(members))
	for _, m := range members {
		if m.omitted {
			continue
		}
		value, err := n.convert(valueSchema(s), m.value, depth)
		if err != nil {
			return nil, inField(m.name, err)
		}
		out = append(out, Entry{m.name, value})
	}
	return out, nil
}

func (n *Normalizer) fillStruct(s *Schema, members []member, depth int) (_ any, err error) {
	out := NewStruct(s)
	for i, m := range members {
		if i >= len(s.Fields) || s.Fields[i].Name != m.name { // a Go struct usually has the schema's order
			i = s.Index(m.name)
		}
		switch {
		case i < 0 && m.omitted:
			continue
		case i < 0:
			return nil, inField(m.name, errors.New("the schema has no such field; add it, or remove it from the value"))
		}
		// Converters replace a null with the default, which would turn an omitted 0 into another number.
		field := s.Fields[i].Schema
		if m.omitted && field.Optional && field.Default == nil {
			continue
		}
		if out.Values[i], err = n.convert(field, m.value, depth); err != nil {
			return nil, inField(m.name, err)
		}
	}
	for i, f := range s.Fields {
		if out.Values[i] != nil {
			continue
		}
		if _, err := convertNull(f.Schema); err != nil {
			return nil, inField(f.Name, err)
		}
	}
	return out, nil
}
