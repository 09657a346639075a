// Package reshape derives structs from other structs, for transforms. The new schema is planned
// once for each input schema, so that a record costs only a copy of its values.
//
// To run the main tests of this package:
//
//	go test ./connect/internal/oracle ./connect/transform ./connect/debezium
package reshape

import (
	"fmt"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cache"
)

// Plan is a struct schema and the origin of each of its fields.
type Plan struct {
	Schema *connect.Schema
	From   []int // a position in the input struct, or New
}

// New is the origin of a field that the input does not have.
const New = -1

// Basics returns a required schema with the type, name, version, documentation and parameters of
// s, and without its fields and default. Kafka's transforms keep only these.
func Basics(s *connect.Schema) *connect.Schema {
	return &connect.Schema{
		Type:       s.Type,
		Name:       s.Name,
		Version:    s.Version,
		Doc:        s.Doc,
		Parameters: s.Parameters,
		Key:        s.Key,
		Value:      s.Value,
	}
}

// Select returns a plan with the basics of s and the fields for which keep is true, or all of them
// if keep is nil.
func Select(s *connect.Schema, keep func(connect.Field) bool) *Plan {
	p := &Plan{Schema: Basics(s)}
	for i, f := range s.Fields {
		if keep == nil || keep(f) {
			p.Schema.Fields = append(p.Schema.Fields, f)
			p.From = append(p.From, i)
		}
	}
	return p
}

// Add appends a field.
func (p *Plan) Add(name string, schema *connect.Schema, from int) error {
	if p.Schema.Index(name) >= 0 {
		return fmt.Errorf("duplicate field %q: the struct already has a field of that name", name)
	}
	p.Schema.Fields = append(p.Schema.Fields, connect.Field{Name: name, Schema: schema})
	p.From = append(p.From, from)
	return nil
}

// Apply returns a new struct with the values of v. New fields are null.
func (p *Plan) Apply(v *connect.Struct, defaults bool) *connect.Struct {
	out := connect.NewStruct(p.Schema)
	for i, from := range p.From {
		if from != New {
			out.Values[i] = Field(v, from, defaults)
		}
	}
	return out
}

// Field returns the value of field i. A null is replaced by the field's default if the field is
// required, and with defaults also if it is optional.
func Field(v *connect.Struct, i int, defaults bool) any {
	if v.Values[i] == nil && (defaults || !v.Schema.Fields[i].Schema.Optional) {
		return v.Schema.Fields[i].Schema.Default
	}
	return v.Values[i]
}

// AddHeader appends a header without changing the array that other records may share.
func AddHeader(r *connect.Record, h ...connect.Header) {
	r.Headers = append(slices.Clip(r.Headers), h...)
}

// Memo remembers what has been derived from schemas. The zero value is ready for use.
type Memo[K comparable, V any] struct{ cache cache.Cache[K, V] }

// Get returns the value for a key, which build derives from s the first time.
func (m *Memo[K, V]) Get(key K, s *connect.Schema, build func(*connect.Schema) (V, error)) (V, error) {
	v, ok := m.cache.Entries[key]
	if ok {
		return v, nil
	}
	v, err := build(s)
	if err == nil {
		m.cache.Put(key, v, 2*size(s, map[*connect.Schema]bool{}))
	}
	return v, err
}

// size estimates the memory of a schema.
func size(s *connect.Schema, seen map[*connect.Schema]bool) int {
	if s == nil || seen[s] {
		return 0
	}
	seen[s] = true
	n := 160 + len(s.Name) + len(s.Doc) + size(s.Key, seen) + size(s.Value, seen)
	for _, p := range s.Parameters {
		n += 32 + len(p.Name) + len(p.Value)
	}
	for _, f := range s.Fields {
		n += 24 + len(f.Name) + size(f.Schema, seen)
	}
	return n
}

// Plans remembers a plan for each input schema.
type Plans struct {
	memo Memo[*connect.Schema, *Plan]
}

// Get returns the plan for s, which build makes the first time.
func (p *Plans) Get(s *connect.Schema, build func(*connect.Schema) (*Plan, error)) (*Plan, error) {
	return p.memo.Get(s, s, build)
}
