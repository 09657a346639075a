package connect

import (
	"cmp"
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"time"
)

// maxDepth limits the nesting of a value, and so ends the walk through a value that contains itself. JsonConverter has
// the same limit.
const maxDepth = 1000

// A Normalizer converts plain Go values, such as a map[string]int or a struct with json tags, to the Go types that
// [Type] lists. Converters and transforms accept only the listed types. The worker normalizes each record that a source
// emits, so a source needs no Normalizer. A transform that adds plain Go values to a record does. So does a converter
// outside of this module, for which the worker leaves the values as they are. The worker also keeps a value with a
// String method for StringConverter and SimpleHeaderConverter, which write the method's result.
//
// Without a schema, a plain value gets the structure that encoding/json gives it. Tags, embedded structs, MarshalJSON
// and MarshalText apply. A Go map or struct becomes a [Map], and a Go map is sorted by key. A time.Time inside a plain
// value becomes an RFC 3339 string. A nil pointer, map or slice becomes null.
//
// With a schema, a plain value gets the schema's types. For example, a Go map or struct becomes a [Struct], and an int
// becomes an int32 or a [Decimal]. A nil map or slice is empty if its schema is required. A field that omitempty or
// omitzero would omit is null if its schema is optional and has no default, and otherwise keeps its value.
//
// Data is not dropped or changed to make it fit: a field that the schema lacks and a number that its type cannot hold
// are errors. The exceptions are that a float or decimal is rounded to a schema's float type, and that converters
// write a Timestamp in whole milliseconds.
//
// A value of a listed type stays as it is, also inside a Struct or a Map, and the converter checks it against its
// schema. The input is never modified.
//
// The zero value is ready for use. A Normalizer caches what it learns about Go types, and is not safe for concurrent
// use.
type Normalizer struct {
	types map[reflect.Type]*goType
}

// Record normalizes the key, the value and the headers of r. If it returns an error, r is unchanged.
func (n *Normalizer) Record(r *Record) error {
	headersAreNormal := !slices.ContainsFunc(r.Headers, func(h Header) bool { return !isNormal(h.Value, 0) })
	if headersAreNormal && isNormal(r.Key, 0) && isNormal(r.Value, 0) {
		return nil
	}
	key, err := n.Value(r.KeySchema, r.Key)
	if err != nil {
		return fmt.Errorf("invalid key: %w", err)
	}
	value, err := n.Value(r.ValueSchema, r.Value)
	if err != nil {
		return fmt.Errorf("invalid value: %w", err)
	}
	headers := slices.Clone(r.Headers) // other records may share the array
	for i, h := range headers {
		if headers[i].Value, err = n.Value(h.Schema, h.Value); err != nil {
			return fmt.Errorf("invalid header %.200q: %w", h.Name, err)
		}
	}
	r.Key = key
	r.Value = value
	r.Headers = headers
	return nil
}

// Value returns the normalized form of a value. The schema may be nil. An error names the field that has caused it.
func (n *Normalizer) Value(schema *Schema, value any) (any, error) {
	return n.normalize(schema, value, 0)
}

// isNormal reports whether a value consists only of the types that Type lists. It runs for every record of a source,
// so it allocates nothing and reads no schema.
func isNormal(value any, depth int) bool {
	if depth > maxDepth {
		return false
	}
	switch v := value.(type) {
	case nil, string, int8, int16, int32, int64, float32, float64, bool, []byte, time.Time, Decimal:
		return true
	case *Struct:
		return v == nil || allNormal(v.Values, depth+1)
	case []any:
		return allNormal(v, depth+1)
	case Map:
		for _, e := range v {
			if !isCommonScalar(e.Key) && !isNormal(e.Key, depth+1) ||
				!isCommonScalar(e.Value) && !isNormal(e.Value, depth+1) {
				return false
			}
		}
		return true
	}
	return false
}

func allNormal(values []any, depth int) bool {
	for _, value := range values {
		if !isCommonScalar(value) && !isNormal(value, depth) {
			return false
		}
	}
	return true
}

// isCommonScalar saves a call of isNormal for most fields, because the compiler inlines it.
func isCommonScalar(value any) bool {
	if _, isString := value.(string); isString || value == nil {
		return true
	}
	if _, isInt64 := value.(int64); isInt64 {
		return true
	}
	if _, isInt32 := value.(int32); isInt32 {
		return true
	}
	_, isBool := value.(bool)
	return isBool
}

// normalize converts the plain parts of a value, such as an int in a Struct, and keeps all other parts.
func (n *Normalizer) normalize(s *Schema, value any, depth int) (_ any, err error) {
	if depth > maxDepth {
		return nil, errDepth()
	}
	if isNormal(value, depth) {
		return value, nil
	}
	switch v := value.(type) {
	case *Struct:
		return n.normalizeStruct(v, depth+1)
	case []any:
		out := make([]any, len(v))
		for i, element := range v {
			if out[i], err = n.normalize(valueSchema(s), element, depth+1); err != nil {
				return nil, inElement(i, err)
			}
		}
		return out, nil
	case Map:
		return n.normalizeMap(s, v, depth+1)
	}
	return n.convert(s, reflect.ValueOf(value), depth)
}

