package connect

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
)

// SchemaFor returns a new schema for the values of a Go type. The Avro, Protobuf and JSON Schema converters need a
// schema. Call SchemaFor once for each task, because converters cache their work by the schema's address.
//
// A struct's fields are named as by encoding/json, and its schema has the name of its Go type. A pointer is optional.
// A time.Time is a Timestamp, a type with MarshalText is a STRING, and other slices and arrays of bytes are BYTES. An
// unsigned integer has the next larger signed type, at most INT64.
//
// SchemaFor returns an error if the Go type does not determine a schema, as for an interface, a [Decimal] or a
// recursive type. Write such a schema by hand; the values can still be plain Go values.
func SchemaFor[T any]() (*Schema, error) {
	d := schemaDeriver{structs: map[reflect.Type]*Schema{}, names: map[string]bool{}}
	return d.derive(reflect.TypeFor[T]())
}

type schemaDeriver struct {
	outer   []reflect.Type // the types around the current type
	structs map[reflect.Type]*Schema
	names   map[string]bool // of the schemas in structs
}

func (d *schemaDeriver) derive(t reflect.Type) (*Schema, error) {
	if slices.Contains(d.outer, t) {
		return nil, fmt.Errorf("the Go type %v is recursive, and a schema cannot be", t)
	}
	d.outer = append(d.outer, t)
	defer func() { d.outer = d.outer[:len(d.outer)-1] }()

	switch {
	case t == reflect.TypeFor[time.Time]():
		return TimestampSchema(), nil
	case hasText(t):
		return &Schema{Type: TypeString}, nil
	case isBytes(t):
		return &Schema{Type: TypeBytes}, nil
	case hasJSON(t) || t == reflect.TypeFor[json.Number]() || t.Kind() == reflect.Interface:
		return nil, fmt.Errorf("the Go type %v does not determine a schema; use another type, or write the schema", t)
	}
	return d.deriveByKind(t)
}

func (d *schemaDeriver) deriveByKind(t reflect.Type) (*Schema, error) {
	switch kind := t.Kind(); {
	case reflect.Int <= kind && kind <= reflect.Uintptr:
		return &Schema{Type: integerType(kind)}, nil
	case kind == reflect.Float32:
		return &Schema{Type: TypeFloat32}, nil
	case kind == reflect.Float64:
		return &Schema{Type: TypeFloat64}, nil
	case kind == reflect.Bool:
		return &Schema{Type: TypeBoolean}, nil
	case kind == reflect.String:
		return &Schema{Type: TypeString}, nil
	case kind == reflect.Struct:
		return d.deriveStruct(t)
	case kind != reflect.Pointer && kind != reflect.Slice && kind != reflect.Array && kind != reflect.Map:
		return nil, errUnsupported(t)
	}

	element, err := d.derive(t.Elem())
	switch {
	case err != nil:
		return nil, err
	case t.Kind() == reflect.Pointer:
		return element.AsOptional(), nil
	case t.Kind() != reflect.Map:
		return &Schema{Type: TypeArray, Value: element}, nil
	}
	key, err := d.derive(t.Key())
	if err != nil {
		return nil, err
	}
	return &Schema{Type: TypeMap, Key: key, Value: element}, nil
}

func (d *schemaDeriver) deriveStruct(t reflect.Type) (*Schema, error) {
	if known := d.structs[t]; known != nil {
		return known, nil
	}
	fields, err := structFields(t)
	if err != nil {
		return nil, err
	}
	s := &Schema{Type: TypeStruct, Name: d.uniqueName(t)}
	for _, f := range fields {
		field, err := d.derive(f.typ)
		if err != nil {
			return nil, inField(f.name, err)
		}
		if f.quoted {
			field = &Schema{Type: TypeString, Optional: field.Optional}
		}
		if f.viaPointer {
			field = field.AsOptional()
		}
		s.Fields = append(s.Fields, Field{f.name, field})
	}
	d.structs[t] = s
	return s, nil
}

// uniqueName returns the name of a struct's schema. Avro and Protobuf need a different name for each struct, but Go
// types of two packages can have the same name, and an anonymous struct has none.
func (d *schemaDeriver) uniqueName(t reflect.Type) string {
	base, _, _ := strings.Cut(t.Name(), "[") // without type arguments
	base = cmp.Or(base, "Struct")
	name := base
	for i := 2; d.names[name]; i++ {
		name = base + strconv.Itoa(i)
	}
	d.names[name] = true
	return name
}
