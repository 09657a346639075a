package shape

import (
	"cmp"
	"encoding"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"reflect"
	"slices"
	"strings"
)

// This file reduces a Go type to the parts that affect its stored bytes. A struct with the field Items []Item, whose
// elements have Price float64, becomes: an object, with the array items, the object items[] and the float64
// items[].price. Fields are found as package encoding/json finds them, whatever the serde is, so that the structure
// stays the same when a JSON serde is wrapped in another.

// A class is a kind of type. The numbers are stored.
type class byte

const (
	anyClass class = iota // an interface, or a type with its own JSON form; it matches every class
	boolClass
	stringClass
	bytesClass
	textClass // a type with its own text form, such as time.Time
	arrayClass
	mapClass
	structClass
	float32Class
	float64Class
	int8Class // the signed and then the unsigned integers of 8, 16, 32 and 64 bits follow
	int16Class
	int32Class
	int64Class
	uint8Class
	uint16Class
	uint32Class
	uint64Class
)

func (c class) String() string {
	return nameAt([]string{
		"any", "bool", "string", "[]byte", "text", "a slice", "a map", "a struct", "float32", "float64",
		"int8", "int16", "int32", "int64", "uint8", "uint16", "uint32", "uint64",
	}, byte(c))
}

// reads reports whether a type of this class gets the right value from data that the old class has written.
func (c class) reads(old class, isJSON bool) bool {
	if c == old || c == anyClass || old == anyClass {
		return true
	}
	// A JSON number has no width. An integer that is too large for its new type is an error, and not a wrong value.
	return isJSON && (old >= int8Class && c >= float64Class || old == float32Class && c == float64Class)
}

// A field is a part of a type, at any depth.
type field struct {
	id    uint32 // 24 bits of the checksum of the path in lower case, since JSON is decoded without regard to case
	class class
	// These are not stored.
	path    string
	options string // of the JSON tag
}

func (f field) samePath(other field) bool { return f.id == other.id }

// maxFields bounds the walk through a type. It is about as many as fit into offset metadata.
const maxFields = 280

// structureOf returns the class and the fields of a type. With more than maxFields it returns none, because a field
// that moves beyond the limit would pass for a removed field.
func structureOf(t reflect.Type) (class, []field) {
	w := walk(t)
	if len(w.fields) > maxFields {
		return classOf(t), nil
	}
	return classOf(t), w.fields
}

// checksum returns a number that changes with anything that can change the bytes of a key.
func checksum(t reflect.Type) uint32 {
	text := []byte{byte(classOf(t))}
	for _, f := range walk(t).fields {
		text = fmt.Appendf(text, "%q%q%d", f.path, f.options, f.class)
	}
	return crc32.ChecksumIEEE(text)
}

type walker struct {
	fields  []field
	entered []reflect.Type // the types above the current field, at which a recursive type ends
}

func walk(t reflect.Type) *walker {
	w := new(walker)
	w.enter(t, "")
	return w
}

// enter adds the parts of a type, which is at a path.
func (w *walker) enter(t reflect.Type, path string) {
	t = pointee(t)
	if len(w.fields) > maxFields || slices.Contains(w.entered, t) {
		return
	}
	w.entered = append(w.entered, t)
	switch classOf(t) {
	case arrayClass, mapClass:
		w.add(t.Elem(), path+"[]", "")
	case structClass:
		w.enterStruct(t, path)
	default:
	}
	w.entered = w.entered[:len(w.entered)-1]
}

func (w *walker) enterStruct(t reflect.Type, path string) {
	for f := range t.Fields() {
		tag := f.Tag.Get("json")
		name, options, _ := strings.Cut(tag, ",")
		switch {
		case tag == "-":
		case f.Anonymous && name == "" && classOf(f.Type) == structClass: // its fields are promoted
			w.enter(f.Type, path)
		case f.IsExported():
			w.add(f.Type, strings.TrimPrefix(path+"."+cmp.Or(name, f.Name), "."), options)
		}
	}
}

func (w *walker) add(t reflect.Type, path, options string) {
	f := field{
		id:      crc32.ChecksumIEEE([]byte(strings.ToLower(path))) >> 8,
		class:   classOf(t),
		path:    path,
		options: options,
	}
	if slices.Contains(strings.Split(options, ","), "string") && (f.class == boolClass || f.class >= float32Class) {
		f.class = textClass
	}
	w.fields = append(w.fields, f)
	w.enter(t, path)
}

// pointee removes the pointers from a type. The limit ends a type that points to itself.
func pointee(t reflect.Type) reflect.Type {
	const maxPointers = 8
	for i := 0; t.Kind() == reflect.Pointer && i < maxPointers; i++ {
		t = t.Elem()
	}
	return t
}

func classOf(t reflect.Type) class {
	t = pointee(t)
	switch p := reflect.PointerTo(t); {
	case p.Implements(reflect.TypeFor[encoding.TextMarshaler]()):
		return textClass
	case p.Implements(reflect.TypeFor[json.Marshaler]()), t == reflect.TypeFor[json.Number]():
		return anyClass
	case t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Uint8:
		return bytesClass
	}
	// An int counts as 64 bits, as in the default serde, so that the class does not depend on the platform.
	return map[reflect.Kind]class{
		reflect.Bool: boolClass, reflect.String: stringClass, reflect.Slice: arrayClass, reflect.Array: arrayClass,
		reflect.Map:     mapClass,
		reflect.Struct:  structClass,
		reflect.Float32: float32Class,
		reflect.Float64: float64Class,
		reflect.Int8:    int8Class, reflect.Int16: int16Class, reflect.Int32: int32Class, reflect.Int64: int64Class,
		reflect.Int: int64Class, reflect.Uint8: uint8Class, reflect.Uint16: uint16Class, reflect.Uint32: uint32Class,
		reflect.Uint64: uint64Class, reflect.Uint: uint64Class,
	}[t.Kind()]
}
