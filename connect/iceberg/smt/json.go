package smt

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/cache"
)

// JSON whose member names are data, such as {"visits":{"user1":3,"user2":5}}, would give a table a new column for each
// user. JsonToMapTransform makes fields only of the top-level members, and turns each nested object into a map of
// strings. Apply validates the document once, so the helpers ignore parsing errors.

const (
	// maxArrayDepth bounds the work for arrays in arrays, each level of which is parsed again.
	maxArrayDepth = 32
	// fieldBytes approximates the memory of a field in a cached schema.
	fieldBytes = 256
)

func jsonToMapPlugin() plugin {
	const rootProperty = "json.root"
	return plugin{
		Class: "JsonToMapTransform",
		Doc: "Parses a string with a JSON object into a struct whose nested objects are maps of strings, so that " +
			"varying names do not become columns. Members that are null or empty are left out, and an array of " +
			"several types becomes one of strings.",
		Config: connect.ConfigDef{{
			Name:    rootProperty,
			Type:    connect.PropertyBoolean,
			Default: "false",
			Doc:     "Make the whole object one map, in the field `payload`.",
		}},
		New: func(env connect.Env) (connect.Transform, error) {
			return &jsonToMap{root: env.Config.Bool(rootProperty), types: newJSONTypes()}, nil
		},
	}
}

type jsonToMap struct {
	root  bool
	types *jsonTypes
	// structs makes records of one shape share a schema, by which a sink caches its work.
	structs cache.Cache[string, *connect.Schema]
}

// jsonTypes has one schema for each type, so that they can be compared by address.
type jsonTypes struct {
	boolean, integer, long, huge, double, text, object *connect.Schema

	arrays map[*connect.Schema]*connect.Schema // by element
}

func newJSONTypes() *jsonTypes {
	text := required(connect.TypeString)
	return &jsonTypes{
		boolean: optional(connect.TypeBoolean),
		integer: optional(connect.TypeInt32),
		long:    optional(connect.TypeInt64),
		huge:    connect.DecimalSchema(0).AsOptional(),
		double:  optional(connect.TypeFloat64),
		text:    optional(connect.TypeString),
		object:  &connect.Schema{Type: connect.TypeMap, Optional: true, Key: text, Value: text},
		arrays:  map[*connect.Schema]*connect.Schema{},
	}
}

func (t *jsonToMap) Apply(r *connect.Record, _ *connect.Origin) (bool, error) {
	if r.Value == nil {
		return true, nil
	}
	text, isString := r.Value.(string)
	if !isString {
		return false, fmt.Errorf("the value has type %s; use StringConverter", convert.Describe(r.Value))
	}
	document := bytes.TrimSpace([]byte(text))
	if !json.Valid(document) || document[0] != '{' {
		return false, errors.New("the value is not a JSON object")
	}
	var fields []connect.Field
	var values []any
	if t.root {
		fields = []connect.Field{{Name: "payload", Schema: t.types.object}}
		values = []any{stringMap(document)}
	} else {
		for _, m := range members(document) {
			if schema, value := t.types.parse(m.value, 0); schema != nil {
				fields = append(fields, connect.Field{Name: m.name, Schema: schema})
				values = append(values, value)
			}
		}
	}
	r.ValueSchema = t.structOf(fields)
	r.Value = &connect.Struct{Schema: r.ValueSchema, Values: values}
	return true, nil
}

func (t *jsonToMap) structOf(fields []connect.Field) *connect.Schema {
	var shape []byte
	for _, f := range fields {
		// Each type has a single schema, so the address identifies the type.
		shape = fmt.Appendf(shape, "%q%p", f.Name, f.Schema)
	}
	schema := t.structs.Entries[string(shape)]
	if schema == nil {
		schema = &connect.Schema{Type: connect.TypeStruct, Fields: fields}
		t.structs.Put(string(shape), schema, 2*len(shape)+fieldBytes*len(fields))
	}
	return schema
}

type member struct {
	name  string
	value json.RawMessage
}

