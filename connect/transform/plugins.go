// Package transform has Kafka Connect's transforms and predicates, and some of Confluent's transforms.
//
// Plugins returns all of them for a worker, under the class names of their Java originals. A
// transform replaces the values and schemas of a record and never modifies them. An instance belongs
// to one task and is not safe for concurrent use, because it may cache the schemas that it derives.
//
// To run the main tests of this package:
//
//	go test ./connect/transform ./connect/internal/oracle
package transform

import (
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/internal/text/java"
)

const classPrefix = "org.apache.kafka.connect.transforms."

type plugin = connect.Plugin[connect.Transform]

// Plugins returns the transforms and predicates.
func Plugins() connect.Plugins {
	return connect.Plugins{
		Transforms: slices.Concat(cast(), extractField(), flatten(), headerFrom(), hoistField(), insertField(),
			maskField(), replaceField(), setSchemaMetadata(), timestampConverter(), confluentTransforms(),
			[]plugin{dropHeaders(), filter(), insertHeader(), regexRouter(), timestampRouter(), valueToKey()}),
		Predicates: []connect.Plugin[connect.Predicate]{hasHeaderKey(), recordIsTombstone(), topicNameMatches()},
	}
}

// datum is a key or a value with its schema.
type datum struct {
	schema *connect.Schema
	value  any
}

// edit returns the new key or value of a record.
type edit func(d datum, r *connect.Record, from *connect.Origin) (datum, error)

// change is a transform that keeps every record.
type change func(r *connect.Record, from *connect.Origin) error

func (c change) Apply(r *connect.Record, from *connect.Origin) (bool, error) {
	err := c(r, from)
	return err == nil, err
}

// keyAndValue returns the classes name$Key and name$Value.
func keyAndValue(
	name, doc string, def connect.ConfigDef, newEdit func(connect.Config) (edit, error),
) (plugins []plugin) {
	for _, side := range []string{"Key", "Value"} {
		plugins = append(plugins, plugin{
			Class:  classPrefix + name + "$" + side,
			Doc:    doc,
			Config: def,
			New: func(env connect.Env) (connect.Transform, error) {
				apply, err := newEdit(env.Config)
				if err != nil {
					return nil, err
				}
				return change(func(r *connect.Record, from *connect.Origin) error {
					schema := &r.ValueSchema
					value := &r.Value
					if side == "Key" {
						schema = &r.KeySchema
						value = &r.Key
					}
					d, err := apply(datum{*schema, *value}, r, from)
					if err == nil {
						*schema = d.schema
						*value = d.value
					}
					return err
				}), nil
			},
		})
	}
	return plugins
}

const replaceNull = "replace.null.with.default"

func replaceNullProperty() connect.Property {
	return connect.Property{
		Name:    replaceNull,
		Type:    connect.PropertyBoolean,
		Default: "true",
		Doc:     "Whether a null field that has a default is replaced by that default.",
	}
}

func notEmpty(list string) error {
	for _, c := range list {
		if c != ',' && c != ' ' {
			return nil
		}
	}
	return errors.New("must have at least one element")
}

func errShape(want string, value any) error {
	hint := "check that the converter parses the message into fields"
	if value == nil {
		hint = "skip tombstones with the predicate RecordIsTombstone and negate=true"
	}
	return fmt.Errorf("the transform requires %s, but found %s; %s", want, convert.Describe(value), hint)
}

func asStruct(value any) (*connect.Struct, error) {
	v, ok := value.(*connect.Struct)
	if !ok || v == nil {
		return nil, errShape("a struct", value)
	}
	return v, nil
}

func asMap(value any) (connect.Map, error) {
	m, ok := value.(connect.Map)
	if !ok {
		return nil, errShape("a map in data without a schema", value)
	}
	return m, nil
}

func errUnknownField(name string, s *connect.Schema) error {
	names := make([]string, len(s.Fields))
	for i, f := range s.Fields {
		names[i] = f.Name
	}
	return fmt.Errorf("unknown field %q; the fields are %.300s", name, fmt.Sprint(names))
}

// editMap changes a copy of a map, and returns it in the order that Java's copy has.
func editMap(value any, put func(old connect.Map, b *convert.MapBuilder) error) (datum, error) {
	m, err := asMap(value)
	if err != nil {
		return datum{}, err
	}
	var b convert.MapBuilder
	for _, e := range m {
		b.Put(e.Key, e.Value)
	}
	if err := put(m, &b); err != nil {
		return datum{}, err
	}
	return datum{nil, b.HashMap(java.CopyCapacity(len(m)))}, nil
}

// lookup returns the value of a key, or nil.
func lookup(m connect.Map, key string) any {
	value, _ := m.Get(key)
	return value
}

// inHashOrder returns the distinct names in the order of a Java hash table. It decides the order in
// which missing fields are added to a map.
func inHashOrder(names []string, capacity int) (distinct []string) {
	for _, name := range names {
		if !slices.Contains(distinct, name) {
			distinct = append(distinct, name)
		}
	}
	java.HashOrder(distinct, capacity, java.HashCode)
	return distinct
}

func inField(name string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("field %q: %w", name, err)
}
