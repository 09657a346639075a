package transform

import (
	"errors"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/connect/internal/reshape"
)

func flatten() []plugin {
	const doc = "Replaces nested structs, or nested maps without a schema, with fields whose names are their paths. " +
		"Arrays are kept. A map with a schema is an error."
	def := connect.ConfigDef{
		{Name: "delimiter", Default: ".", Doc: "The text between the names in a path."},
		replaceNullProperty(),
	}
	return keyAndValue("Flatten", doc, def, func(cfg connect.Config) (edit, error) {
		return (&flattener{delimiter: cfg.String("delimiter"), defaults: cfg.Bool(replaceNull)}).apply, nil
	})
}

type flattener struct {
	delimiter string
	defaults  bool
	plans     reshape.Plans
}

func (t *flattener) join(prefix, name string) string {
	if prefix == "" {
		return name
	}
	return prefix + t.delimiter + name
}

func (t *flattener) apply(d datum, _ *connect.Record, _ *connect.Origin) (datum, error) {
	if d.value == nil {
		return d, nil
	}
	if d.schema == nil {
		m, err := asMap(d.value)
		var b convert.MapBuilder
		t.addEntries(&b, "", m)
		return datum{nil, b.Map()}, err
	}
	v, err := asStruct(d.value)
	if err != nil {
		return d, err
	}
	plan, err := t.plans.Get(d.schema, func(s *connect.Schema) (*reshape.Plan, error) {
		plan := &reshape.Plan{Schema: reshape.Basics(s)}
		return plan, t.addFields(plan, "", s, s.Optional, s.Default)
	})
	if err != nil {
		return d, err
	}
	leaves := t.appendLeaves(make([]any, 0, len(plan.From)), d.schema, v)
	return datum{plan.Schema, &connect.Struct{Schema: plan.Schema, Values: leaves}}, nil
}

func (t *flattener) addEntries(b *convert.MapBuilder, prefix string, m connect.Map) {
	for _, e := range m {
		name := t.join(prefix, convert.ToString(e.Key))
		if nested, ok := exactvalue.StandIn(e.Value).(connect.Map); ok {
			if v, isExact := e.Value.(exactvalue.Value); isExact && len(nested) > 0 {
				nested = slices.Clone(nested)
				nested[0].Value = inFirstLeaf(v, nested[0].Value)
			}
			t.addEntries(b, name, nested)
		} else {
			b.Put(name, e.Value)
		}
	}
}

// addFields adds the leaves of s, which inherit its optionality and its default.
func (t *flattener) addFields(
	plan *reshape.Plan, prefix string, s *connect.Schema, optional bool, inherited any,
) (err error) {
	parent, _ := inherited.(*connect.Struct)
	for i, f := range s.Fields {
		name := t.join(prefix, f.Name)
		leaf := reshape.Basics(f.Schema)
		leaf.Optional = optional || f.Schema.Optional
		leaf.Default = f.Schema.Default
		if leaf.Default == nil && parent != nil {
			leaf.Default = parent.Values[i]
		}
		switch leaf.Type {
		case connect.TypeMap:
			err = inField(name, errors.New("a MAP cannot be flattened; remove it with ReplaceField"))
		case connect.TypeStruct:
			err = t.addFields(plan, name, f.Schema, leaf.Optional, leaf.Default)
		default:
			err = plan.Add(name, leaf, reshape.New)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// appendLeaves appends the leaves of v, which are all null if v is nil.
func (t *flattener) appendLeaves(leaves []any, s *connect.Schema, v *connect.Struct) []any {
	for i, f := range s.Fields {
		var value any
		if v != nil {
			value = reshape.Field(v, i, t.defaults && f.Schema.Type != connect.TypeStruct)
		}
		if f.Schema.Type == connect.TypeStruct {
			nested, _ := exactvalue.StandIn(value).(*connect.Struct)
			first := len(leaves)
			leaves = t.appendLeaves(leaves, f.Schema, nested)
			if v, isExact := value.(exactvalue.Value); isExact && first < len(leaves) {
				leaves[first] = inFirstLeaf(v, leaves[first])
			}
		} else {
			leaves = append(leaves, value)
		}
	}
	return leaves
}

// inFirstLeaf returns the first leaf of a struct that is a stand-in. A numeric without a scale is a struct of scale and
// value, and NaN would become two nulls. With the text NaN in the first leaf, a reader shows it or rejects the record.
func inFirstLeaf(whole exactvalue.Value, leaf any) any {
	if whole.Equivalent {
		return leaf
	}
	return exactvalue.Value{StandIn: leaf, Text: whole.Text}
}
