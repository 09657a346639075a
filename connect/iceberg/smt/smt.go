// Package smt has the single message transforms that come with Apache's Iceberg sink, under their class names, so that
// existing configs keep working. Unlike Apache's transforms, they keep a record's headers, and keep a null in an
// optional field that has a default. An instance belongs to one task and is not safe for concurrent use.
//
// To run the main tests of this package:
//
//	go test ./connect/iceberg/smt
package smt

import (
	"fmt"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/reshape"
)

type plugin = connect.Plugin[connect.Transform]

// Plugins returns the transforms.
func Plugins() connect.Plugins {
	transforms := []plugin{copyValuePlugin(), debeziumPlugin(), dmsPlugin(), jsonToMapPlugin(), metadataPlugin()}
	for i := range transforms {
		t := &transforms[i]
		// Tabular published the same transforms before they moved to Apache Iceberg.
		t.Aliases = []string{"io.tabular.iceberg.connect.transforms." + t.Class}
		t.Class = "org.apache.iceberg.connect.transforms." + t.Class
	}
	return connect.Plugins{Transforms: transforms}
}

func required(t connect.Type) *connect.Schema { return &connect.Schema{Type: t} }

func optional(t connect.Type) *connect.Schema { return &connect.Schema{Type: t, Optional: true} }

// get returns a field of a struct or an object, or nil.
func get(value any, name string) any {
	switch v := value.(type) {
	case *connect.Struct:
		return v.Get(name)
	case connect.Map:
		field, _ := v.Get(name)
		return field
	}
	return nil
}

func notAnObject(value any) error {
	return fmt.Errorf("the value must be a struct or an object, but has type %s", convert.Describe(value))
}

// with returns a copy of an object in which a member is set.
func with(object connect.Map, name string, value any) connect.Map {
	others := slices.DeleteFunc(slices.Clone(object), func(e connect.Entry) bool { return e.Key == name })
	return append(others, connect.Entry{Key: name, Value: value})
}

// An extender appends fields to values. The zero value is ready for use.
type extender struct {
	plans reshape.Plans
}

// extend sets the record's value to a copy of base with additional fields. The extended schema is cached by the schema
// of base, so the caller must pass the same fields whenever base has the same schema.
func (e *extender) extend(r *connect.Record, base any, fields []connect.Field, values ...any) error {
	switch v := base.(type) {
	case connect.Map:
		for i, f := range fields {
			v = with(v, f.Name, values[i])
		}
		r.ValueSchema = nil
		r.Value = v
		return nil
	case *connect.Struct:
		// The plan keeps all fields of base, and leaves space after them for the new values.
		plan, err := e.plans.Get(v.Schema, func(s *connect.Schema) (*reshape.Plan, error) {
			plan := reshape.Select(s, nil)
			for _, f := range fields {
				if err := plan.Add(f.Name, f.Schema, reshape.New); err != nil {
					return nil, err
				}
			}
			return plan, nil
		})
		if err != nil {
			return err
		}
		extended := plan.Apply(v, false)
		copy(extended.Values[len(v.Values):], values)
		r.ValueSchema = extended.Schema
		r.Value = extended
		return nil
	}
	return notAnObject(base)
}

// nested returns the value for a new nested field of base: a struct if base is a struct, or else a schemaless object.
func nested(base any, schema *connect.Schema, values []any) any {
	if _, isStruct := base.(*connect.Struct); isStruct {
		return &connect.Struct{Schema: schema, Values: values}
	}
	object := make(connect.Map, len(values))
	for i, value := range values {
		object[i] = connect.Entry{Key: schema.Fields[i].Name, Value: value}
	}
	return object
}
