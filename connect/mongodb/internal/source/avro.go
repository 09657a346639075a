package source

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.mongodb.org/mongo-driver/v2/bson"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/bsondoc"
)

// This file parses output.schema.key and output.schema.value into Connect schemas. As in MongoDB's Java connector,
// users write these schemas in Avro's JSON notation, but no data is encoded as Avro here. A schema selects the fields
// of an event that go into the record, and a name such as "fullDocument.price" selects a nested field (output.go).

const defaultKeySchema = `{"type": "record", "name": "keySchema", "fields": [{"name": "_id", "type": "string"}]}`

const defaultValueSchema = `{"type": "record", "name": "ChangeStream", "fields": [
	{"name": "_id", "type": "string"},
	{"name": "operationType", "type": ["string", "null"]},
	{"name": "fullDocumentBeforeChange", "type": ["string", "null"]},
	{"name": "fullDocument", "type": ["string", "null"]},
	{"name": "ns", "type": [{"type": "record", "name": "ns", "fields": [
		{"name": "db", "type": "string"}, {"name": "coll", "type": ["string", "null"]}]}, "null"]},
	{"name": "to", "type": [{"type": "record", "name": "to", "fields": [
		{"name": "db", "type": "string"}, {"name": "coll", "type": ["string", "null"]}]}, "null"]},
	{"name": "documentKey", "type": ["string", "null"]},
	{"name": "updateDescription", "type": [{"type": "record", "name": "updateDescription", "fields": [
		{"name": "updatedFields", "type": ["string", "null"]},
		{"name": "removedFields", "type": [{"type": "array", "items": "string"}, "null"]},
		{"name": "truncatedArrays", "type": [{"type": "array", "items": {"type": "record", "name": "truncatedArray",
			"fields": [{"name": "field", "type": "string"}, {"name": "newSize", "type": "int"}]}}, "null"]},
		{"name": "disambiguatedPaths", "type": ["string", "null"]}]}, "null"]},
	{"name": "clusterTime", "type": ["string", "null"]},
	{"name": "txnNumber", "type": ["long", "null"]},
	{"name": "lsid", "type": [{"type": "record", "name": "lsid", "fields": [
		{"name": "id", "type": "string"}, {"name": "uid", "type": "string"}]}, "null"]}]}`

// avroType is an Avro type that is written as a JSON object, such as a record, an array or a map.
type avroType struct {
	Type, Items, Values json.RawMessage
	Name, Namespace     string
	Fields              []struct {
		Name          string
		Type, Default json.RawMessage
	}
}

// avroParser reads the subset of Avro that the Java connector accepts. An Avro library would reject the dotted field
// names. records has the record types that have been defined so far, by their full names.
type avroParser struct{ records map[string]*connect.Schema }

func parseAvro(text string) (*connect.Schema, error) {
	p := avroParser{records: map[string]*connect.Schema{}}
	s, err := p.parse(bytes.TrimSpace([]byte(text)), "")
	if err == nil && s.Type != connect.TypeStruct {
		err = errors.New("it must be a record")
	}
	if err != nil {
		return nil, fmt.Errorf("invalid Avro schema: %w", err)
	}
	return s, nil
}

// parse parses a type, which is a name, a union or an object. namespace is that of the enclosing record.
func (p avroParser) parse(text json.RawMessage, namespace string) (*connect.Schema, error) {
	var name string
	if json.Unmarshal(text, &name) == nil {
		return p.named(name, namespace)
	}
	var union []json.RawMessage
	if json.Unmarshal(text, &union) == nil {
		// Connect has no unions, so only a union with null is accepted, and becomes an optional schema.
		null := slices.IndexFunc(union, func(branch json.RawMessage) bool { return string(branch) == `"null"` })
		if len(union) != 2 || null < 0 {
			return nil, errors.New("a union must have null and one other type")
		}
		s, err := p.parse(union[1-null], namespace)
		if err != nil {
			return nil, err
		}
		return s.AsOptional(), nil
	}
	var t avroType
	if err := json.Unmarshal(text, &t); err != nil {
		return nil, err
	}
	switch string(t.Type) {
	case `"record"`:
		return p.record(t, cmp.Or(t.Namespace, namespace))
	case `"array"`:
		element, err := p.parse(t.Items, namespace)
		return &connect.Schema{Type: connect.TypeArray, Value: element}, err
	case `"map"`:
		value, err := p.parse(t.Values, namespace)
		return &connect.Schema{Type: connect.TypeMap, Key: &connect.Schema{Type: connect.TypeString}, Value: value}, err
	}
	return p.parse(t.Type, namespace) // a logical type has no effect
}

func (p avroParser) named(name, namespace string) (*connect.Schema, error) {
	primitives := map[string]connect.Type{
		"string":  connect.TypeString,
		"bytes":   connect.TypeBytes,
		"int":     connect.TypeInt32,
		"long":    connect.TypeInt64,
		"float":   connect.TypeFloat32,
		"double":  connect.TypeFloat64,
		"boolean": connect.TypeBoolean,
	}
	if t, ok := primitives[name]; ok {
		return &connect.Schema{Type: t}, nil
	}
	if record := cmp.Or(p.records[namespace+"."+name], p.records[name]); record != nil {
		return record, nil
	}
	return nil, fmt.Errorf(
		"the type %q is unknown, recursive or not supported; use string for enum and bytes for fixed", name)
}

func (p avroParser) record(t avroType, namespace string) (*connect.Schema, error) {
	s := &connect.Schema{Type: connect.TypeStruct, Name: t.Name}
	if dot := strings.LastIndexByte(t.Name, '.'); dot >= 0 {
		namespace = t.Name[:dot]
	} else if namespace != "" {
		s.Name = namespace + "." + t.Name
	}
	for _, f := range t.Fields {
		schema, err := p.parse(f.Type, namespace)
		// As in Java, an optional field has no default.
		if err == nil && !schema.Optional && f.Default != nil && string(f.Default) != "null" {
			schema = schema.Clone() // a named record's schema can be shared with other fields
			schema.Default, err = parseDefault(schema, string(f.Default))
		}
		if err != nil {
			return nil, fmt.Errorf("field %q: %w", f.Name, err)
		}
		s.Fields = append(s.Fields, connect.Field{Name: f.Name, Schema: schema})
	}
	// The record is registered only after its fields, so it cannot refer to itself.
	p.records[s.Name] = s
	return s, nil
}

// parseDefault converts a default from JSON by way of BSON, so that the same rules apply as to a document's values.
func parseDefault(s *connect.Schema, text string) (any, error) {
	v, err := bsondoc.ParseValue(text)
	if err != nil {
		return nil, err
	}
	doc, err := bson.Marshal(bsondoc.Of("default", v))
	if err != nil {
		return nil, err
	}
	return converter{}.value(s, bson.Raw(doc).Lookup("default"))
}