// members splits a valid object. Of several members with one name, the last counts.
func members(object []byte) (all []member) {
	decoder := json.NewDecoder(bytes.NewReader(object))
	positions := map[string]int{}
	_, _ = decoder.Token() // the brace
	for decoder.More() {
		var m member
		token, _ := decoder.Token()
		m.name, _ = token.(string)
		_ = decoder.Decode(&m.value)
		if i, repeated := positions[m.name]; repeated {
			all[i] = m
			continue
		}
		positions[m.name] = len(all)
		all = append(all, m)
	}
	return all
}

// textOf returns a valid string without its quotes, and any other valid value as compact JSON.
func textOf(value json.RawMessage) string {
	if value[0] == '"' {
		var text string
		_ = json.Unmarshal(value, &text)
		return text
	}
	var compact bytes.Buffer
	_ = json.Compact(&compact, value)
	return compact.String()
}

func stringMap(object []byte) connect.Map {
	entries := connect.Map{}
	for _, m := range members(object) {
		entries = append(entries, connect.Entry{Key: m.name, Value: textOf(m.value)})
	}
	return entries
}

// parse converts a valid value inside depth arrays. The schema is nil if the value shows no type.
func (t *jsonTypes) parse(value json.RawMessage, depth int) (*connect.Schema, any) {
	switch value[0] {
	case 'n':
		return nil, nil
	case 't', 'f':
		return t.boolean, value[0] == 't'
	case '"':
		return t.text, textOf(value)
	case '[':
		if depth == maxArrayDepth {
			return t.text, textOf(value)
		}
		return t.parseArray(value, depth)
	case '{':
		entries := stringMap(value)
		// An empty object is left out as a member. In an array it is kept, like the other elements.
		if len(entries) == 0 && depth == 0 {
			return nil, nil
		}
		return t.object, entries
	}
	return t.parseNumber(string(value))
}

// parseNumber returns an integer in the narrowest of int32, int64 and decimal, and any other number as a double.
func (t *jsonTypes) parseNumber(text string) (*connect.Schema, any) {
	n, err := strconv.ParseInt(text, 10, 64)
	switch {
	case err == nil && int64(int32(n)) == n:
		return t.integer, int32(n)
	case err == nil:
		return t.long, n
	case errors.Is(err, strconv.ErrRange):
		if huge, err := connect.ParseDecimal(text); err == nil && huge.Scale == 0 {
			return t.huge, huge
		}
	}
	f, _ := strconv.ParseFloat(text, 64) // out of range is infinite, as in Java
	return t.double, f
}

func (t *jsonTypes) parseArray(array json.RawMessage, depth int) (*connect.Schema, any) {
	var elements []json.RawMessage
	_ = json.Unmarshal(array, &elements)
	if len(elements) == 0 {
		return nil, nil
	}
	schemas := make([]*connect.Schema, len(elements))
	values := make([]any, len(elements))
	for i, element := range elements {
		schemas[i], values[i] = t.parse(element, depth+1)
	}
	// Types are not unified: [1, 2.5] and [1, null] both count as mixed.
	if common := slices.Compact(schemas); len(common) == 1 && common[0] != nil {
		return t.arrayOf(common[0]), values
	}

	// The elements have no common type, so they become strings. If they are all arrays, that level of nesting is kept.
	for i, element := range elements {
		values[i] = textOf(element)
	}
	if slices.ContainsFunc(elements, func(e json.RawMessage) bool { return e[0] != '[' }) {
		return t.arrayOf(t.text), values
	}
	for i, element := range elements {
		values[i] = stringList(element)
	}
	return t.arrayOf(t.arrayOf(t.text)), values
}

func stringList(array json.RawMessage) []any {
	var elements []json.RawMessage
	_ = json.Unmarshal(array, &elements)
	texts := make([]any, len(elements))
	for i, element := range elements {
		texts[i] = textOf(element)
	}
	return texts
}

func (t *jsonTypes) arrayOf(element *connect.Schema) *connect.Schema {
	if t.arrays[element] == nil {
		t.arrays[element] = &connect.Schema{Type: connect.TypeArray, Optional: true, Value: element}
	}
	return t.arrays[element]
}
