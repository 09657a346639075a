package transform

import (
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/reshape"
)

func insertHeader() plugin {
	return plugin{
		Class: classPrefix + "InsertHeader",
		Doc:   "Adds a header with a fixed value.",
		Config: connect.ConfigDef{
			{Name: "header", Required: true, Doc: "The name of the header."},
			{
				Name: "value.literal",
				Doc:  "The value, which must be set but may be empty. Its type is inferred as by SimpleHeaderConverter.",
			},
		},
		New: func(env connect.Env) (connect.Transform, error) {
			if !env.Config.IsSet("value.literal") {
				return nil, errors.New(`missing required configuration "value.literal"`)
			}
			h := connect.Header{Name: env.Config.String("header")}
			h.Schema, h.Value = convert.ParseText(env.Config.String("value.literal"))
			return change(func(r *connect.Record, _ *connect.Origin) error {
				reshape.AddHeader(r, h)
				return nil
			}), nil
		},
	}
}

func dropHeaders() plugin {
	return plugin{
		Class: classPrefix + "DropHeaders",
		Doc:   "Removes headers.",
		Config: connect.ConfigDef{
			{
				Name:     "headers",
				Type:     connect.PropertyList,
				Required: true,
				Check:    notEmpty,
				Doc:      "The names of the headers.",
			},
		},
		New: func(env connect.Env) (connect.Transform, error) {
			names := env.Config.List("headers")
			return change(func(r *connect.Record, _ *connect.Origin) error {
				r.Headers = slices.DeleteFunc(slices.Clone(r.Headers), func(h connect.Header) bool {
					return slices.Contains(names, h.Name)
				})
				return nil
			}), nil
		},
	}
}

func headerFrom() []plugin {
	return keyAndValue("HeaderFrom", "Moves or copies fields into headers.", connect.ConfigDef{
		{Name: "fields", Type: connect.PropertyList, Required: true, Check: notEmpty, Doc: "The names of the fields."},
		{
			Name:     "headers",
			Type:     connect.PropertyList,
			Required: true,
			Check:    notEmpty,
			Doc:      "The name of the header for each field.",
		},
		{
			Name:     "operation",
			Required: true,
			Values:   []string{"move", "copy"},
			Doc:      "Whether the fields are removed or kept.",
		},
		replaceNullProperty(),
	}, func(cfg connect.Config) (edit, error) {
		t := &fieldsToHeaders{
			fields:   cfg.List("fields"),
			headers:  cfg.List("headers"),
			move:     cfg.String("operation") == "move",
			defaults: cfg.Bool(replaceNull),
		}
		if len(t.fields) != len(t.headers) {
			return nil, fmt.Errorf("fields has %d elements and headers has %d; name one header for each field",
				len(t.fields), len(t.headers))
		}
		return t.apply, nil
	})
}

type fieldsToHeaders struct {
	fields, headers []string
	move, defaults  bool
	plans           reshape.Plans
}

func (t *fieldsToHeaders) apply(d datum, r *connect.Record, _ *connect.Origin) (datum, error) {
	added := make([]connect.Header, len(t.fields))
	if d.schema == nil {
		out, err := editMap(d.value, func(m connect.Map, _ *convert.MapBuilder) error {
			for i, name := range t.fields {
				added[i] = connect.Header{Name: t.headers[i], Value: lookup(m, name)}
			}
			reshape.AddHeader(r, added...)
			return nil
		})
		if m, ok := out.value.(connect.Map); ok && t.move {
			out.value = slices.DeleteFunc(m, func(e connect.Entry) bool {
				name, ok := e.Key.(string)
				return ok && slices.Contains(t.fields, name)
			})
		}
		return out, err
	}
	v, err := asStruct(d.value)
	if err != nil {
		return d, err
	}
	for i, name := range t.fields {
		at := v.Schema.Index(name)
		if at < 0 {
			return d, errUnknownField(name, v.Schema)
		}
		added[i] = connect.Header{
			Name:   t.headers[i],
			Schema: v.Schema.Fields[at].Schema,
			Value:  reshape.Field(v, at, t.defaults),
		}
	}
	reshape.AddHeader(r, added...)
	if !t.move {
		return d, nil
	}
	return project(&t.plans, v, t.defaults, func(s *connect.Schema) (*reshape.Plan, error) {
		return reshape.Select(s, func(f connect.Field) bool { return !slices.Contains(t.fields, f.Name) }), nil
	})
}
