package convert

import (
	"errors"
	"fmt"
	"strconv"

	"ottla.dev/ottla/connect"
)

const maxSchemaDepth = 100

func errSchemaDepth() error {
	return fmt.Errorf("schema is nested deeper than the limit of %d levels", maxSchemaDepth)
}

func jsonTypeName(t connect.Type) string {
	return [...]string{
		"int8", "int16", "int32", "int64", "float", "double", "boolean", "string", "bytes", "array", "map", "struct",
	}[t-connect.TypeInt8]
}

// AppendJSONSchema appends a schema as JsonConverter writes it in the member "schema".
func AppendJSONSchema(dst []byte, s *connect.Schema) ([]byte, error) {
	return new(JSONEncoder).appendSchema(dst, s, 0)
}

// appendSchema appends the member "schema" of an envelope.
func (e *JSONEncoder) appendSchema(dst []byte, s *connect.Schema, depth int) (_ []byte, err error) {
	switch {
	case s == nil:
		return append(dst, "null"...), nil
	case depth > maxSchemaDepth:
		return nil, errSchemaDepth()
	case s.Type < connect.TypeInt8 || s.Type > connect.TypeStruct:
		return nil, fmt.Errorf("invalid schema type %v", s.Type)
	}
	dst = AppendJSONString(append(dst, `{"type":`...), jsonTypeName(s.Type))
	if dst, err = e.appendChildren(dst, s, depth+1); err != nil {
		return nil, err
	}
	dst = strconv.AppendBool(append(dst, `,"optional":`...), s.Optional)
	if s.Name != "" {
		dst = AppendJSONString(append(dst, `,"name":`...), s.Name)
	}
	if s.Version != 0 {
		dst = strconv.AppendInt(append(dst, `,"version":`...), int64(s.Version), 10)
	}
	if s.Doc != "" {
		dst = AppendJSONString(append(dst, `,"doc":`...), s.Doc)
	}
	if len(s.Parameters) > 0 {
		dst = append(dst, `,"parameters":{`...)
		for i, p := range s.Parameters {
			dst = AppendJSONString(append(AppendJSONString(comma(dst, i), p.Name), ':'), p.Value)
		}
		dst = append(dst, '}')
	}
	if s.Default != nil {
		if dst, err = e.Append(append(dst, `,"default":`...), s, s.Default); err != nil {
			return nil, fmt.Errorf("invalid default: %w", err)
		}
	}
	return append(dst, '}'), nil
}

func (e *JSONEncoder) appendChildren(dst []byte, s *connect.Schema, depth int) (_ []byte, err error) {
	switch s.Type {
	case connect.TypeArray:
		return e.appendSchema(append(dst, `,"items":`...), s.Value, depth)
	case connect.TypeMap:
		if dst, err = e.appendSchema(append(dst, `,"keys":`...), s.Key, depth); err != nil {
			return nil, err
		}
		return e.appendSchema(append(dst, `,"values":`...), s.Value, depth)
	case connect.TypeStruct:
		dst = append(dst, `,"fields":[`...)
		for i, f := range s.Fields {
			if f.Schema == nil {
				return nil, inField(f.Name, errors.New("missing schema"))
			}
			if dst, err = e.appendSchema(comma(dst, i), f.Schema, depth); err != nil {
				return nil, inField(f.Name, err)
			}
			dst = append(AppendJSONString(append(dst[:len(dst)-1], `,"field":`...), f.Name), '}')
		}
		return append(dst, ']'), nil
	default:
		return dst, nil
	}
}

// members are the members of a JSON object, each as its text.
type members map[string][]byte

func parseMembers(text []byte) (members, error) {
	m := members{}
	r := reader{data: text}
	return m, r.object(func(name []byte) (err error) {
		m[string(name)], err = r.raw()
		return err
	})
}

// text returns a member if it is a string.
func (m members) text(name string) (string, bool) {
	b, err := (&reader{data: m[name]}).string()
	return string(b), err == nil
}

// parseSchema parses the member "schema" of an envelope.
func parseSchema(text []byte, keepNulls bool, depth int) (*connect.Schema, error) {
	if string(text) == "null" && depth == 0 {
		return nil, nil
	}
	m, err := parseMembers(text)
	if err != nil {
		return nil, err
	}
	return m.schema(keepNulls, depth)
}

func (m members) schema(keepNulls bool, depth int) (_ *connect.Schema, err error) {
	if depth > maxSchemaDepth {
		return nil, errSchemaDepth()
	}
	s := &connect.Schema{Optional: string(m["optional"]) == "true"}
	name, _ := m.text("type")
	for t := connect.TypeInt8; t <= connect.TypeStruct; t++ {
		if jsonTypeName(t) == name {
			s.Type = t
		}
	}
	child := func(member string) (schema *connect.Schema) {
		if err == nil && (m[member] == nil || m[member][0] != '{') {
			err = fmt.Errorf("a schema of type %s needs a schema in the member %q", name, member)
		} else if err == nil {
			schema, err = parseSchema(m[member], keepNulls, depth+1)
		}
		return schema
	}
	switch s.Type {
	case 0:
		err = fmt.Errorf(
			"unknown schema type %.40q; the types are int8, int16, int32, int64, float, double, boolean, string, "+
				"bytes, array, map and struct", name)
	case connect.TypeArray:
		s.Value = child("items")
	case connect.TypeMap:
		s.Key = child("keys")
		s.Value = child("values")
	case connect.TypeStruct:
		s.Fields, err = parseFields(m["fields"], keepNulls, depth+1)
	default:
	}
	if err != nil {
		return nil, err
	}
	return s, m.attributes(s, keepNulls)
}

func (m members) attributes(s *connect.Schema, keepNulls bool) (err error) {
	s.Name, _ = m.text("name")
	s.Doc, _ = m.text("doc")
	s.Version, _ = strconv.Atoi(string(m["version"])) // Kafka ignores any other value too
	if r := (reader{data: m["parameters"]}); r.peek() == '{' {
		err = r.object(func(name []byte) error {
			value, err := r.string()
			s.Parameters = append(s.Parameters, connect.Parameter{Name: string(name), Value: string(value)})
			return err
		})
		if err != nil {
			return errors.New("schema parameters must have string values")
		}
	}
	if text, ok := m["default"]; ok {
		if s.Default, err = (&reader{data: text, keepNulls: keepNulls}).value(s); err != nil {
			return fmt.Errorf("invalid default: %w", err)
		}
	}
	return nil
}

func parseFields(text []byte, keepNulls bool, depth int) (fields []connect.Field, err error) {
	r := reader{data: text}
	seen := map[string]bool{}
	if r.peek() != '[' {
		return nil, errors.New(`a schema of type struct needs an array in the member "fields"`)
	}
	err = r.array(func() error {
		text, err := r.raw()
		if err != nil {
			return err
		}
		m, err := parseMembers(text)
		if err != nil {
			return err
		}
		name, ok := m.text("field")
		if !ok || seen[name] {
			return fmt.Errorf(`field %d of a struct needs a unique name in the member "field"`, len(fields)+1)
		}
		seen[name] = true
		schema, err := m.schema(keepNulls, depth)
		if err != nil {
			return inField(name, err)
		}
		fields = append(fields, connect.Field{Name: name, Schema: schema})
		return nil
	})
	return fields, err
}
