// Package convert has Kafka Connect's converters for JSON, strings, bytes, numbers and headers,
// and exports their text formats for other plugins.
//
// Plugins returns all of them for a worker. A converter instance belongs to one task and is not
// safe for concurrent use, because it may cache what it derives from schemas.
//
// To run the main tests of this package:
//
//	go test ./connect/convert ./connect/internal/oracle
package convert

import (
	"fmt"

	"ottla.dev/ottla/connect"
)

// Plugins returns the converters.
func Plugins() connect.Plugins {
	return connect.Plugins{Converters: []connect.Plugin[connect.Converter]{
		JSON(), String(), ByteArray(), SimpleHeader(),
		fixed("Boolean", connect.TypeBoolean, 1, "one byte, 0 or 1"),
		fixed("Short", connect.TypeInt16, 2, "2 bytes, big-endian"),
		fixed("Integer", connect.TypeInt32, 4, "4 bytes, big-endian"),
		fixed("Long", connect.TypeInt64, 8, "8 bytes, big-endian"),
		fixed("Float", connect.TypeFloat32, 4, "4 bytes of IEEE 754, big-endian"),
		fixed("Double", connect.TypeFloat64, 8, "8 bytes of IEEE 754, big-endian"),
	}}
}

func converterType() connect.Property {
	return connect.Property{
		Name:    "converter.type",
		Ignored: true,
		Doc:     "The worker determines whether a converter handles keys, values or headers.",
	}
}

// TypeOf returns the type of a value without a schema, or 0 if it has none: the value is null, of
// a logical type, or of a Go type that Connect does not know.
func TypeOf(value any) connect.Type {
	switch value.(type) {
	case int8:
		return connect.TypeInt8
	case int16:
		return connect.TypeInt16
	case int32:
		return connect.TypeInt32
	case int64:
		return connect.TypeInt64
	case float32:
		return connect.TypeFloat32
	case float64:
		return connect.TypeFloat64
	case bool:
		return connect.TypeBoolean
	case string:
		return connect.TypeString
	case []byte:
		return connect.TypeBytes
	case []any:
		return connect.TypeArray
	case connect.Map:
		return connect.TypeMap
	case *connect.Struct:
		return connect.TypeStruct
	}
	return 0
}

// Describe names the type of a value for an error message, without revealing the value.
func Describe(value any) string {
	if value == nil {
		return "null"
	}
	if t := TypeOf(value); t != 0 {
		return t.String()
	}
	return fmt.Sprintf("%T", value)
}

// fieldError is an error in a nested field.
type fieldError struct {
	path string
	err  error
}

func (e *fieldError) Error() string { return fmt.Sprintf("field %.200q: %v", e.path, e.err) }
func (e *fieldError) Unwrap() error { return e.err }

func inField(name string, err error) error {
	if inner, ok := err.(*fieldError); ok { //nolint:errorlint // only a direct child extends the path
		return &fieldError{name + "." + inner.path, inner.err}
	}
	return &fieldError{name, err}
}
