package transform

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/reshape"
)

// project returns the struct that the plan for the schema of v makes of it.
func project(
	plans *reshape.Plans, v *connect.Struct, defaults bool, build func(*connect.Schema) (*reshape.Plan, error),
) (datum, error) {
	plan, err := plans.Get(v.Schema, build)
	if err != nil {
		return datum{}, err
	}
	return datum{plan.Schema, plan.Apply(v, defaults)}, nil
}

func hoistField() []plugin {
	def := connect.ConfigDef{{Name: "field", Required: true, Doc: "The name of the field."}}
	return keyAndValue("HoistField", "Wraps the data in a struct with one field, or in a map if it has no schema.", def,
		func(cfg connect.Config) (edit, error) {
			name := cfg.String("field")
			var plans reshape.Plans
			return func(d datum, _ *connect.Record, _ *connect.Origin) (datum, error) {
				if d.schema == nil {
					return datum{nil, connect.Map{{Key: name, Value: d.value}}}, nil
				}
				plan, err := plans.Get(d.schema, func(s *connect.Schema) (*reshape.Plan, error) {
					plan := &reshape.Plan{Schema: &connect.Schema{Type: connect.TypeStruct}}
					return plan, plan.Add(name, s, reshape.New)
				})
				return datum{plan.Schema, &connect.Struct{Schema: plan.Schema, Values: []any{d.value}}}, err
			}, nil
		})
}

func replaceField() []plugin {
	const doc = "Removes and renames fields. Null passes unchanged."
	return withEarlierSearch(keyAndValue("ReplaceField", doc, connect.ConfigDef{
		{
			Name:    "exclude",
			Aliases: []string{"blacklist"},
			Type:    connect.PropertyList,
			Doc:     "The fields to remove, even if `include` names them.",
		},
		{
			Name:    "include",
			Aliases: []string{"whitelist"},
			Type:    connect.PropertyList,
			Doc:     "If set, the only fields to keep.",
		},
		{Name: "renames", Type: connect.PropertyList, Doc: "Pairs of the form `old:new`."},
		replaceNullProperty(),
		searchFieldsProperty(),
	}, func(cfg connect.Config) (edit, error) {
		t := &replacer{
			exclude:  cfg.List("exclude"),
			include:  cfg.List("include"),
			renames:  map[string]string{},
			hider:    newHider(cfg, cfg.List("exclude"), nil),
			defaults: cfg.Bool(replaceNull),
		}
		for _, pair := range cfg.List("renames") {
			parts := strings.Split(pair, ":")
			if len(parts) != 2 || parts[1] == "" {
				return nil, fmt.Errorf("invalid element %q in renames: it must have the form old:new", pair)
			}
			t.renames[parts[0]] = parts[1]
		}
		return t.apply, nil
	}))
}

type replacer struct {
	exclude, include []string
	renames          map[string]string
	defaults         bool
	plans            reshape.Plans
	hider            *hider
}

func (t *replacer) rename(name string) (_ string, keep bool) {
	keep = !slices.Contains(t.exclude, name) && (len(t.include) == 0 || slices.Contains(t.include, name))
	if renamed, ok := t.renames[name]; ok {
		return renamed, keep
	}
	return name, keep
}

func (t *replacer) apply(d datum, _ *connect.Record, _ *connect.Origin) (datum, error) {
	if d.value == nil {
		return d, nil
	}
	d, err := t.hider.hideNested(d)
	if err != nil {
		return d, err
	}
	if d.schema == nil {
		m, err := asMap(d.value)
		var b convert.MapBuilder
		for _, e := range m {
			if name, keep := t.rename(convert.ToString(e.Key)); keep {
				b.Put(name, e.Value)
			}
		}
		return datum{nil, b.HashMap(len(m))}, err
	}
	v, err := asStruct(d.value)
	if err != nil {
		return d, err
	}
	return project(&t.plans, v, t.defaults, func(s *connect.Schema) (*reshape.Plan, error) {
		plan := &reshape.Plan{Schema: reshape.Basics(s)}
		for i, f := range s.Fields {
			if name, keep := t.rename(f.Name); keep {
				if err := plan.Add(name, f.Schema, i); err != nil {
					return nil, err
				}
			}
		}
		return plan, nil
	})
}

