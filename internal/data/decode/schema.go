package decode

import (
	"math/big"
	"slices"
	"strconv"
	"sync"

	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/data/value"
)

// Schema describes decoded values, whatever their format. It must not change once it is in use. A recursive
// schema is a cycle.
type Schema struct {
	// Type is the SQL type. Structs, maps, unions and embedded JSON have the type json.
	Type value.Type
	// Kind is the kind of the values: Object for a struct or map, and Null if it varies. A value that the kind
	// cannot hold, such as the date "infinity", is text.
	Kind     value.Kind
	Optional bool
	// HasDefault means that the schema has a default other than null.
	HasDefault bool
	// Name is Connect's name of the schema, or else the full name or logical type in Avro or Protobuf.
	Name       string
	Parameters map[string]string
	Fields     []Field   // of a struct
	Elem       *Schema   // of the elements of an array or the values of a map
	Branches   []*Schema // of a union of JSON Schema, without null
	Closed     bool      // an object of JSON Schema that allows only its Fields

	stored  value.Kind // the kind before the logical type is applied
	convert conversion // nil without a logical type
	scale   int        // of a decimal

	mayReject bool
	indexes   *fieldIndexes
}

// Field is a field of a struct.
type Field struct {
	Name   string
	Schema *Schema
	// Required means that a writer must supply the field: it has no default in Avro, or it is required in Protobuf or
	// JSON Schema.
	Required bool
}

// The parameters of a decimal, as Connect names them.
const (
	ScaleParameter     = "scale"
	PrecisionParameter = "connect.decimal.precision"
)

// NewSchema returns the schema of values that are stored with a type. If the name is that of a logical type for
// such values, the schema has the logical type. The caller adds the fields or elements.
func NewSchema(stored value.Type, name string, parameters map[string]string) *Schema {
	s := &Schema{Type: stored, Kind: stored.Kind, Name: name, Parameters: parameters, stored: stored.Kind}
	s.applyLogicalType(name)
	if s.Type == value.TypeText() && s.convert == nil {
		s.Type = s.textType()
	}
	return s
}

// NewObject returns the schema of a struct or a map.
func NewObject(name string, parameters map[string]string) *Schema {
	s := &Schema{Type: value.TypeJSON(), Kind: value.Object, Name: name, Parameters: parameters, stored: value.Object}
	s.indexes = new(fieldIndexes)
	s.applyLogicalType(name)
	return s
}

// NewArray returns the schema of an array.
func NewArray(elem *Schema) *Schema {
	s := &Schema{Type: value.TypeJSON(), Kind: value.Array, Elem: elem, stored: value.Array}
	if elem.Kind != value.Null && elem.Kind != value.Array && elem.Kind != value.Object {
		s.Type = value.ArrayOf(elem.Type)
	}
	return s
}

// NewAny returns the schema of values of any kind.
func NewAny() *Schema { return &Schema{Type: value.TypeJSON()} }

// AsOptional returns an optional copy. It shares the array of the fields, so those of a recursive struct may be
// filled in afterwards.
func (s *Schema) AsOptional() *Schema {
	optional := *s
	optional.Optional = true
	return &optional
}

// Field returns the schema of a field, or nil. The receiver may be nil.
func (s *Schema) Field(name string) *Schema {
	if s == nil {
		return nil
	}
	if i := s.FieldIndex(name); i >= 0 {
		return s.Fields[i].Schema
	}
	return nil
}

// fieldIndexes has the index of each field of a wide struct. It is filled at its first use, when the schema is complete.
type fieldIndexes struct {
	once   sync.Once
	byName map[string]int
}

// FieldIndex returns the index of the first field with a name, or -1.
func (s *Schema) FieldIndex(name string) int {
	const fewFields = 16
	if len(s.Fields) <= fewFields || s.indexes == nil {
		return slices.IndexFunc(s.Fields, func(f Field) bool { return f.Name == name })
	}
	s.indexes.once.Do(func() {
		s.indexes.byName = make(map[string]int, len(s.Fields))
		for i, f := range slices.Backward(s.Fields) {
			s.indexes.byName[f.Name] = i
		}
	})
	if i, found := s.indexes.byName[name]; found {
		return i
	}
	return -1
}

// IsStruct reports whether the values are objects with the members in Fields, as opposed to maps and logical types.
func (s *Schema) IsStruct() bool { return s.Fields != nil && s.Elem == nil && s.convert == nil }

// Converts reports whether the schema has a logical type that changes its stored values.
func (s *Schema) Converts() bool { return s.convert != nil }

// MayReject reports whether Convert fails for some values of the stored kind. A Selector converts such a value even if
// it is not selected, so that whether a record is valid does not depend on the query. The receiver may be nil.
func (s *Schema) MayReject() bool { return s != nil && s.mayReject }

// SQLType returns the name of the SQL type, such as "numeric(10,2)".
func (s *Schema) SQLType() string { return s.Type.String() }

func (s *Schema) intParameter(name string) (int, bool) {
	n, err := strconv.Atoi(s.Parameters[name])
	return n, err == nil
}

// Convert applies the logical type, if there is one, to a value as it is stored.
func (s *Schema) Convert(v value.Value) (value.Value, error) {
	switch {
	case s.convert == nil, v.IsNull():
		return v, nil
	case v.S == change.DefaultPlaceholder:
		return value.String(change.DefaultPlaceholder), nil
	case v.Kind != s.stored:
		return v, s.mismatch(v)
	}
	return s.convert(s, v)
}

// Append appends a value as it is stored, as the typed JSON of its logical type.
func (s *Schema) Append(dst []byte, stored value.Value) ([]byte, error) {
	v, err := s.Convert(stored)
	if err != nil {
		return nil, err
	}
	return value.AppendTyped(dst, v), nil
}

// FinishObject applies the logical type, if there is one, to the typed JSON of a struct at dst[start:].
func (s *Schema) FinishObject(dst []byte, start int) ([]byte, error) {
	if s.convert == nil {
		return dst, nil
	}
	return s.Append(dst[:start], value.Value{Kind: value.Object, S: string(dst[start:])})
}

// StoredTime converts a timestamp, date or time of the schema's kind to the number that the logical type stores, such
// as days or milliseconds. If the schema stores no number, it returns v.
func (s *Schema) StoredTime(v value.Value) value.Value {
	if s.stored != value.Bigint {
		return v
	}
	micros := func(v value.Value) *big.Int {
		if v.Kind == value.TimeOfDay {
			return big.NewInt(v.N)
		}
		return big.NewInt(v.Micros())
	}
	// Reading a known number shows the unit. A thousand of the smallest unit, the nanosecond, is still above zero.
	const units = 1000
	text, err := s.Append(nil, value.Int(units))
	span, _ := value.ParseTyped(string(text))
	if err != nil || span.Kind != v.Kind {
		return v
	}
	n := micros(v)
	n.Mul(n, big.NewInt(units)).Div(n, micros(span))
	if !n.IsInt64() {
		return v
	}
	return value.Int(n.Int64())
}
