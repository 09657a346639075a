package codec

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	js "github.com/santhosh-tekuri/jsonschema/v6"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/schema/format"
)

type jsonCodec struct {
	options
	numeric, open, validate bool
	impliedClosed           bool // objects are closed only by the connector's default
	rejectsUnknown          bool // as in treeCodec, but not for the defaults in a schema
}

func (c jsonCodec) trees() treeCodec {
	c.exact = nil // the default in a schema must be a plain value
	return treeCodec{options: c.options, numeric: c.numeric}
}

func (c jsonCodec) describe(s *connect.Schema) (text, name string, err error) {
	tree, err := c.schema(s, -1)
	return string(format.AppendTree(nil, tree)), s.Name, err
}

// schema returns the JSON Schema of s, which is field number index of a struct, or not a field.
func (c jsonCodec) schema(s *connect.Schema, index int) (format.Object, error) {
	o, err := c.structure(s)
	if err != nil {
		return nil, err
	}
	if s.Name != "" && s.Name != jsonUnion {
		o = o.With("title", s.Name)
	}
	if s.Doc != "" {
		o = o.With("description", s.Doc)
	}
	if s.Default != nil {
		value, err := c.trees().tree(s, s.Default)
		if err != nil {
			return nil, err
		}
		o = o.With("default", value)
	}
	o = withVersionAndParameters(o, s)
	if s.Optional {
		o = format.Object{}.With("oneOf", []any{format.Object{}.With("type", "null"), o})
	}
	if index >= 0 {
		o = o.With("connect.index", index)
	}
	return o, nil
}

func (c jsonCodec) structure(s *connect.Schema) (format.Object, error) {
	typed := func(name string) format.Object { return format.Object{}.With("type", name) }
	annotated := func(name string) format.Object {
		return typed(name).With("connect.type", strings.ToLower(s.Type.String()))
	}
	switch {
	case isInteger(s.Type):
		return annotated("integer"), nil
	case s.Type == connect.TypeFloat32, s.Type == connect.TypeFloat64, s.Name == connect.DecimalName && c.numeric:
		return annotated("number"), nil
	case s.Type == connect.TypeBytes:
		return annotated("string"), nil
	case s.Type == connect.TypeArray:
		items, err := c.schema(s.Value, -1)
		return typed("array").With("items", items), err
	case s.Type == connect.TypeMap && hasStringKeys(s):
		values, err := c.schema(s.Value, -1)
		return annotated("object").With("additionalProperties", values), err
	case s.Type == connect.TypeMap:
		items, err := c.structure(&connect.Schema{
			Type:   connect.TypeStruct,
			Fields: []connect.Field{{Name: "key", Schema: s.Key}, {Name: "value", Schema: s.Value}},
		})
		return annotated("array").With("items", items), err
	case s.Type != connect.TypeStruct:
		return typed(strings.ToLower(s.Type.String())), nil
	}
	properties := format.Object{}
	branches := []any{}
	for i, f := range s.Fields {
		member := f.Schema
		if s.Name == jsonUnion {
			member = member.Clone()
			member.Optional = false
		}
		o, err := c.schema(member, i)
		if err != nil {
			return nil, inField(f.Name, err)
		}
		properties = properties.With(f.Name, o)
		branches = append(branches, o)
	}
	if s.Name == jsonUnion {
		return format.Object{}.With("oneOf", branches), nil
	}
	if !c.open {
		return typed("object").With("properties", properties).With("additionalProperties", false), nil
	}
	return typed("object").With("properties", properties), nil
}

func (c jsonCodec) check(schema *format.JSON, document []byte) error {
	if !c.validate {
		return nil
	}
	v, err := js.UnmarshalJSON(bytes.NewReader(document))
	if err == nil {
		err = schema.Compiled.Validate(v)
	}
	return err
}

func (c jsonCodec) encoder(s *connect.Schema, target format.Schema) (encoder, error) {
	return func(dst []byte, v any) ([]byte, error) {
		tree, err := c.trees().tree(s, v)
		if err != nil {
			return nil, err
		}
		out := format.AppendTree(dst, tree)
		return out, c.check(target.(*format.JSON), out[len(dst):])
	}, nil
}

func (c jsonCodec) decoder(source format.Schema) (decoder, error) {
	r := jsonReader{jsonCodec: c, source: source.(*format.JSON)}
	s, err := r.read(r.source.Compiled)
	return func(data []byte) (*connect.Schema, any, error) {
		tree, err := format.ParseTree(string(data))
		if err == nil {
			err = c.check(r.source, data)
		}
		if err != nil {
			return nil, nil, err
		}
		trees := c.trees()
		trees.values = new(allowanceFor(data))
		trees.rejectsUnknown = c.rejectsUnknown
		trees.exact = c.exact
		v, err := trees.value(s, tree)
		return s, v, err
	}, err
}

// jsonReader makes a Connect schema from a JSON Schema.
type jsonReader struct {
	jsonCodec
	budget
	source *format.JSON
}

