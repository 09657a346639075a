package format

import (
	"net/url"
	"strconv"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// This file finds the annotations with which Confluent's converters describe Connect's types.

// Source returns the text form of a part of the compiled schema, which has the connect.* keywords and the order
// of the properties.
func (j *JSON) Source(s *jsonschema.Schema) Object {
	document, pointer, _ := strings.Cut(s.Location, "#")
	v := j.Documents[document]
	for _, token := range strings.Split(pointer, "/")[1:] {
		token, _ = url.PathUnescape(token)
		if o, ok := v.(Object); ok {
			v = o.Get(strings.ReplaceAll(strings.ReplaceAll(token, "~1", "/"), "~0", "~"))
		} else if list, ok := v.([]any); ok {
			i, _ := strconv.Atoi(token)
			v = list[i]
		}
	}
	o, _ := v.(Object)
	return o
}

// FieldParameters returns the parameters in the option confluent.field_meta.
func (p *Protobuf) FieldParameters(f protoreflect.FieldDescriptor) map[string]string {
	params := map[string]string{}
	p.Options(f).Range(func(option protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		if option.FullName() != "confluent.field_meta" || option.Message() == nil || option.IsList() {
			return true
		}
		if field := option.Message().Fields().ByName("params"); field != nil && field.IsMap() {
			for key, value := range v.Message().Get(field).Map().Range {
				params[key.String()] = value.String()
			}
		}
		return false
	})
	return params
}