func valueToKey() plugin {
	return plugin{
		Class: classPrefix + "ValueToKey",
		Doc:   "Replaces the key with a struct or map of some fields of the value.",
		Config: connect.ConfigDef{
			{
				Name:     "fields",
				Type:     connect.PropertyList,
				Required: true,
				Check:    notEmpty,
				Doc:      "The names of the fields.",
			},
			replaceNullProperty(),
		},
		New: func(env connect.Env) (connect.Transform, error) {
			t := &keyMaker{fields: env.Config.List("fields"), defaults: env.Config.Bool(replaceNull)}
			return change(func(r *connect.Record, _ *connect.Origin) error {
				key, err := t.key(datum{r.ValueSchema, r.Value})
				if err == nil {
					r.KeySchema = key.schema
					r.Key = key.value
				}
				return err
			}), nil
		},
	}
}

type keyMaker struct {
	fields   []string
	defaults bool
	plans    reshape.Plans
}

func (t *keyMaker) key(d datum) (datum, error) {
	if d.schema == nil {
		m, err := asMap(d.value)
		var b convert.MapBuilder
		for _, name := range t.fields {
			b.Put(name, lookup(m, name))
		}
		return datum{nil, b.HashMap(len(t.fields))}, err
	}
	v, err := asStruct(d.value)
	if err != nil {
		return d, err
	}
	return project(&t.plans, v, t.defaults, func(s *connect.Schema) (*reshape.Plan, error) {
		plan := &reshape.Plan{Schema: &connect.Schema{Type: connect.TypeStruct}}
		for _, name := range t.fields {
			i := s.Index(name)
			if i < 0 {
				return nil, errUnknownField(name, s)
			}
			if err := plan.Add(name, s.Fields[i].Schema, i); err != nil {
				return nil, err
			}
		}
		return plan, nil
	})
}

func setSchemaMetadata() []plugin {
	return keyAndValue(
		"SetSchemaMetadata",
		"Sets the name or the version of the schema. Unlike Kafka's, it also accepts a schema that is not a struct.",
		connect.ConfigDef{
			{Name: "schema.name", Doc: "The new name."},
			{Name: "schema.version", Type: connect.PropertyInt, Doc: "The new version; 0 removes it."},
			replaceNullProperty(),
		},
		func(cfg connect.Config) (edit, error) {
			if !cfg.IsSet("schema.name") && cfg.String("schema.version") == "" {
				return nil, errors.New("set schema.name or schema.version")
			}
			build := func(s *connect.Schema) (*reshape.Plan, error) {
				plan := reshape.Select(s, nil)
				plan.Schema.Optional = s.Optional
				plan.Schema.Default = s.Default
				if cfg.IsSet("schema.name") {
					plan.Schema.Name = cfg.String("schema.name")
				}
				if cfg.String("schema.version") != "" {
					plan.Schema.Version = int(cfg.Int("schema.version"))
				}
				return plan, nil
			}
			var plans reshape.Plans
			defaults := cfg.Bool(replaceNull)
			return func(d datum, _ *connect.Record, _ *connect.Origin) (datum, error) {
				switch v, _ := d.value.(*connect.Struct); {
				case d.schema == nil && d.value == nil:
					return d, nil
				case d.schema == nil:
					return d, errors.New("the transform requires a schema, but the data has none")
				case v != nil:
					return project(&plans, v, defaults, build)
				}
				plan, err := plans.Get(d.schema, build)
				return datum{plan.Schema, d.value}, err
			}, nil
		},
	)
}
