package formats

import (
	"encoding/json"
	"reflect"
	"time"

	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/engine/topology"
)

// This file writes Go values as change capture with JsonConverter writes them. Package streamstest uses these records, so
// that a test passes through the same decoders and checks as a run.

const structType = "struct"

// A connectSchema is a schema of JsonConverter.
type connectSchema struct {
	Type     string          `json:"type"`
	Optional bool            `json:"optional"`
	Name     string          `json:"name,omitempty"`
	Field    string          `json:"field,omitempty"`
	Fields   []connectSchema `json:"fields,omitzero"`
	Items    *connectSchema  `json:"items,omitempty"`
}

func appendEnvelope(dst []byte, schema connectSchema, payload any) ([]byte, error) {
	data, err := json.Marshal(struct {
		Schema  connectSchema `json:"schema"`
		Payload any           `json:"payload"`
	}{schema, payload})
	return append(dst, data...), err
}

func appendCapturedKey(dst []byte, topic string, key reflect.Value) ([]byte, error) {
	schema, payload, err := connectValue(key, true)
	if err != nil {
		return dst, err
	}
	if schema.Type != structType {
		schema.Field = "id"
		payload = map[string]any{schema.Field: payload}
		schema = connectSchema{Type: structType, Fields: []connectSchema{schema}}
	}
	schema.Name = topic + ".Key"
	return appendEnvelope(dst, schema, payload)
}

func appendCapturedRow(dst []byte, topic string, row reflect.Value) ([]byte, error) {
	after, payload, err := connectValue(row, true)
	if err != nil {
		return dst, err
	}
	after.Name = topic + ".Value"
	after.Field = "after"
	schema := connectSchema{Type: structType, Name: topic + ".Envelope"}
	schema.Fields = []connectSchema{after, {Type: "string", Field: "op"}}
	return appendEnvelope(dst, schema, map[string]any{"after": payload, "op": change.Created})
}

func truncation() topology.Record {
	return topology.Record{
		Value:   []byte(`{"before":null,"after":null,"op":"` + change.Truncated + `"}`),
		Headers: []topology.Header{{Key: change.PartitionsHeader}},
	}
}

// connectValue returns the schema and the payload of a value. Only a whole row or key is a struct; within it, a struct is
// a column of JSON.
func connectValue(v reflect.Value, isRow bool) (s connectSchema, payload any, err error) {
	t := v.Type()
	s = connectSchema{Type: "string", Optional: true}
	switch kind := t.Kind(); {
	case kind == reflect.Pointer && v.IsNil():
		s, _, err = connectValue(reflect.Zero(t.Elem()), false)
		return s, nil, err
	case kind == reflect.Pointer:
		return connectValue(v.Elem(), isRow)
	case t == reflect.TypeFor[time.Time]():
		s.Name = "io.debezium.time.ZonedTimestamp"
		return s, v.Interface(), nil
	case t == reflect.TypeFor[time.Duration]():
		s.Type = "int64"
		s.Name = "io.debezium.time.MicroDuration"
		return s, time.Duration(v.Int()).Microseconds(), nil
	case t == reflect.TypeFor[json.Number]():
		text, err := json.Marshal(v.Interface())
		return s, string(text), err
	case isCustom(t):
	case isRow && kind == reflect.Struct:
		return connectStruct(v)
	case isBytes(t):
		s.Type = "bytes"
		return s, v.Interface(), nil
	case kind == reflect.Slice:
		return connectArray(v)
	case connectType(kind) != "":
		s.Type = connectType(kind)
		return s, v.Interface(), nil
	}
	pointer := reflect.New(t) // the methods of a type may need one
	pointer.Elem().Set(v)
	text, err := json.Marshal(pointer.Interface())
	s.Name = decode.DebeziumJSON
	return s, string(text), err
}

// connectType returns the primitive type of Connect for a kind, or "".
func connectType(kind reflect.Kind) string {
	switch {
	case kind == reflect.String:
		return "string"
	case kind == reflect.Bool:
		return "boolean"
	case kind == reflect.Float32 || kind == reflect.Float64:
		return "double"
	case kind >= reflect.Int && kind <= reflect.Int64:
		return "int64"
	}
	return ""
}

func connectStruct(v reflect.Value) (connectSchema, any, error) {
	s := connectSchema{Type: structType, Optional: true, Fields: []connectSchema{}}
	payload := map[string]any{}
	for _, f := range fieldsOf(v.Type()) {
		member, err := v.FieldByIndexErr(f.index)
		if err != nil { // an embedded pointer is nil
			member = reflect.Zero(f.typ)
		}
		var field connectSchema
		if field, payload[f.name], err = connectValue(member, false); err != nil {
			return s, nil, err
		}
		field.Field = f.name
		s.Fields = append(s.Fields, field)
	}
	return s, payload, nil
}

func connectArray(v reflect.Value) (connectSchema, any, error) {
	items, _, err := connectValue(reflect.Zero(v.Type().Elem()), false)
	s := connectSchema{Type: "array", Optional: true, Items: &items}
	if v.IsNil() {
		return s, nil, err
	}
	payload := make([]any, v.Len())
	for i := 0; i < len(payload) && err == nil; i++ {
		_, payload[i], err = connectValue(v.Index(i), false)
	}
	return s, payload, err
}