func (r *jsonReader) read(j *js.Schema) (s *connect.Schema, err error) {
	defer r.leave()
	if err := r.enter(); err != nil {
		return nil, err
	}
	if j == nil {
		return nil, errors.New("an array or map without a schema for its elements has no equivalent in Connect")
	}
	raw := r.source.Source(j)
	switch branches := slices.Concat(j.OneOf, j.AnyOf); {
	case j.Ref != nil:
		s, err = r.read(j.Ref)
	case len(j.AllOf) > 0:
		s, err = r.merged(j, raw)
	case len(branches) > 0 && j.Properties == nil:
		s, err = r.union(branches)
	default:
		s, err = r.typed(j, raw)
	}
	if err != nil {
		return nil, err
	}
	s.Doc = cmp.Or(raw.String("description"), s.Doc)
	if s.Name != jsonUnion {
		s.Name = cmp.Or(raw.String("title"), s.Name)
	}
	if err := readVersionAndParameters(s, raw); err != nil {
		return nil, err
	}
	if tree := raw.Get("default"); tree != nil {
		if v, err := r.trees().value(s, tree); err == nil {
			s.Default = v
		}
	}
	return s, nil
}

// merged joins the properties of an allOf of objects.
func (r *jsonReader) merged(j *js.Schema, raw format.Object) (*connect.Schema, error) {
	s, err := r.object(j, raw)
	for i := 0; err == nil && i < len(j.AllOf); i++ {
		var part *connect.Schema
		if part, err = r.read(j.AllOf[i]); err != nil || part.Type != connect.TypeStruct || part.Name == jsonUnion {
			return part, err
		}
		s.Fields = append(s.Fields, slices.DeleteFunc(part.Fields, func(f connect.Field) bool {
			return s.Index(f.Name) >= 0
		})...)
	}
	return s, err
}

func (r *jsonReader) union(branches []*js.Schema) (*connect.Schema, error) {
	s := &connect.Schema{Type: connect.TypeStruct, Name: jsonUnion}
	for _, b := range branches {
		if b.Types != nil && slices.Equal(b.Types.ToStrings(), []string{"null"}) {
			s.Optional = true
			continue
		}
		member, err := r.read(b)
		if err != nil {
			return nil, err
		}
		s.Optional = s.Optional || member.Optional
		s.Fields = append(s.Fields, connect.Field{
			Name:   fmt.Sprintf("%s.field.%d", jsonUnion, len(s.Fields)),
			Schema: member,
		})
	}
	if len(s.Fields) == 1 {
		s.Fields[0].Schema.Optional = s.Optional
		return s.Fields[0].Schema, nil
	}
	for _, f := range s.Fields {
		f.Schema.Optional = true
	}
	return s, nil
}

func (r *jsonReader) typed(j *js.Schema, raw format.Object) (s *connect.Schema, err error) {
	var types []string
	if j.Types != nil {
		types = j.Types.ToStrings()
	} else if j.Properties != nil {
		types = []string{"object"}
	} else if j.Enum != nil || j.Const != nil {
		types = []string{"string"}
	}
	nullable := slices.Contains(types, "null")
	if types = slices.DeleteFunc(types, func(t string) bool { return t == "null" }); len(types) != 1 {
		return nil, errors.New("a schema without exactly one type besides null has no equivalent in Connect; use oneOf")
	}
	s = &connect.Schema{}
	values, _ := j.AdditionalProperties.(*js.Schema)
	items, _ := j.Items.(*js.Schema)
	switch annotation := raw.String("connect.type"); {
	case types[0] == "object" && (annotation == "map" || values != nil && j.Properties == nil):
		s.Type = connect.TypeMap
		s.Key = &connect.Schema{Type: connect.TypeString}
		s.Value, err = r.read(values)
	case types[0] == "object":
		s, err = r.object(j, raw)
	case types[0] == "array":
		s.Type = connect.TypeArray
		s.Value, err = r.read(cmp.Or(items, j.Items2020))
		if err == nil && annotation == "map" && len(s.Value.Fields) == 2 {
			s.Type = connect.TypeMap
			s.Key = s.Value.Fields[0].Schema
			s.Value = s.Value.Fields[1].Schema
		}
	default:
		s.Type = map[string]connect.Type{
			"integer": connect.TypeInt64,
			"number":  connect.TypeFloat64,
			"boolean": connect.TypeBoolean,
			"string":  connect.TypeString,
		}[types[0]]
		for t := connect.TypeInt8; t <= connect.TypeBytes; t++ {
			if strings.EqualFold(annotation, t.String()) {
				s.Type = t
			}
		}
	}
	if err != nil {
		return nil, err
	}
	s.Optional = nullable
	return s, nil
}

func (r *jsonReader) object(j *js.Schema, raw format.Object) (*connect.Schema, error) {
	s := &connect.Schema{Type: connect.TypeStruct}
	properties, _ := raw.Get("properties").(format.Object)
	index := func(m format.Member) int {
		if o, _ := m.Value.(format.Object); o.Get("connect.index") != nil {
			return o.Int("connect.index")
		}
		return len(properties)
	}
	for _, m := range slices.SortedStableFunc(slices.Values(properties), func(a, b format.Member) int {
		return cmp.Compare(index(a), index(b))
	}) {
		field, err := r.read(j.Properties[m.Name])
		if err != nil {
			return nil, r.innermost(m.Name, err)
		}
		// A converter marks optional fields with oneOf and never writes required.
		field.Optional = field.Optional || index(m) == len(properties) && !slices.Contains(j.Required, m.Name)
		s.Fields = append(s.Fields, connect.Field{Name: m.Name, Schema: field})
	}
	return s, nil
}
