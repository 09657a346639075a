package streams

import (
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"

	"ottla.dev/ottla/streams/internal/fastjson"
)

// JSON returns a serde with the results and errors of package encoding/json.
func JSON[T any]() Serde[T] { return &jsonSerde[T]{fastjson.Compile(reflect.TypeFor[T]())} }

type jsonSerde[T any] struct {
	decoder *fastjson.Decoder // nil if T has none
}

func (*jsonSerde[T]) Append(dst []byte, v T) ([]byte, error) {
	data, err := json.Marshal(&v)
	return append(dst, data...), err
}

func (s *jsonSerde[T]) Decode(data []byte, v *T) error {
	if s.decoder != nil {
		if s.decoder.Decode(data, reflect.ValueOf(v).Elem()) {
			return nil
		}
		var zero T
		*v = zero
	}
	return json.Unmarshal(data, v)
}

// converts reports whether a type has the methods for both directions.
func converts[Marshaler, Unmarshaler any](t reflect.Type) bool {
	p := reflect.PointerTo(t)
	return p.Implements(reflect.TypeFor[Marshaler]()) && p.Implements(reflect.TypeFor[Unmarshaler]())
}

// lostInJSON describes a part of a type that does not survive encoding and decoding, or returns "".
func lostInJSON(t reflect.Type, seen map[reflect.Type]bool) string {
	if seen[t] || converts[json.Marshaler, json.Unmarshaler](t) ||
		converts[encoding.TextMarshaler, encoding.TextUnmarshaler](t) {
		return ""
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Map:
		if k := t.Key(); k.Kind() != reflect.String && (k.Kind() < reflect.Int || k.Kind() > reflect.Uintptr) &&
			!converts[encoding.TextMarshaler, encoding.TextUnmarshaler](k) {
			return fmt.Sprintf("a map key of type %v", k)
		}
		return lostInJSON(t.Elem(), seen)
	case reflect.Pointer, reflect.Slice, reflect.Array:
		return lostInJSON(t.Elem(), seen)
	case reflect.Interface:
		if t.NumMethod() > 0 {
			return fmt.Sprintf("a value of type %v", t)
		}
	case reflect.Chan, reflect.Func, reflect.Complex64, reflect.Complex128:
		return fmt.Sprintf("a value of type %v", t)
	case reflect.Struct:
		for f := range t.Fields() {
			if f.Name == "_" || f.Tag.Get("json") == "-" {
				continue
			}
			if !f.IsExported() && (!f.Anonymous || f.Type.Kind() != reflect.Struct) {
				return "the unexported field " + f.Name
			}
			if lost := lostInJSON(f.Type, seen); lost != "" {
				return lost
			}
		}
	}
	return ""
}
