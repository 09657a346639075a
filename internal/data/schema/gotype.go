package schema

import (
	"cmp"
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/value"
)

// This file compares a Go type with a schema before any value is written. A struct with a field that the schema lacks
// would fail for every record, and a caller that skips bad records would then drop all of them.

// A goType describes the JSON that package encoding/json writes for a Go type.
type goType struct {
	name string
	// kind is Double for all numbers, and Null if the JSON can be anything, as for an interface or a json.Marshaler.
	kind value.Kind
	// nilIsEmpty is set for a slice or a map, whose JSON is null if it is nil.
	nilIsEmpty bool
	elem       *goType // of a slice, an array or a map, or of a type whose JSON can be anything
	fields     []goField
}

type goField struct {
	name string
	of   *goType
	// zero is the JSON of the zero value if the tag omits that value, and otherwise empty.
	zero string
}

// goTypes holds the descriptions so far, so that a recursive type becomes a cycle.
type goTypes map[reflect.Type]*goType

func (known goTypes) describe(t reflect.Type) *goType {
	if g := known[t]; g != nil {
		return g
	}
	g := &goType{name: t.String(), nilIsEmpty: t.Kind() == reflect.Slice || t.Kind() == reflect.Map}
	known[t] = g
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	g.kind = kindInJSON(t)
	switch {
	case g.kind == value.Null:
		g.elem = g
	case g.kind == value.Object && t.Kind() == reflect.Struct:
		g.fields = known.fieldsOf(t)
	case g.kind == value.Object || g.kind == value.Array:
		g.elem = known.describe(t.Elem())
	}
	return g
}

func kindInJSON(t reflect.Type) value.Kind {
	switch kind, methods := t.Kind(), reflect.PointerTo(t); {
	case t == reflect.TypeFor[time.Time]():
		return value.Timestamp
	case methods.Implements(reflect.TypeFor[json.Marshaler]()):
		return value.Null
	case t == reflect.TypeFor[json.Number]():
		return value.Double
	case methods.Implements(reflect.TypeFor[encoding.TextMarshaler]()), kind == reflect.String:
		return value.Text
	case kind == reflect.Bool:
		return value.Boolean
	case kind >= reflect.Int && kind <= reflect.Float64:
		return value.Double
	case kind == reflect.Slice && t.Elem().Kind() == reflect.Uint8:
		return value.Bytea
	case kind == reflect.Slice, kind == reflect.Array:
		return value.Array
	case kind == reflect.Struct, kind == reflect.Map:
		return value.Object
	}
	return value.Null
}

// fieldsOf returns the fields of a struct, followed by the fields of its embedded structs that they do not hide.
func (known goTypes) fieldsOf(t reflect.Type) (fields []goField) {
	var promoted []goField
	for f := range t.Fields() {
		tag := strings.Split(f.Tag.Get("json"), ",")
		if f.Tag.Get("json") == "-" || !f.IsExported() && !f.Anonymous {
			continue
		}
		field := goField{name: cmp.Or(tag[0], f.Name), of: known.describe(f.Type)}
		if f.Anonymous && tag[0] == "" && field.of.kind == value.Object && field.of.elem == nil {
			promoted = append(promoted, field.of.fields...)
			continue
		}
		if slices.Contains(tag[1:], "string") {
			field.of = known.describe(reflect.TypeFor[any]())
		} else if slices.Contains(tag[1:], "omitempty") || slices.Contains(tag[1:], "omitzero") {
			zero, _ := json.Marshal(reflect.New(f.Type).Interface()) // a type without JSON fails when it is written
			field.zero = string(zero)
		}
		if f.IsExported() || tag[0] != "" {
			fields = append(fields, field)
		}
	}
	for _, p := range promoted {
		if !slices.ContainsFunc(fields, func(f goField) bool { return f.name == p.name }) {
			fields = append(fields, p)
		}
	}
	return fields
}

// A typeCheck compares Go types with the parts of one schema.
type typeCheck struct {
	format decode.Format
	seen   map[typePair]bool
}

type typePair struct {
	of     *goType
	schema *decode.Schema
}

// check returns an error if no value of a Go type can fit a schema.
func (c typeCheck) check(g *goType, s *decode.Schema) error {
	if s == nil || s.Kind == value.Null || g.kind == value.Null || c.seen[typePair{g, s}] {
		return nil
	}
	c.seen[typePair{g, s}] = true
	switch {
	case len(s.Fields) > 0 && s.Kind != value.Object && !strings.HasPrefix(s.Name, "google.protobuf."):
		return fmt.Errorf("the logical type %s cannot be written", s.Name)
	case g.kind == value.Bytea && s.Kind == value.Text && c.format == decode.JSONSchema: // JSON has bytes as base64
	case !slices.Contains(goKindsFor(s.Kind), g.kind):
		return fmt.Errorf("the Go type %s does not fit the schema's type %s", g.name, s.Kind)
	case g.kind == value.Object && g.elem == nil:
		return c.checkStruct(g, s)
	case g.elem != nil:
		return c.check(g.elem, s.Elem)
	}
	return nil
}

// goKindsFor returns the kinds of Go types that can be written as a kind of schema, and be read again.
func goKindsFor(schema value.Kind) []value.Kind {
	switch schema {
	case value.Bigint, value.Numeric, value.TimeOfDay, value.Interval:
		return []value.Kind{value.Double}
	case value.Timestamp, value.Date, value.Text:
		return []value.Kind{value.Timestamp, value.Text}
	case value.UUID:
		return []value.Kind{value.Text}
	default:
		return []value.Kind{schema}
	}
}

func (c typeCheck) checkStruct(g *goType, s *decode.Schema) error {
	written := map[string]bool{}
	for _, own := range g.fields {
		f := fieldNamed(s, own.name)
		written[f.Name] = true
		if f.Schema == nil && (c.format != decode.JSONSchema || s.Closed) {
			return fmt.Errorf("the schema lacks the field %s of %s", own.name, g.name)
		}
		if err := c.check(own.of, f.Schema); err != nil {
			return decode.InField(f.Name, err)
		}
	}
	for _, f := range s.Fields {
		if f.Required && !written[f.Name] {
			return fmt.Errorf("%s lacks the field %s, which the schema requires", g.name, f.Name)
		}
	}
	return nil
}
