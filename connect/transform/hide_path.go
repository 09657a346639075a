package transform

import (
	"errors"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/reshape"
)

// A pathEditor masks or removes the field at a path such as "orders.card.number". A path leads through structs and
// maps, and through each element of an array. The editor copies the values on the path, and shares all others.
type pathEditor struct {
	mask    func(any) (any, error) // nil to remove the field
	schemas reshape.Memo[schemaPath, *connect.Schema]
}

type schemaPath struct {
	schema *connect.Schema
	path   string
}

// edit returns the value with the field hidden, and whether the value has the field.
func (e *pathEditor) edit(value any, path string) (_ any, found bool, _ error) {
	switch v := value.(type) {
	case *connect.Struct:
		if v != nil {
			return e.editStruct(v, path)
		}
	case connect.Map:
		return e.editMap(v, path)
	case []any:
		items := make([]any, len(v))
		for i, item := range v {
			edited, inItem, err := e.edit(item, path)
			if err != nil {
				return nil, false, err
			}
			items[i] = edited
			found = found || inItem
		}
		return items, found, nil
	}
	return value, false, nil
}

func (e *pathEditor) editStruct(v *connect.Struct, path string) (_ any, found bool, err error) {
	name, rest, isParent := strings.Cut(path, ".")
	i := v.Schema.Index(name)
	if i < 0 {
		return v, false, nil
	}
	// The schema loses a removed field even if its parent is null, so that all records of a table have one schema.
	out := &connect.Struct{Schema: e.without(v.Schema, path), Values: slices.Clone(v.Values)}
	switch {
	case isParent:
		out.Values[i], found, err = e.edit(v.Values[i], rest)
		return out, found, err
	case e.mask == nil:
		out.Values = slices.Delete(out.Values, i, i+1)
	default:
		out.Values[i], err = e.mask(v.Values[i])
	}
	return out, true, err
}

func (e *pathEditor) editMap(m connect.Map, path string) (_ any, found bool, err error) {
	name, rest, isParent := strings.Cut(path, ".")
	i := slices.IndexFunc(m, func(entry connect.Entry) bool { return entry.Key == name })
	if i < 0 {
		return m, false, nil
	}
	out := slices.Clone(m)
	_, isStruct := m[i].Value.(*connect.Struct)
	switch {
	case isParent && isStruct && e.mask == nil:
		return nil, false, errors.New("all values of a map have one schema, so one cannot lose a field; use MaskField")
	case isParent:
		out[i].Value, found, err = e.edit(m[i].Value, rest)
		return out, found, err
	case e.mask == nil:
		out = slices.Delete(out, i, i+1)
	default:
		out[i].Value, err = e.mask(m[i].Value)
	}
	return out, true, err
}

// without returns the schema of an edited value. Equal arguments give the same pointer, so the old and the new row of a
// change event still share their schema.
func (e *pathEditor) without(s *connect.Schema, path string) *connect.Schema {
	if e.mask != nil {
		return s
	}
	derived, _ := e.schemas.Get(schemaPath{s, path}, s, func(s *connect.Schema) (*connect.Schema, error) {
		return e.derive(s, path), nil
	})
	return derived
}

func (e *pathEditor) derive(s *connect.Schema, path string) *connect.Schema {
	out := *s
	out.Default = nil // it has the removed field
	if s.Type == connect.TypeArray {
		if out.Value = e.without(s.Value, path); out.Value == s.Value {
			return s
		}
		return &out
	}
	name, rest, isParent := strings.Cut(path, ".")
	i := s.Index(name)
	if i < 0 {
		return s
	}
	out.Fields = slices.Clone(s.Fields)
	if !isParent {
		out.Fields = slices.Delete(out.Fields, i, i+1)
	} else if out.Fields[i].Schema = e.without(s.Fields[i].Schema, rest); out.Fields[i].Schema == s.Fields[i].Schema {
		return s
	}
	return &out
}
