package schema

import (
	"cmp"
	"slices"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/schema/format"
	"ottla.dev/ottla/internal/data/value"
)

// jsonSchemas derives the schemas of decoded values from a JSON Schema. What has no single type is of any kind.
type jsonSchemas struct {
	source *format.JSON
	known  map[*jsonschema.Schema]*decode.Schema
}

func jsonDecoder(source *format.JSON) (decodeFunc, *decode.Schema) {
	s := jsonSchemas{source, map[*jsonschema.Schema]*decode.Schema{}}.schema(source.Compiled)
	return func(data []byte) ([]byte, *decode.Schema, error) {
		text, err := s.DecodeJSON(data)
		return text, s, err
	}, s
}

func (r jsonSchemas) schema(j *jsonschema.Schema) *decode.Schema {
	if j == nil {
		return decode.NewAny()
	}
	if s := r.known[j]; s != nil {
		return s
	}
	r.known[j] = decode.NewAny() // ends a cycle that passes through no object
	switch branches := slices.Concat(j.OneOf, j.AnyOf); {
	case j.Ref != nil:
		r.known[j] = r.schema(j.Ref)
	case len(branches) > 0 && j.Properties == nil:
		r.known[j] = r.union(branches)
	default:
		r.known[j] = r.typed(j)
	}
	return r.known[j]
}

// jsonTypes returns the types of a schema other than null, and whether null is allowed.
func jsonTypes(j *jsonschema.Schema) (types []string, nullable bool) {
	switch {
	case j.Types != nil:
		types = j.Types.ToStrings()
	case j.Properties != nil:
		types = []string{"object"}
	}
	nullable = slices.Contains(types, "null")
	return slices.DeleteFunc(types, func(t string) bool { return t == "null" }), nullable
}

func (r jsonSchemas) union(branches []*jsonschema.Schema) *decode.Schema {
	s := decode.NewAny()
	optional := false
	for _, b := range branches {
		if types, nullable := jsonTypes(b); nullable && len(types) == 0 {
			optional = true
		} else {
			s.Branches = append(s.Branches, r.schema(b))
		}
	}
	if len(s.Branches) == 1 {
		s = s.Branches[0]
	}
	if optional {
		return s.AsOptional()
	}
	return s
}

func (r jsonSchemas) typed(j *jsonschema.Schema) *decode.Schema {
	types, nullable := jsonTypes(j)
	if len(types) != 1 {
		return decode.NewAny()
	}
	raw := r.source.Source(j)
	var s *decode.Schema
	switch types[0] {
	case "object":
		s = r.object(j, raw)
	case "array":
		items, _ := j.Items.(*jsonschema.Schema)
		s = decode.NewArray(r.schema(cmp.Or(items, j.Items2020)))
	default:
		stored, annotated := decode.ConnectType(raw.String("connect.type"))
		if !annotated {
			stored = jsonScalarType(types[0])
		}
		s = decode.NewSchema(stored, raw.String("title"), connectParameters(raw))
	}
	s.Optional = nullable
	s.HasDefault = raw.Get("default") != nil
	return s
}

func jsonScalarType(name string) value.Type {
	switch name {
	case "integer":
		return value.TypeBigint()
	case "number":
		return value.TypeDouble()
	case "boolean":
		return value.TypeBoolean()
	}
	return value.TypeText()
}

func (r jsonSchemas) object(j *jsonschema.Schema, raw format.Object) *decode.Schema {
	properties, _ := raw.Get("properties").(format.Object)
	// Converters sort the properties by name, and record the order of the fields in connect.index.
	index := func(m format.Member) int {
		if property, _ := m.Value.(format.Object); property.Get("connect.index") != nil {
			return property.Int("connect.index")
		}
		return len(properties)
	}
	ordered := slices.SortedStableFunc(slices.Values(properties), func(a, b format.Member) int {
		return cmp.Compare(index(a), index(b))
	})

	s := decode.NewObject(raw.String("title"), connectParameters(raw))
	if len(ordered) > 0 {
		s.Fields = make([]decode.Field, len(ordered))
	}
	s.Closed = j.AdditionalProperties == false && len(j.PatternProperties) == 0
	r.known[j] = s // before the fields, which may refer to it
	for i, m := range ordered {
		field := r.schema(j.Properties[m.Name])
		required := slices.Contains(j.Required, m.Name)
		// A converter marks optional fields with oneOf, and never writes required.
		if index(m) == len(properties) && !required {
			field = field.AsOptional()
		}
		s.Fields[i] = decode.Field{Name: m.Name, Schema: field, Required: required}
	}
	if values, ok := j.AdditionalProperties.(*jsonschema.Schema); ok {
		s.Elem = r.schema(values)
	}
	return s
}
