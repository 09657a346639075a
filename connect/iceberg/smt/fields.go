package smt

import (
	"errors"
	"fmt"
	"strings"

	"ottla.dev/ottla/connect"
)

// Two transforms add fields to a record's value, so that they become columns. CopyValue duplicates a field, and
// KafkaMetadataTransform adds the record's place in Kafka, such as _kafka_metadata_offset. Both leave a tombstone as it
// is, so that it still deletes its row.

func copyValuePlugin() plugin {
	return plugin{
		Class: "CopyValue",
		Doc:   "Copies a field of the value to a new field.",
		Config: connect.ConfigDef{
			{Name: "source.field", Required: true, Doc: "The field to copy."},
			{Name: "target.field", Required: true, Doc: "The new field."},
		},
		New: func(env connect.Env) (connect.Transform, error) {
			return &copyValue{source: env.Config.String("source.field"), target: env.Config.String("target.field")}, nil
		},
	}
}

// copyValue is the CopyValue transform. Its extender appends fields to a value, and caches the extended schemas.
type copyValue struct {
	extender
	source, target string
}

func (t *copyValue) Apply(r *connect.Record, _ *connect.Origin) (bool, error) {
	if r.Value == nil {
		return true, nil
	}
	target := connect.Field{Name: t.target}
	// A struct must have the source field, whose schema the copy needs. In a schemaless object, a missing field is
	// copied as null.
	if v, isStruct := r.Value.(*connect.Struct); isStruct {
		i := v.Schema.Index(t.source)
		if i < 0 {
			return false, fmt.Errorf("the value has no field %q", t.source)
		}
		target.Schema = v.Schema.Fields[i].Schema
	}
	return true, t.extend(r, r.Value, []connect.Field{target}, get(r.Value, t.source))
}

func metadataPlugin() plugin {
	return plugin{
		Class: "KafkaMetadataTransform",
		Doc:   "Adds a sink record's topic, partition, offset and timestamp to its value.",
		Config: connect.ConfigDef{
			{
				Name:    "field_name",
				Default: "_kafka_metadata",
				Doc:     "The prefix of the new fields, or the name of their struct.",
			},
			{Name: "nested", Type: connect.PropertyBoolean, Default: "false", Doc: "Put the new fields in a struct."},
			{
				Name:  "external_field",
				Check: checkExternalField,
				Doc:   "`name,text`: a further field with a constant text.",
			},
		},
		New: newMetadata,
	}
}

func checkExternalField(value string) error {
	if strings.Count(value, ",") != 1 {
		return errors.New("must be a name, a comma and a text")
	}
	return nil
}

type metadata struct {
	extender
	fields   []connect.Field // the fields that are added to the value
	nested   bool            // fields has one struct, which contains all the metadata
	external []any           // the constant, if there is one
}

func newMetadata(env connect.Env) (connect.Transform, error) {
	t := &metadata{nested: env.Config.Bool("nested")}
	fields := []connect.Field{
		{Name: "topic", Schema: required(connect.TypeString)},
		{Name: "partition", Schema: required(connect.TypeInt32)},
		{Name: "offset", Schema: required(connect.TypeInt64)},
		{Name: "timestamp", Schema: optional(connect.TypeInt64)},
	}
	if name, text, set := strings.Cut(env.Config.String("external_field"), ","); set {
		fields = append(fields, connect.Field{Name: name, Schema: required(connect.TypeString)})
		t.external = []any{text}
	}
	name := env.Config.String("field_name")
	if t.nested {
		t.fields = []connect.Field{{Name: name, Schema: &connect.Schema{Type: connect.TypeStruct, Fields: fields}}}
		return t, nil
	}
	for i := range fields {
		fields[i].Name = name + "_" + fields[i].Name
	}
	t.fields = fields
	return t, nil
}

func (t *metadata) Apply(r *connect.Record, from *connect.Origin) (bool, error) {
	if from == nil {
		return false, errors.New("a source's record has no offset yet; use this transform in a sink")
	}
	if r.Value == nil {
		return true, nil
	}
	var timestamp any
	if !r.Timestamp.IsZero() {
		timestamp = r.Timestamp.UnixMilli()
	}
	values := append([]any{r.Topic, r.Partition, from.Offset, timestamp}, t.external...)
	if t.nested {
		values = []any{nested(r.Value, t.fields[0].Schema, values)}
	}
	return true, t.extend(r, r.Value, t.fields, values...)
}
