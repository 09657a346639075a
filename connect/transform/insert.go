package transform

import (
	"errors"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/reshape"
)

func insertField() []plugin {
	const suffix = " The field is optional, unless the name ends with `!`."
	return keyAndValue(
		"InsertField",
		"Adds fields with the record's metadata or a fixed string. Null passes unchanged.",
		connect.ConfigDef{
			{Name: "topic.field", Doc: "The name of a field for the topic." + suffix},
			{Name: "partition.field", Doc: "The name of a field for the partition." + suffix},
			{Name: "offset.field", Doc: "The name of a field for the offset, in a sink only." + suffix},
			{Name: "timestamp.field", Doc: "The name of a field for the record's timestamp." + suffix},
			{Name: "static.field", Doc: "The name of a field for `static.value`." + suffix},
			{Name: "static.value", Doc: "The value of `static.field`."},
			replaceNullProperty(),
		},
		newInserter,
	)
}

type insertion struct {
	property string
	schema   *connect.Schema
	name     string
}

type inserter struct {
	fields   []insertion
	static   any
	defaults bool
	plans    reshape.Plans
}

func newInserter(cfg connect.Config) (edit, error) {
	t := &inserter{static: cfg.String("static.value"), defaults: cfg.Bool(replaceNull)}
	for _, f := range []insertion{
		{property: "topic.field", schema: &connect.Schema{Type: connect.TypeString}},
		{property: "partition.field", schema: &connect.Schema{Type: connect.TypeInt32}},
		{property: "offset.field", schema: &connect.Schema{Type: connect.TypeInt64}},
		{property: "timestamp.field", schema: connect.TimestampSchema()},
		{property: "static.field", schema: &connect.Schema{Type: connect.TypeString}},
	} {
		name, required := strings.CutSuffix(cfg.String(f.property), "!")
		if !required {
			name = strings.TrimSuffix(name, "?")
		}
		f.name = name
		f.schema.Optional = !required
		if name != "" {
			t.fields = append(t.fields, f)
		}
	}
	switch {
	case len(t.fields) == 0:
		return nil, errors.New(
			"no field to insert; set topic.field, partition.field, offset.field, timestamp.field or static.field")
	case cfg.String("static.field") != "" && !cfg.IsSet("static.value"):
		return nil, errors.New("static.field is set without static.value")
	}
	return t.apply, nil
}

// value returns the value of a new field, or nil if the record has none.
func (t *inserter) value(f insertion, r *connect.Record, from *connect.Origin, schemaless bool) (any, error) {
	switch f.property {
	case "topic.field":
		return r.Topic, nil
	case "static.field":
		return t.static, nil
	case "offset.field":
		if from == nil {
			return nil, errors.New("offset.field works only in a sink connector: a source's record has no offset yet")
		}
		return from.Offset, nil
	case "partition.field":
		if r.HasPartition {
			return r.Partition, nil
		}
	default:
		millis := r.Timestamp.UnixMilli()
		if !r.Timestamp.IsZero() {
			if schemaless {
				return millis, nil
			}
			return time.UnixMilli(millis).UTC(), nil
		}
	}
	return nil, nil
}

func (t *inserter) apply(d datum, r *connect.Record, from *connect.Origin) (datum, error) {
	if d.value == nil {
		return d, nil
	}
	if d.schema == nil {
		return editMap(d.value, func(_ connect.Map, b *convert.MapBuilder) error {
			for _, f := range t.fields {
				value, err := t.value(f, r, from, true)
				if err != nil {
					return err
				}
				if value != nil {
					b.Put(f.name, value)
				}
			}
			return nil
		})
	}
	v, err := asStruct(d.value)
	if err != nil {
		return d, err
	}
	plan, err := t.plans.Get(v.Schema, t.plan)
	if err != nil {
		return d, err
	}
	out := plan.Apply(v, t.defaults)
	for i := 0; i < len(t.fields) && err == nil; i++ {
		out.Values[len(v.Values)+i], err = t.value(t.fields[i], r, from, false)
	}
	return datum{plan.Schema, out}, err
}

func (t *inserter) plan(s *connect.Schema) (*reshape.Plan, error) {
	plan := reshape.Select(s, nil)
	for _, f := range t.fields {
		if err := plan.Add(f.name, f.schema, reshape.New); err != nil {
			return nil, err
		}
	}
	return plan, nil
}
