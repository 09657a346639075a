package debezium

import (
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/reshape"
)

// tableRouter returns one of two classes that differ only in these names.
func tableRouter(class, keyField, cacheProperty string) plugin {
	return plugin{
		Class: "io.debezium.transforms." + class,
		Doc: "Sends the change events of several tables, such as the shards of one logical table, to one topic. " +
			"It renames their schemas after that topic, and adds a field to the key that tells the tables apart.",
		Config: connect.ConfigDef{
			{
				Name:     "topic.regex",
				Required: true,
				Check:    reshape.CheckPattern,
				Doc:      "A regular expression for the whole name of the topics to route.",
			},
			{Name: "topic.replacement", Required: true, Doc: "The new topic, in which `$1` stands for a group."},
			{
				Name:    "key.enforce.uniqueness",
				Type:    connect.PropertyBoolean,
				Default: "true",
				Doc:     "Whether to add a field with the original topic to the key.",
			},
			{Name: "key.field.name", Default: keyField, Doc: "The name of that field."},
			{
				Name:  "key.field.regex",
				Check: reshape.CheckPattern,
				Doc:   "A regular expression that derives the field's value from the original topic.",
			},
			{Name: "key.field.replacement", Doc: "The field's value if `key.field.regex` matches."},
			{
				Name:    "schema.name.adjustment.mode",
				Default: "none",
				Values:  []string{"none", "avro"},
				Doc:     "With `avro`, characters that Avro does not allow in a schema's name become underscores.",
			},
			{
				Name:    cacheProperty,
				Type:    connect.PropertyInt,
				Default: "16",
				Ignored: true,
				Doc:     "The caches are limited in bytes instead.",
			},
		},
		New: newLogicalRouter,
	}
}

type logicalRouter struct {
	topics, tables *reshape.Router // tables may be nil
	unique, avro   bool
	keyField       string
	keys, events   reshape.Memo[routed, *connect.Schema]
}

type routed struct {
	schema *connect.Schema
	topic  string
}

func newLogicalRouter(env connect.Env) (_ connect.Transform, err error) {
	cfg := env.Config
	t := &logicalRouter{
		unique:   cfg.Bool("key.enforce.uniqueness"),
		keyField: cfg.String("key.field.name"),
		avro:     cfg.String("schema.name.adjustment.mode") == "avro",
	}
	if t.topics, err = reshape.NewRouter(cfg.String("topic.regex"), cfg.String("topic.replacement")); err != nil {
		return nil, err
	}
	if expr := cfg.String("key.field.regex"); expr != "" {
		if cfg.String("key.field.replacement") == "" {
			return nil, errors.New("key.field.regex is set without key.field.replacement")
		}
		t.tables, err = reshape.NewRouter(expr, cfg.String("key.field.replacement"))
	}
	return t, err
}

func (t *logicalRouter) renamed(s *connect.Schema, name string) *connect.Schema {
	s = s.Clone()
	s.Name = name
	s.Default = nil
	if t.avro {
		s.Name = avroName(name, true)
	}
	return s
}

func (t *logicalRouter) Apply(r *connect.Record, _ *connect.Origin) (bool, error) {
	topic, matched := t.topics.Route(r.Topic)
	if !matched || topic == "" {
		return true, nil
	}
	if err := t.routeKey(r, topic); err != nil {
		return false, err
	}
	r.Topic = topic
	event := envelope(r)
	if event == nil {
		return true, nil
	}
	schema, err := t.events.Get(
		routed{event.Schema, topic},
		event.Schema,
		func(s *connect.Schema) (*connect.Schema, error) {
			s = t.renamed(s, topic+".Envelope")
			var row *connect.Schema
			for i, f := range s.Fields {
				if f.Name == "before" || f.Name == "after" {
					if row == nil {
						row = t.renamed(f.Schema, topic+".Value")
					}
					s.Fields[i].Schema = row
				}
			}
			return s, nil
		},
	)
	out := connect.NewStruct(schema)
	for i, f := range schema.Fields {
		out.Values[i] = reshape.Field(event, i, true)
		if row, ok := out.Values[i].(*connect.Struct); ok && f.Schema != event.Schema.Fields[i].Schema {
			out.Values[i] = &connect.Struct{Schema: f.Schema, Values: row.Values}
		}
	}
	r.ValueSchema = schema
	r.Value = out
	return true, err
}

func (t *logicalRouter) routeKey(r *connect.Record, topic string) error {
	if r.Key == nil {
		r.KeySchema = nil
		return nil
	}
	key, ok := r.Key.(*connect.Struct)
	if !ok {
		return fmt.Errorf("the transform requires a struct as the key, but found %s", convert.Describe(r.Key))
	}
	schema, err := t.keys.Get(
		routed{key.Schema, topic},
		key.Schema,
		func(s *connect.Schema) (_ *connect.Schema, err error) {
			plan := reshape.Plan{Schema: t.renamed(s, topic+".Key")}
			if t.unique {
				err = plan.Add(t.keyField, &connect.Schema{Type: connect.TypeString}, reshape.New)
			}
			return plan.Schema, err
		},
	)
	if err != nil {
		return err
	}
	values := key.Values
	table := r.Topic
	if t.unique {
		if t.tables != nil {
			table, _ = t.tables.Route(table)
		}
		values = append(slices.Clip(values), table)
	}
	r.KeySchema = schema
	r.Key = &connect.Struct{Schema: schema, Values: values}
	return nil
}
