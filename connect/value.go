package connect

import "errors"

// Struct is a value of TypeStruct.
type Struct struct {
	Schema *Schema
	Values []any // one for each of Schema.Fields; nil is null, even if the field has a default
}

// NewStruct returns a struct whose fields are all null.
func NewStruct(s *Schema) *Struct { return &Struct{Schema: s, Values: make([]any, len(s.Fields))} }

// Get returns the value of a field, without applying its default. It returns nil if the struct
// is nil or has no such field.
func (s *Struct) Get(name string) any {
	if s == nil {
		return nil
	}
	if i := s.Schema.Index(name); i >= 0 {
		return s.Values[i]
	}
	return nil
}

// Set sets a field and returns s. It panics if the schema has no such field.
func (s *Struct) Set(name string, value any) *Struct {
	i := s.Schema.Index(name)
	if i < 0 {
		panic("connect: struct " + s.Schema.Name + " has no field " + name)
	}
	s.Values[i] = value
	return s
}

// check returns an error for a struct that was built without NewStruct and does not match its own schema.
func (s *Struct) check() error {
	if s.Schema == nil || len(s.Values) != len(s.Schema.Fields) {
		return errors.New("the Struct does not have one value for each field of its schema; create it with NewStruct")
	}
	return nil
}

// Map is a value of TypeMap, and an object without a schema. It keeps its order, because the
// bytes of a converted key decide the record's partition.
type Map []Entry

// Entry is a key and its value in a Map.
type Entry struct{ Key, Value any }

// Get returns the value of a string key.
func (m Map) Get(key string) (value any, ok bool) {
	for _, e := range m {
		if k, isString := e.Key.(string); isString && k == key {
			return e.Value, true
		}
	}
	return nil, false
}
