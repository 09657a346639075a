package decode

import "ottla.dev/ottla/internal/data/value"

// ConnectType returns the SQL type of a primitive type of Kafka Connect. It accepts the names of JsonConverter, and
// those that Confluent's converters put in the annotation connect.type.
func ConnectType(name string) (value.Type, bool) {
	switch name {
	case "int8", "int16":
		return value.TypeSmallint(), true
	case "int32":
		return value.TypeInteger(), true
	case "int64":
		return value.TypeBigint(), true
	case "float", "float32":
		return value.TypeReal(), true
	case "double", "float64":
		return value.TypeDouble(), true
	case "boolean":
		return value.TypeBoolean(), true
	case "string":
		return value.TypeText(), true
	case "bytes":
		return value.TypeBytea(), true
	}
	return value.Type{}, false
}

func member(object value.Value, name string) value.Value {
	v, _ := object.Member(name, true)
	return v
}

func textMember(object value.Value, name string) string {
	if v := member(object, name); v.Kind == value.Text {
		return v.S
	}
	return ""
}

// parseConnectSchema reads the member "schema" of an envelope, and reports whether it is a Connect schema.
func parseConnectSchema(object value.Value) (*Schema, bool) {
	s, ok := parseConnectType(object)
	if ok {
		s.Optional = member(object, "optional").IsTrue()
		s.HasDefault = !member(object, "default").IsNull()
	}
	return s, ok
}

func parseConnectType(object value.Value) (*Schema, bool) {
	name := textMember(object, "name")
	parameters := parseParameters(member(object, "parameters"))
	typeName := textMember(object, "type")
	switch typeName {
	case "struct":
		s := NewObject(name, parameters)
		return s, s.parseFields(member(object, "fields"))
	case "map":
		return parseConnectMap(object, name, parameters)
	case "array":
		elem, ok := parseConnectSchema(member(object, "items"))
		if !ok {
			return nil, false
		}
		s := NewArray(elem)
		s.Name = name
		s.Parameters = parameters
		return s, true
	}
	stored, ok := ConnectType(typeName)
	return NewSchema(stored, name, parameters), ok
}

func parseParameters(object value.Value) map[string]string {
	if object.Kind != value.Object {
		return nil
	}
	parameters := map[string]string{}
	for it := object.Items(); it.Next(); {
		parameters[it.Name()] = string(value.AppendText(nil, it.Value()))
	}
	return parameters
}

func (s *Schema) parseFields(list value.Value) bool {
	if list.Kind != value.Array {
		return false
	}
	s.Fields = []Field{}
	for it := list.Items(); it.Next(); {
		name := member(it.Value(), "field")
		schema, ok := parseConnectSchema(it.Value())
		if !ok || name.Kind != value.Text {
			return false
		}
		s.Fields = append(s.Fields, Field{Name: name.S, Schema: schema})
	}
	return true
}

// mapEntryName marks the pairs that JsonConverter writes for a map whose keys are not strings. They become objects
// with the members key and value, which is what the other converters write.
const mapEntryName = "MapEntry"

func parseConnectMap(object value.Value, name string, parameters map[string]string) (*Schema, bool) {
	keys, keysValid := parseConnectSchema(member(object, "keys"))
	values, valuesValid := parseConnectSchema(member(object, "values"))
	if !keysValid || !valuesValid {
		return nil, false
	}
	if keys.stored == value.Text {
		s := NewObject(name, parameters)
		s.Elem = values
		return s, true
	}
	entry := NewObject(mapEntryName, nil)
	entry.Fields = []Field{{Name: "key", Schema: keys}, {Name: "value", Schema: values}}
	return NewArray(entry), true
}
