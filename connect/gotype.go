package connect

import (
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
)

// A goType is what a Normalizer and SchemaFor need to know about a Go type.
type goType struct {
	hasJSON, hasText bool      // the type or its pointer has MarshalJSON or MarshalText
	fields           []goField // of a struct
	err              error     // why the struct's fields cannot be used
}

// A goField is a field that encoding/json would write, which may be promoted from an embedded struct.
type goField struct {
	name  string
	index []int // for reflect.Value.FieldByIndex
	typ   reflect.Type

	tagged                      bool // the name is from a tag
	omitEmpty, omitZero, quoted bool // the tag's options
	viaPointer                  bool // the field is missing if an embedded pointer is nil
}

func hasJSON(t reflect.Type) bool {
	return reflect.PointerTo(t).Implements(reflect.TypeFor[json.Marshaler]())
}

func hasText(t reflect.Type) bool {
	return reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextMarshaler]())
}

func (n *Normalizer) goTypeOf(t reflect.Type) *goType {
	if known := n.types[t]; known != nil {
		return known
	}
	g := &goType{hasJSON: hasJSON(t), hasText: hasText(t)}
	if t.Kind() == reflect.Struct {
		g.fields, g.err = structFields(t)
	}
	if n.types == nil {
		n.types = map[reflect.Type]*goType{}
	}
	n.types[t] = g
	return g
}

// structFields returns the fields of a struct in the order of their declaration. It returns an error in two cases in
// which encoding/json silently loses data: all fields are unexported, as in the result of errors.New, or two fields
// have an equal claim to one name.
func structFields(t reflect.Type) ([]goField, error) {
	all := collectFields(t, goField{}, nil)
	isUnexported := func(f reflect.StructField) bool { return !f.IsExported() }
	if len(all) == 0 && slices.ContainsFunc(slices.Collect(t.Fields()), isUnexported) {
		return nil, fmt.Errorf("the Go type %v has no exported fields; export them, or convert the value", t)
	}
	var fields []goField
	for i, f := range all {
		if slices.ContainsFunc(all, func(other goField) bool { return other.hides(f) }) {
			continue
		}
		if slices.ContainsFunc(all[:i], func(other goField) bool { return other.name == f.name && !f.hides(other) }) {
			return nil, inField(f.name, errors.New("two fields of the Go struct have this name; rename one with a tag"))
		}
		fields = append(fields, f)
	}
	return fields, nil
}

// hides reports whether f takes a name from another field. As in encoding/json, the less deeply embedded field wins,
// and then a field with a tag.
func (f goField) hides(other goField) bool {
	return f.name == other.name &&
		(len(f.index) < len(other.index) || len(f.index) == len(other.index) && f.tagged && !other.tagged)
}

// collectFields returns the fields of t and of its embedded structs, including hidden fields. parent is the field as
// which t is embedded, and outer has the structs around t, because a struct can embed a pointer to itself.
func collectFields(t reflect.Type, parent goField, outer []reflect.Type) (fields []goField) {
	if slices.Contains(outer, t) {
		return nil
	}
	for field := range t.Fields() {
		target := field.Type
		if target.Kind() == reflect.Pointer {
			target = target.Elem()
		}
		embedsStruct := field.Anonymous && target.Kind() == reflect.Struct
		tag := field.Tag.Get("json")
		if tag == "-" || !field.IsExported() && !embedsStruct {
			continue
		}
		parts := strings.Split(tag, ",")
		options := parts[1:]
		f := goField{
			name:       parts[0],
			index:      slices.Concat(parent.index, field.Index),
			typ:        field.Type,
			tagged:     parts[0] != "",
			omitEmpty:  slices.Contains(options, "omitempty"),
			omitZero:   slices.Contains(options, "omitzero"),
			quoted:     slices.Contains(options, "string") && isQuotable(target),
			viaPointer: parent.viaPointer,
		}
		switch {
		case f.tagged:
		case embedsStruct && !hasJSON(target) && !hasText(target):
			f.viaPointer = f.viaPointer || target != field.Type
			fields = append(fields, collectFields(target, f, append(outer, t))...)
			continue
		default:
			f.name = field.Name
		}
		fields = append(fields, f)
	}
	return fields
}

// isQuotable reports whether the tag option "string" applies to a type.
func isQuotable(t reflect.Type) bool {
	isScalar := reflect.Bool <= t.Kind() && t.Kind() <= reflect.Float64 || t.Kind() == reflect.String
	return isScalar && !hasJSON(t) && !hasText(t)
}

// omits reports whether the options of the field's tag omit a value.
func (f goField) omits(v reflect.Value) bool {
	return f.omitEmpty && isEmpty(v) || f.omitZero && isZero(v)
}

func isEmpty(v reflect.Value) bool {
	switch v.Kind() {
	case reflect.Array, reflect.Map, reflect.Slice:
		return v.Len() == 0
	case reflect.Struct:
		return false
	default:
		return v.IsZero()
	}
}

// isZero prefers the type's IsZero method, such as that of time.Time.
func isZero(v reflect.Value) bool {
	type zeroer interface{ IsZero() bool }
	switch {
	case !v.CanInterface() || v.Kind() == reflect.Interface || v.Kind() == reflect.Pointer && v.IsNil():
	case v.Type().Implements(reflect.TypeFor[zeroer]()):
		return v.Interface().(zeroer).IsZero()
	case reflect.PointerTo(v.Type()).Implements(reflect.TypeFor[zeroer]()):
		return pointerTo(v).(zeroer).IsZero()
	}
	return v.IsZero()
}