func (n *Normalizer) normalizeStruct(v *Struct, depth int) (_ any, err error) {
	if err := v.check(); err != nil {
		return nil, err
	}
	out := NewStruct(v.Schema)
	for i, f := range v.Schema.Fields {
		if out.Values[i], err = n.normalize(f.Schema, v.Values[i], depth); err != nil {
			return nil, inField(f.Name, err)
		}
	}
	return out, nil
}

func (n *Normalizer) normalizeMap(s *Schema, v Map, depth int) (_ any, err error) {
	out := make(Map, len(v))
	for i, e := range v {
		if out[i].Key, err = n.normalize(keySchema(s), e.Key, depth); err != nil {
			return nil, inElement(i, err)
		}
		if out[i].Value, err = n.normalize(valueSchema(s), e.Value, depth); err != nil {
			if name, isString := e.Key.(string); isString {
				return nil, inField(name, err)
			}
			return nil, inElement(i, err)
		}
	}
	return out, nil
}

// convert returns the normalized form of a plain value or of a part of it. s is nil if there is no schema.
func (n *Normalizer) convert(s *Schema, v reflect.Value, depth int) (any, error) {
	// Pointers have their own count, because they add no level of nesting but can still form a cycle.
	pointers := 0
	for ; pointers <= maxDepth && (v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface); pointers++ {
		v = v.Elem()
	}
	switch {
	case depth > maxDepth || pointers > maxDepth:
		return nil, errDepth()
	case !v.IsValid():
		return convertNull(s)
	case s != nil && s.Type == TypeBytes && s.Name != DecimalName && isBytes(v.Type()):
		return convertBytes(s, v), nil // also for a UUID or a json.RawMessage, whose methods would return text
	}

	switch v.Type() {
	case reflect.TypeFor[time.Time]():
		return convertTime(s, v.Interface().(time.Time))
	case reflect.TypeFor[Decimal]():
		return convertDecimal(s, v.Interface().(Decimal).orZero())
	case reflect.TypeFor[json.Number]():
		return convertNumberText(s, cmp.Or(v.String(), "0"))
	case reflect.TypeFor[Struct]():
		return n.normalize(s, pointerTo(v), depth)
	case reflect.TypeFor[Map]():
		return n.normalize(s, v.Interface(), depth)
	case reflect.TypeFor[jsonObject]():
		return n.convertMembers(s, v.Interface().(jsonObject), "a JSON object", depth+1)
	}

	// A type with both methods, such as big.Int, has its text in a STRING and its JSON everywhere else.
	switch t := n.goTypeOf(v.Type()); {
	case !v.CanInterface(): // an embedded struct of an unexported type, whose methods reflect cannot call
	case t.hasText && (!t.hasJSON || s != nil && s.Type == TypeString):
		text, err := pointerTo(v).(encoding.TextMarshaler).MarshalText()
		if err != nil {
			return nil, fmt.Errorf("MarshalText of Go type %v failed: %w", v.Type(), err)
		}
		return convertString(s, string(text))
	case t.hasJSON:
		parsed, err := marshalAndParse(pointerTo(v).(json.Marshaler))
		if err != nil {
			return nil, fmt.Errorf("MarshalJSON of Go type %v failed: %w", v.Type(), err)
		}
		return n.convert(s, reflect.ValueOf(parsed), depth)
	}
	return n.convertByKind(s, v, depth)
}

func (n *Normalizer) convertByKind(s *Schema, v reflect.Value, depth int) (any, error) {
	switch kind := v.Kind(); {
	case v.CanInt() || v.CanUint():
		return convertInteger(s, v)
	case v.CanFloat():
		return convertFloat(s, v.Float(), v.Type().Bits())
	case kind == reflect.String:
		return convertString(s, v.String())
	case kind == reflect.Bool && (s == nil || s.Type == TypeBoolean):
		return v.Bool(), nil
	case kind == reflect.Bool:
		return nil, errMismatch(s, "a bool")
	case kind == reflect.Slice && s == nil && isBytes(v.Type()):
		return convertBytes(nil, v), nil
	case kind == reflect.Slice || kind == reflect.Array:
		return n.convertList(s, v, depth+1)
	case kind == reflect.Map:
		return n.convertMap(s, v, depth+1)
	case kind == reflect.Struct:
		return n.convertStruct(s, v, depth+1)
	}
	return nil, errUnsupported(v.Type())
}

// pointerTo returns a pointer to v, or to a copy if v has no address. A method with a pointer receiver is therefore
// always found; encoding/json would write a big.Int in a map as {}.
func pointerTo(v reflect.Value) any {
	if v.CanAddr() {
		return v.Addr().Interface()
	}
	p := reflect.New(v.Type())
	p.Elem().Set(v)
	return p.Interface()
}

// valueSchema returns the schema of the elements of an array or the values of a map. s may be nil.
func valueSchema(s *Schema) *Schema {
	if s == nil {
		return nil
	}
	return s.Value
}

// keySchema returns the schema of the keys of a map. s may be nil.
func keySchema(s *Schema) *Schema {
	if s == nil {
		return nil
	}
	return s.Key
}
