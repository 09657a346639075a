package schema

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"time"
)

func mustRegistered(t *testing.T, schemaType, text string) *Registered {
	t.Helper()
	r, err := NewRegistered(schemaType, text, nil)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func avroRecordOf(fields string) string {
	return `{"type":"record","name":"R","fields":[` + fields + `]}`
}

func TestGoEncoderWritesGoTypes(t *testing.T) {
	type base struct{ ID int64 }
	type node struct {
		Next *node `json:"next"`
	}
	at := time.Date(2026, 1, 31, 0, 30, 0, 0, time.FixedZone("", 3600))
	for _, c := range []struct {
		name, schemaType, schema string
		v                        any
		want                     string
	}{
		{
			"logical types", "AVRO", avroRecordOf(`
			{"name":"at","type":{"type":"long","logicalType":"timestamp-millis"}},
			{"name":"day","type":["null",{"type":"int","logicalType":"date"}]},
			{"name":"clock","type":{"type":"int","logicalType":"time-millis"}},
			{"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":30,"scale":2}},
			{"name":"raw","type":"bytes"}`),
			struct {
				At, Day time.Time
				Clock   time.Duration
				Price   json.Number
				Raw     []byte
			}{at, at, time.Second, "12345678901234567890.25", []byte{0xe9}},
			`{"at":1769815800000,"day":20484,"clock":1000,"price":"12345678901234567890.25","raw":"é"}`,
		},
		{"nil and omitted", "AVRO", avroRecordOf(`
			{"name":"id","type":"long"},
			{"name":"tags","type":{"type":"array","items":"string"}},
			{"name":"sums","type":{"type":"map","values":"long"}},
			{"name":"count","type":"int","default":1},
			{"name":"absent","type":"int","default":2}`), struct {
			base
			Tags  []string
			Sums  map[string]int
			Count int `json:"count,omitempty"`
		}{base: base{1<<63 - 1}}, `{"id":9223372036854775807,"tags":[],"sums":{},"count":0,"absent":2}`},
		{
			"recursive", "AVRO", avroRecordOf(`{"name":"next","type":["null","R"]}`),
			node{&node{}},
			`{"next":{"next":null}}`,
		},
		{
			"map as record", "AVRO", avroRecordOf(`{"name":"day","type":{"type":"int","logicalType":"date"}}`),
			map[string]any{"day": at},
			`{"day":20484}`,
		},
		{"string", "AVRO", `"string"`, "a", `"a"`},
		{"bytes in JSON", "JSON", `{"type":"string"}`, []byte{0xe9}, `"6Q=="`},
		{"well-known types", "PROTOBUF", `syntax = "proto3"; import "google/protobuf/timestamp.proto";
			import "google/protobuf/duration.proto";
			message R { google.protobuf.Timestamp at = 1; google.protobuf.Duration took = 2; bytes raw = 3; }`, struct {
			At   time.Time
			Took time.Duration
			Raw  []byte
		}{at, -1500 * time.Millisecond, []byte{1}}, `{"at":"2026-01-30T23:30:00Z","took":"-1.500s","raw":"AQ=="}`},
		{"absent for nil", "JSON", `{"type":"object","required":["tags"],"properties":{"note":{"type":"string"},
			"tags":{"type":"array"}}}`, struct {
			Note  *string
			Tags  []string `json:"tags,omitempty"`
			Other int      `json:"other"`
		}{}, `{"other":0,"tags":[]}`},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := mustRegistered(t, c.schemaType, c.schema)
			encode, err := r.GoEncoder(reflect.TypeOf(c.v))
			if err != nil {
				t.Fatal(err)
			}
			text, _ := json.Marshal(c.v)
			data, err := encode(text)
			if err != nil {
				t.Fatal(err)
			}
			if got, err := r.Native(data); string(got) != c.want || err != nil {
				t.Errorf("got %s, %v; want %s", got, err, c.want)
			}
		})
	}
}

func TestGoEncoderRejectsTypesThatCannotFit(t *testing.T) {
	type row struct{ N int }
	for _, c := range []struct{ schemaType, schema, want string }{
		{"AVRO", avroRecordOf(`{"name":"m","type":"int","default":0}`), "the schema lacks the field N"},
		{"AVRO", avroRecordOf(`{"name":"n","type":"int"},{"name":"m","type":"int"}`), "lacks the field m, which"},
		{"AVRO", avroRecordOf(`{"name":"n","type":"string"}`), "field n: the Go type int does not fit"},
		{"PROTOBUF", `syntax = "proto3"; message R { int32 m = 1; }`, "the schema lacks the field N"},
		{"PROTOBUF", `syntax = "proto3"; import "confluent/type/decimal.proto";
			message R { confluent.type.Decimal n = 1; }`, "cannot be written"},
		{"JSON", `{"type":"object","additionalProperties":false}`, "the schema lacks the field N"},
		{"JSON", `{"properties":{"m":{}},"required":["m"]}`, "lacks the field m, which"},
	} {
		_, err := mustRegistered(t, c.schemaType, c.schema).GoEncoder(reflect.TypeFor[row]())
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", c.schema, err, c.want)
		}
	}
}

func TestResolveAppliesDefaultsAndAliases(t *testing.T) {
	writer := mustRegistered(t, "AVRO", avroRecordOf(`{"name":"old","type":["null","int"]},
		{"name":"at","type":{"type":"int","logicalType":"date"}},
		{"name":"state","type":{"type":"enum","name":"S","symbols":["A","B"]}}`))
	reader := mustRegistered(t, "AVRO", avroRecordOf(`{"name":"new","aliases":["old"],"type":["null","long"]},
		{"name":"at","type":{"type":"int","logicalType":"date"}},
		{"name":"state","type":{"type":"enum","name":"S","symbols":["A"],"default":"A"}},
		{"name":"unit","type":["string","null"],"default":"kg"},
		{"name":"since","type":{"type":"int","logicalType":"date"},"default":1}`))
	old, errOld := writer.FromJSON([]byte(`{"old":7,"at":3,"state":"B"}`))
	current, errCurrent := reader.FromJSON([]byte(`{"new":7,"at":3,"state":"A","unit":"kg","since":1}`))
	read, err := reader.Resolve(writer)
	if err != nil || errOld != nil || errCurrent != nil {
		t.Fatal(err, errOld, errCurrent)
	}
	want, _, _ := reader.Decode(current)
	if got, _, err := read(old); string(got) != string(want) || err != nil {
		t.Errorf("got %s, %v; want %s", got, err, want)
	}
}
