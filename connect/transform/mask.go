package transform

import (
	"errors"
	"fmt"
	"math/big"
	"slices"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/reshape"
	"ottla.dev/ottla/internal/text/java"
)

func maskField() []plugin {
	const doc = "Replaces fields with the zero value of their type (0, false, the epoch, or an empty string, " +
		"array or map), or with a given value. A null field stays null, and a tombstone passes, which Kafka's " +
		"transform rejects. In a source, it rejects a record whose key still has the value of a masked field."
	def := connect.ConfigDef{
		{Name: "fields", Type: connect.PropertyList, Required: true, Check: notEmpty, Doc: "The names of the fields."},
		{Name: "replacement", Doc: "The value to use instead of the zero value. It works for strings and numbers."},
		replaceNullProperty(),
		searchFieldsProperty(),
	}
	classes := func(checksKey bool) []plugin {
		return keyAndValue("MaskField", doc, def, func(cfg connect.Config) (edit, error) {
			fields := cfg.List("fields")
			t := &masker{
				fields:      inHashOrder(fields, max(java.DefaultCapacity, java.CopyCapacity(len(fields)))),
				replacement: cfg.String("replacement"), defaults: cfg.Bool(replaceNull), checksKey: checksKey,
			}
			t.hider = newHider(cfg, fields, t.mask)
			return t.apply, nil
		})
	}
	forKeys := classes(false)[0]
	forValues := classes(true)[1]
	return withEarlierSearch([]plugin{forKeys, forValues})
}

type masker struct {
	fields      []string
	replacement string
	defaults    bool
	checksKey   bool
	hider       *hider
}

func (t *masker) apply(d datum, r *connect.Record, from *connect.Origin) (datum, error) {
	if d.value == nil && d.schema == nil {
		return d, nil
	}
	// A sink's target usually gets no keys, whereas a source's topic always does.
	if from == nil && t.checksKey {
		if err := t.hider.checkKey(r.Key, d.value); err != nil {
			return d, err
		}
	}
	d, err := t.hider.hideNested(d)
	if err != nil {
		return d, err
	}
	if d.schema == nil {
		return editMap(d.value, func(m connect.Map, b *convert.MapBuilder) error {
			for _, name := range t.fields {
				// As in Kafka, a field that the map lacks is added with null.
				if t.hider.isNested(m, name) {
					continue
				}
				value, err := t.mask(lookup(m, name))
				if err != nil {
					return inField(name, err)
				}
				b.Put(name, value)
			}
			return nil
		})
	}
	v, err := asStruct(d.value)
	if err != nil {
		return d, err
	}
	out := connect.NewStruct(v.Schema)
	for i, f := range v.Schema.Fields {
		out.Values[i] = reshape.Field(v, i, t.defaults)
		if slices.Contains(t.fields, f.Name) {
			if out.Values[i], err = t.mask(out.Values[i]); err != nil {
				return d, inField(f.Name, err)
			}
		}
	}
	return datum{d.schema, out}, nil
}

func (t *masker) mask(value any) (any, error) {
	_, isDecimal := value.(connect.Decimal)
	_, isTime := value.(time.Time)
	switch kind := convert.TypeOf(value); {
	case value == nil:
		return nil, nil
	case kind == connect.TypeString:
		return t.replacement, nil
	case isDecimal || kind >= connect.TypeInt8 && kind <= connect.TypeFloat64:
		number := connect.Decimal{Unscaled: new(big.Int)}
		if t.replacement != "" {
			var err error
			if number, err = connect.ParseDecimal(t.replacement); err != nil {
				return nil, errors.New("the field is a number, but the replacement is not")
			}
		}
		if isDecimal {
			return number, nil
		}
		return castValue(nil, number, kind)
	case t.replacement != "":
		return nil, fmt.Errorf("cannot mask a value of type %s with a replacement, which works for strings and numbers",
			convert.Describe(value))
	case kind == connect.TypeBoolean:
		return false, nil
	case kind == connect.TypeArray:
		return []any{}, nil
	case kind == connect.TypeMap:
		return connect.Map{}, nil
	case isTime:
		return time.UnixMilli(0).UTC(), nil
	}
	return nil, fmt.Errorf("cannot mask a value of type %s; remove the field with ReplaceField",
		convert.Describe(value))
}
