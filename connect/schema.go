package connect

import (
	"reflect"
	"slices"
	"strconv"
)

// Type is the physical type of a value.
type Type int8

// The types of Kafka Connect, with the Go type of their values. A null value is nil.
const (
	TypeInt8    Type = iota + 1 // int8
	TypeInt16                   // int16
	TypeInt32                   // int32; time.Time for the logical types Date and Time
	TypeInt64                   // int64; time.Time for the logical type Timestamp
	TypeFloat32                 // float32
	TypeFloat64                 // float64
	TypeBoolean                 // bool
	TypeString                  // string
	TypeBytes                   // []byte; Decimal for the logical type Decimal
	TypeArray                   // []any
	TypeMap                     // Map
	TypeStruct                  // *Struct
)

// String returns the name that Kafka Connect uses for the type, such as "INT32".
func (t Type) String() string {
	names := [...]string{
		"INT8", "INT16", "INT32", "INT64", "FLOAT32", "FLOAT64", "BOOLEAN", "STRING", "BYTES", "ARRAY", "MAP", "STRUCT",
	}
	if t < TypeInt8 || t > TypeStruct {
		return "Type(" + strconv.Itoa(int(t)) + ")"
	}
	return names[t-TypeInt8]
}

// The schema names of Kafka Connect's logical types. Other named types, such as Debezium's, have
// values of their physical type.
const (
	DecimalName   = "org.apache.kafka.connect.data.Decimal"
	DateName      = "org.apache.kafka.connect.data.Date"      // midnight UTC
	TimeName      = "org.apache.kafka.connect.data.Time"      // on 1970-01-01 UTC, in milliseconds
	TimestampName = "org.apache.kafka.connect.data.Timestamp" // in milliseconds
)

// Schema describes a value. It must not change once it is in use. Converters and transforms
// cache their work by the schema's address, so a source creates one Schema per table version,
// not one per record.
type Schema struct {
	Type       Type
	Optional   bool
	Name       string
	Version    int // 0 if there is none
	Doc        string
	Parameters []Parameter // in the order in which converters write them
	Default    any         // nil if there is none

	Fields []Field // of a struct
	Key    *Schema // of a map
	Value  *Schema // of a map's values or an array's elements
}

// Parameter is a named attribute of a schema, such as the scale of a decimal.
type Parameter struct{ Name, Value string }

// Field is a field of a struct.
type Field struct {
	Name   string
	Schema *Schema
}

// DecimalSchema returns a new schema of the logical type Decimal.
func DecimalSchema(scale int) *Schema {
	return &Schema{
		Type:       TypeBytes,
		Name:       DecimalName,
		Version:    1,
		Parameters: []Parameter{{"scale", strconv.Itoa(scale)}},
	}
}

// DateSchema returns a new schema of the logical type Date.
func DateSchema() *Schema { return &Schema{Type: TypeInt32, Name: DateName, Version: 1} }

// TimeSchema returns a new schema of the logical type Time.
func TimeSchema() *Schema { return &Schema{Type: TypeInt32, Name: TimeName, Version: 1} }

// TimestampSchema returns a new schema of the logical type Timestamp.
func TimestampSchema() *Schema { return &Schema{Type: TypeInt64, Name: TimestampName, Version: 1} }

// Clone returns a copy that may be changed. Nested schemas are shared.
func (s *Schema) Clone() *Schema {
	c := *s
	c.Parameters = slices.Clone(s.Parameters)
	c.Fields = slices.Clone(s.Fields)
	return &c
}

// AsOptional returns s if it is optional, and otherwise an optional copy.
func (s *Schema) AsOptional() *Schema {
	if s.Optional {
		return s
	}
	c := s.Clone()
	c.Optional = true
	return c
}

// Index returns the position of the field with this name, or -1.
func (s *Schema) Index(name string) int {
	return slices.IndexFunc(s.Fields, func(f Field) bool { return f.Name == name })
}

// Parameter returns the value of a parameter, or "".
func (s *Schema) Parameter(name string) string {
	for _, p := range s.Parameters {
		if p.Name == name {
			return p.Value
		}
	}
	return ""
}

// Equal reports whether two schemas are the same in every attribute. Either may be nil.
func (s *Schema) Equal(o *Schema) bool {
	if s == o || s == nil || o == nil {
		return s == o
	}
	return s.Type == o.Type && s.Optional == o.Optional && s.Name == o.Name && s.Version == o.Version &&
		s.Doc == o.Doc &&
		slices.Equal(s.Parameters, o.Parameters) && reflect.DeepEqual(s.Default, o.Default) &&
		s.Key.Equal(o.Key) && s.Value.Equal(o.Value) &&
		slices.EqualFunc(s.Fields, o.Fields, func(a, b Field) bool {
			return a.Name == b.Name && a.Schema.Equal(b.Schema)
		})
}
