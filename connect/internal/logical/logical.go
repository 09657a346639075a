// Package logical prepares records for sinks whose documents have no schema. Without its schema, Debezium's numeric
// without a size is an object of base64 and a scale, and a date is a number in an unknown unit. A [Converter] replaces
// such values with decimals and text, by the conversions of SQL, and puts exact values in place of their stand-ins.
//
// To run the main tests of this package:
//
//	go test ./connect/internal/logical ./connect/httpsink
//	./test full ./connect/opensearch ./connect/mongodb
package logical

import (
	"fmt"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/connect/internal/reshape"
)

// maxPlannedFields bounds the work for a schema that uses its parts many times.
const maxPlannedFields = 100_000

// A Converter converts the records of one task. A converted field has no schema, because a NaN or an infinite date is
// text in a field of any type.
type Converter struct {
	// Selects reports whether to convert a field for which KindOf is not None. It is called once for each schema.
	Selects func(path []string, s *connect.Schema) bool
	// Keys makes the converter treat keys like values. Otherwise a key only gets its exact values.
	Keys bool
	// KeepsMillis makes the exact value of a time without a schema a fraction of milliseconds, and not text, for a target
	// that has given the field the type of its stand-ins.
	KeepsMillis bool
	// KeepsStandIns leaves the header of exact values unread.
	KeepsStandIns bool
	// NativeTimes makes a time.Time, and not text, of a date and of a timestamp in milliseconds.
	NativeTimes bool
	// ClocksAsText is set by a sink that writes Connect's Time without a date, so its exact value gets none either.
	ClocksAsText bool
	// Special, if set, returns the value for the text of a decimal that is not a number, such as NaN.
	Special func(text string) any

	plans reshape.Memo[*connect.Schema, *plan]
}

// A plan converts the values of one schema. A schema without selected fields has the nil plan.
type plan struct {
	schema *connect.Schema // of the result
	leaf   func(any) (any, error)
	fields []*plan // of a struct
	item   *plan   // of an array's elements or a map's values
}

// Record returns r itself if it needs no conversion, and otherwise a converted copy.
func (c *Converter) Record(r *connect.SinkRecord) (_ *connect.SinkRecord, err error) {
	var key *plan
	if c.Keys {
		key = c.planOf(r.KeySchema)
	}
	value := c.planOf(r.ValueSchema)
	hasExact := !c.KeepsStandIns && exactvalue.Has(&r.Record)
	if key == nil && value == nil && !hasExact {
		return r, nil
	}
	out := new(*r)
	if hasExact {
		if err := exactvalue.Replace(&out.Record, c.exact); err != nil {
			return nil, err
		}
	}
	if out.KeySchema, out.Key, err = key.convert(out.KeySchema, out.Key); err != nil {
		return nil, fmt.Errorf("invalid key: %w", err)
	}
	if out.ValueSchema, out.Value, err = value.convert(out.ValueSchema, out.Value); err != nil {
		return nil, fmt.Errorf("invalid value: %w", err)
	}
	if hasExact {
		out.KeySchema, out.Key = unwrap(out.KeySchema, out.Key)
		out.ValueSchema, out.Value = unwrap(out.ValueSchema, out.Value)
	}
	return out, nil
}

func (c *Converter) planOf(s *connect.Schema) *plan {
	if s == nil {
		return nil
	}
	p, _ := c.plans.Get(s, s, func(s *connect.Schema) (*plan, error) { // planning cannot fail
		return (&planner{Converter: c}).plan(nil, s), nil
	})
	return p
}

type planner struct {
	*Converter
	parents []*connect.Schema // a schema may contain itself
	fields  int
}

func (b *planner) plan(path []string, s *connect.Schema) *plan {
	if b.fields++; s == nil || b.fields > maxPlannedFields || slices.Contains(b.parents, s) {
		return nil
	}
	if KindOf(s) != None {
		if !b.Selects(path, s) {
			return nil
		}
		return &plan{leaf: b.leaf(s)}
	}
	b.parents = append(b.parents, s)
	defer func() { b.parents = b.parents[:len(b.parents)-1] }()

	p := &plan{item: b.plan(path, s.Value)}
	for _, f := range s.Fields {
		p.fields = append(p.fields, b.plan(append(slices.Clip(path), f.Name), f.Schema))
	}
	if p.item == nil && !slices.ContainsFunc(p.fields, func(field *plan) bool { return field != nil }) {
		return nil
	}
	p.schema = s.Clone()
	if p.item != nil {
		p.schema.Value = p.item.schema
	}
	for i, field := range p.fields {
		if field != nil {
			p.schema.Fields[i].Schema = field.schema
		}
	}
	return p
}

// convert returns the schema and the value that result from a value of the schema s.
func (p *plan) convert(s *connect.Schema, v any) (_ *connect.Schema, _ any, err error) {
	if p == nil {
		return s, v, nil
	}
	if v == nil && !s.Optional {
		v = s.Default
	}
	if _, isExact := v.(exact); isExact || v == nil {
		return p.schema, v, nil
	}
	if p.leaf != nil {
		v, err = p.leaf(v)
		return nil, v, err
	}
	switch items := v.(type) {
	case *connect.Struct:
		v, err = p.convertStruct(s, items)
	case []any:
		items = slices.Clone(items)
		for i := 0; i < len(items) && err == nil; i++ {
			_, items[i], err = p.item.convert(s.Value, items[i])
		}
		v = items
	case connect.Map:
		items = slices.Clone(items)
		for i := 0; i < len(items) && err == nil; i++ {
			_, items[i].Value, err = p.item.convert(s.Value, items[i].Value)
		}
		v = items
	}
	return p.schema, v, err
}

func (p *plan) convertStruct(s *connect.Schema, row *connect.Struct) (_ any, err error) {
	if row == nil {
		return nil, nil
	}
	if len(row.Values) != len(p.fields) {
		return nil, fmt.Errorf("the struct has %d values for %d fields", len(row.Values), len(p.fields))
	}
	out := &connect.Struct{Schema: p.schema, Values: make([]any, len(row.Values))}
	for i, f := range s.Fields {
		if _, out.Values[i], err = p.fields[i].convert(f.Schema, row.Values[i]); err != nil {
			return nil, fmt.Errorf("field %.100s: %w", f.Name, err)
		}
	}
	return out, nil
}
