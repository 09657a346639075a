package exactvalue

import (
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/change"
)

// This file finds and replaces the fields that paths name. It copies each struct or map that it changes, because
// records share them.

// side returns the key or the value of a record, as the first element of a path selects it.
func side(r *connect.Record, path []string) (*connect.Schema, *any) {
	if path[0] == change.InKey {
		return r.KeySchema, &r.Key
	}
	return r.ValueSchema, &r.Value
}

// fieldOf returns the field that an element of the header describes.
func fieldOf(r *connect.Record, e change.Exact) (_ Field, found bool) {
	schema, root := side(r, e.Path)
	value := *root
	for _, name := range e.Path[1:] {
		i := indexOf(value, name)
		if i < 0 {
			return Field{}, false
		}
		switch v := value.(type) {
		case *connect.Struct:
			schema = v.Schema.Fields[i].Schema
			value = v.Values[i]
		case connect.Map:
			if schema != nil {
				schema = schema.Value
			}
			value = v[i].Value
		}
	}
	return Field{Value{StandIn: value, Text: e.Text, Equivalent: e.Equivalent}, e.Path, schema}, true
}

// indexOf returns the position of a name in a struct or a map, or -1.
func indexOf(object any, name string) int {
	switch v := object.(type) {
	case *connect.Struct:
		if v != nil {
			return v.Schema.Index(name)
		}
	case connect.Map:
		return slices.IndexFunc(v, func(e connect.Entry) bool { return e.Key == any(name) })
	}
	return -1
}

// put replaces the field at a path, if the record has it.
func put(r *connect.Record, path []string, value any) {
	_, root := side(r, path)
	*root = with(*root, path[1:], value)
}

func with(object any, path []string, value any) any {
	if len(path) == 0 {
		return value
	}
	i := indexOf(object, path[0])
	if i < 0 {
		return object
	}
	if v, isStruct := object.(*connect.Struct); isStruct {
		values := slices.Clone(v.Values)
		values[i] = with(values[i], path[1:], value)
		return &connect.Struct{Schema: v.Schema, Values: values}
	}
	entries, _ := object.(connect.Map)
	entries = slices.Clone(entries)
	entries[i].Value = with(entries[i].Value, path[1:], value)
	return entries
}

// detach returns a value with stand-ins in place of its Values, and whether it had any. It calls found for each Value,
// with a path that found must not retain.
func detach(value any, path []string, found func([]string, Value)) (_ any, changed bool) {
	visit := func(name string, member any) {
		switch member.(type) {
		case Value, *connect.Struct, connect.Map:
			if plain, had := detach(member, append(path, name), found); had {
				value = with(value, []string{name}, plain)
				changed = true
			}
		}
	}
	switch v := value.(type) {
	case Value:
		found(path, v)
		return v.StandIn, true
	case *connect.Struct:
		for i := 0; v != nil && i < len(v.Values); i++ {
			visit(v.Schema.Fields[i].Name, v.Values[i])
		}
	case connect.Map:
		for _, e := range v {
			if name, isText := e.Key.(string); isText {
				visit(name, e.Value)
			}
		}
	}
	return value, changed
}
