package connect

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"

	"ottla.dev/ottla/internal/text/rawjson"
)

// A jsonObject is a parsed JSON object. Unlike a map[string]any, it keeps the order of its members.
type jsonObject []member

// marshalAndParse returns the JSON of a value, such as a json.RawMessage, as plain Go values that still have to be
// converted. Numbers are json.Number, so that no digit is lost before their schema is known.
func marshalAndParse(m json.Marshaler) (any, error) {
	text, err := m.MarshalJSON()
	if err != nil {
		return nil, err
	}
	valid, ok := rawjson.Validate(string(text), false)
	if !ok {
		return nil, fmt.Errorf("the JSON is invalid, or is nested deeper than the limit of %d levels", rawjson.MaxDepth)
	}
	return parseJSON(valid)
}

// parseJSON parses valid JSON without surrounding white space.
func parseJSON(text string) (any, error) {
	switch text[0] {
	case 'n':
		return nil, nil
	case 't', 'f':
		return text == "true", nil
	case '"':
		return rawjson.Unescape(text[1 : len(text)-1]), nil
	case '[':
		elements := []any{}
		for items := rawjson.ItemsAt(text, 0, false); items.Next(); {
			element, err := parseJSON(items.Raw())
			if err != nil {
				return nil, inElement(len(elements), err)
			}
			elements = append(elements, element)
		}
		return elements, nil
	case '{':
		var object jsonObject
		for items := rawjson.ItemsAt(text, 0, false); items.Next(); {
			value, err := parseJSON(items.Raw())
			if err != nil {
				return nil, inField(items.Name(), err)
			}
			object = append(object, member{name: items.Name(), value: reflect.ValueOf(value)})
		}
		return object, sortDistinct(slices.Clone(object), func(m member) string { return m.name })
	}
	return json.Number(text), nil
}
