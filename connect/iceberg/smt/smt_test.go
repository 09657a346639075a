package smt

import (
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/convert"
)

type properties = map[string]string

func parse(t *testing.T, text string) any {
	t.Helper()
	value, err := convert.ParseJSON([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return value
}

// apply returns the transformed value as JSON, "dropped", or the error.
func apply(t *testing.T, transform connect.Transform, r connect.Record) string {
	t.Helper()
	r.Topic = "in"
	r.Partition = 3
	r.Timestamp = time.UnixMilli(9)
	keep, err := transform.Apply(&r, &connect.Origin{Offset: 7})
	if err != nil {
		return err.Error()
	}
	if !keep {
		return "dropped"
	}
	encoder := convert.JSONEncoder{KeepNulls: true, NumericDecimals: true}
	text, err := encoder.Append(nil, r.ValueSchema, r.Value)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestValuesWithoutSchemas(t *testing.T) {
	const about = `"ts_ms":5,"source":{"db":"d","schema":"s","table":"t"}`
	for _, c := range []struct {
		plugin      plugin
		properties  properties
		value, want string
	}{
		{
			copyValuePlugin(),
			properties{"source.field": "a", "target.field": "b"},
			`{"b":0,"a":[1]}`,
			`{"a":[1],"b":[1]}`,
		},
		{copyValuePlugin(), properties{"source.field": "a", "target.field": "b"}, `1`, "must be a struct or an object"},
		{
			metadataPlugin(),
			properties{"field_name": "k"},
			`{}`,
			`{"k_topic":"in","k_partition":3,"k_offset":7,"k_timestamp":9}`,
		},
		{
			metadataPlugin(),
			properties{"nested": "true", "external_field": "cluster,eu"},
			`{}`,
			`{"_kafka_metadata":{"topic":"in","partition":3,"offset":7,"timestamp":9,"cluster":"eu"}}`,
		},
		{
			debeziumPlugin(),
			properties{"cdc.target.pattern": "lake.{db}_{table}"},
			`{"op":"d","before":{"id":1},` + about + `}`,
			`{"id":1,"_cdc":{"op":"D","ts":5,"offset":7,"source":"s.t","target":"lake.s_t","key":{"id":1}}}`,
		},
		{debeziumPlugin(), nil, `{"op":"t",` + about + `}`, `op="t" has no row`},
		{debeziumPlugin(), nil, `null`, `null`},
		{
			dmsPlugin(), nil,
			`{"data":{"id":1},"metadata":{"operation":"update","timestamp":"x","schema-name":"s","table-name":"t"}}`,
			`{"id":1,"_cdc":{"op":"U","ts":"x","source":"s.t"}}`,
		},
		{dmsPlugin(), nil, `{"control":{},"metadata":{}}`, "dropped"},
		{dmsPlugin(), nil, `{"id":1}`, "not an event of DMS"},
	} {
		r := connect.Record{Key: parse(t, `{"id":1}`), Value: parse(t, c.value)}
		if got := apply(t, connecttest.New(t, c.plugin, c.properties), r); !strings.Contains(got, c.want) {
			t.Errorf("%s of %s:\n got %s\nwant %s", c.plugin.Class, c.value, got, c.want)
		}
	}
}

func structOf(fields []connect.Field, values ...any) *connect.Struct {
	return &connect.Struct{Schema: &connect.Schema{Type: connect.TypeStruct, Fields: fields}, Values: values}
}

// Apache's transforms replace such a null with the default: iceberg issue 17652.
func TestANullWithADefaultStaysNull(t *testing.T) {
	text := required(connect.TypeString)
	row := structOf(
		[]connect.Field{{Name: "a", Schema: &connect.Schema{Type: text.Type, Optional: true, Default: "x"}}}, nil)
	source := structOf([]connect.Field{{Name: "db", Schema: text}, {Name: "table", Schema: text}}, "d", "t")
	event := structOf([]connect.Field{
		{Name: "op", Schema: text},
		{Name: "after", Schema: row.Schema},
		{Name: "source", Schema: source.Schema},
		{Name: "ts_ms", Schema: optional(connect.TypeInt64)},
	}, "u", row, source, int64(5))

	unwrap := connecttest.New(t, debeziumPlugin(), nil)
	const unwrapped = `{"a":null,"_cdc":{"op":"U","ts":5,"offset":7,"source":"d.t","target":"d.t"`
	if got := apply(t, unwrap, connect.Record{ValueSchema: event.Schema, Value: event}); got != unwrapped+"}}" {
		t.Errorf("without a key: %s", got)
	}
	keyed := connect.Record{KeySchema: text, Key: "k", ValueSchema: event.Schema, Value: event}
	if got := apply(t, unwrap, keyed); got != unwrapped+`,"key":"k"}}` {
		t.Errorf("with a key: %s", got)
	}
	copier := connecttest.New(t, copyValuePlugin(), properties{"source.field": "a", "target.field": "b"})
	if got := apply(t, copier, connect.Record{ValueSchema: row.Schema, Value: row}); got != `{"a":null,"b":null}` {
		t.Errorf("copied: %s", got)
	}
}

func TestJSONToMap(t *testing.T) {
	transform := connecttest.New(t, jsonToMapPlugin(), nil)
	for text, want := range map[string]string{
		`{"a":1,"none":null,"empty":[],"void":{},"a":2.5}`:  `{"a":2.5}`,
		`{"o":{"x":"é","y":{ "z": 1.50 },"n":null}}`:        `{"o":{"x":"é","y":"{\"z\":1.50}","n":"null"}}`,
		`{"l":[1,"b"],"m":[[1],["b"],[]],"s":[{"k":1},{}]}`: `{"l":["1","b"],"m":[["1"],["b"],[]],"s":[{"k":"1"},{}]}`,
		`{"n":[[1],[2]],"huge":99999999999999999999}`:       `{"n":[[1],[2]],"huge":99999999999999999999}`,
		`[1]`:  "the value is not a JSON object",
		`{} x`: "the value is not a JSON object",
		``:     "the value is not a JSON object",
	} {
		if got := apply(t, transform, connect.Record{Value: text}); got != want {
			t.Errorf("%s:\n got %s\nwant %s", text, got, want)
		}
	}
	whole := connecttest.New(t, jsonToMapPlugin(), properties{"json.root": "true"})
	if got := apply(t, whole, connect.Record{Value: `{"a":1}`}); got != `{"payload":{"a":"1"}}` {
		t.Errorf("with json.root: %s", got)
	}
}
