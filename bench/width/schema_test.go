package width_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
)

// A field describes a value once, for its JSON text, its Avro schema and its Protobuf message.
type field struct {
	name     string
	kind     string            // Avro's name of a primitive type; empty for an object
	value    func(*source) any // of a primitive; nil is null
	nullable bool
	members  []field           // of an object
	length   func(*source) int // makes the field an array of what the rest describes
}

// A source is the state from which the values of one record are drawn.
type source struct {
	*rand.Rand

	row     int // the record's number, from 1
	records int // in the table
	size    int // the number of events
}

func object(name string, members ...field) field { return field{name: name, members: members} }

func array(element field, length func(*source) int) field {
	element.length = length
	return element
}

func (f field) appendJSON(b []byte, s *source) []byte {
	if length := f.length; length != nil {
		f.length = nil
		b = append(b, '[')
		for i := range length(s) {
			if i > 0 {
				b = append(b, ',')
			}
			b = f.appendJSON(b, s)
		}
		return append(b, ']')
	}
	if f.members != nil {
		b = append(b, '{')
		for i, m := range f.members {
			if i > 0 {
				b = append(b, ',')
			}
			b = m.appendJSON(append(append(append(b, '"'), m.name...), `":`...), s)
		}
		return append(b, '}')
	}
	switch v := f.value(s).(type) {
	case nil:
		return append(b, "null"...)
	case string:
		return fmt.Appendf(b, "%q", v)
	case float64:
		return fmt.Appendf(b, "%.2f", v)
	default:
		return fmt.Append(b, v)
	}
}

// avro returns the field's type. A record is named after its path, because names must be unique in a schema.
func (f field) avro(path string) string {
	text := `"` + f.kind + `"`
	if f.members != nil {
		var members []string
		for i, m := range f.members {
			members = append(members, fmt.Sprintf(`{"name":%q,"type":%s}`, m.name, m.avro(fmt.Sprint(path, "_", i))))
		}
		text = fmt.Sprintf(`{"type":"record","name":%q,"fields":[%s]}`, path, strings.Join(members, ","))
	}
	if f.nullable {
		text = `["null",` + text + `]`
	}
	if f.length != nil {
		text = `{"type":"array","items":` + text + `}`
	}
	return text
}

// protobuf returns the message of an object, followed by those of the objects in it.
func (f field) protobuf(path string) string {
	types := map[string]string{
		"string": "string", "int": "int32", "long": "int64", "double": "double", "boolean": "bool",
	}
	var own, inner strings.Builder
	for i, m := range f.members {
		kind := types[m.kind]
		if m.members != nil {
			kind = fmt.Sprint(path, "_", i)
			inner.WriteString(m.protobuf(kind))
		}
		switch {
		case m.length != nil:
			kind = "repeated " + kind
		case m.nullable:
			kind = "optional " + kind
		}
		fmt.Fprintf(&own, "  %s %s = %d;\n", kind, m.name, i+1)
	}
	return "message " + path + " {\n" + own.String() + "}\n" + inner.String()
}
