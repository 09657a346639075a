package schemaconvert

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/sr"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/exactvalue"
)

func TestAnUndeclaredPropertyIsAnError(t *testing.T) {
	r := start(t)
	const object = `{"type":"object","properties":{"a":{"type":"integer"}}}`
	for i, c := range []struct{ schema, document, without string }{
		{object, `{"b":2,"a":1}`, `{"a":1}`},
		{`{"type":"array","items":` + object + `}`, `[{"a":1},{"b":2}]`, `[{"a":1},{"a":null}]`},
		{`{"oneOf":[` + object + `,{"type":"string"}]}`, `{"a":1,"b":2}`, `{"a":1}`},
	} {
		data := append(r.register(fmt.Sprint("s", i), sr.TypeJSON, c.schema), c.document...)
		_, _, err := r.converter(JSONSchema()).Decode(t.Context(), connect.Target{}, data)
		text := fmt.Sprint(err)
		if !strings.Contains(text, `property "b"`) || !strings.Contains(text, "ottla.unknown.fields=ignore") {
			t.Errorf("%s: got the error %v", c.document, err)
		}
		_, got := r.decode(r.converter(JSONSchema(), "ottla.unknown.fields=ignore"), data)
		if !strings.Contains(got, c.without) {
			t.Errorf("%s: got %s, want %s", c.document, got, c.without)
		}
	}
}

func TestProtobufWritesNoNullAsZero(t *testing.T) {
	r := start(t)
	list := &connect.Schema{Type: connect.TypeArray, Value: of(connect.TypeInt32), Optional: true}
	value := record("R", "list", list, nil, "n", of(connect.TypeInt32).AsOptional(), nil)
	_, err := r.converter(Protobuf()).Encode(t.Context(), connect.Target{Topic: "t"}, value.Schema, value)
	if text := fmt.Sprint(err); !strings.Contains(text, "field n") || !strings.Contains(text, "nullables=false") {
		t.Errorf("got the error %v", err)
	}
	for setting, want := range map[string]string{
		"optional.for.nullables=true":  `{"list":[],"n":null}`,
		"wrapper.for.nullables=true":   `{"list":[],"n":null}`,
		"optional.for.nullables=false": `{"list":[],"n":0}`,
	} {
		c := r.converter(Protobuf(), setting)
		if _, got := r.decode(c, r.encode(c, strings.ReplaceAll(setting, "=", "-"), value)); got != want {
			t.Errorf("%s: got %s, want %s", setting, got, want)
		}
	}
}

func TestASinkGetsTheValuesThatTheSchemaCannotHold(t *testing.T) {
	r := start(t)
	const (
		numbers = `{"type":"object","properties":{"n":{"type":"number"},"list":{"type":"array","items":{"type":"number"}}}}`
		times   = `syntax="proto3"; import "google/protobuf/timestamp.proto"; message R {google.protobuf.Timestamp at=1;}`
	)
	asJSON := r.register("numbers", sr.TypeJSON, numbers)
	asProtobuf := r.register("times", sr.TypeProtobuf, times)
	for _, c := range []struct {
		plugin        connect.Plugin[connect.Converter]
		prefix        []byte
		data, headers string
	}{
		{JSONSchema(), asJSON, `{"n":0.30000000000000004}`, ""},
		{JSONSchema(), asJSON, `{"n":9007199254740993}`, `"text":"9007199254740993"}`},
		{JSONSchema(), asJSON, `{"n":0.10000000000000001}`, `"text":"0.10000000000000001","equivalent":true}`},
		{
			JSONSchema(), asJSON, `{"n":1.123456789012345678,"list":[1.123456789012345678]}`,
			`[{"path":["value","n"],"text":"1.123456789012345678"}]`,
		},
		{Protobuf(), asProtobuf, "\x00\x0a\x02\x08\x01", ""},
		{Protobuf(), asProtobuf, "\x00\x0a\x04\x08\x01\x10\x07", `"text":"1970-01-01 00:00:01.000000007"`},
	} {
		decoder := r.converter(c.plugin).(*converter)
		hasExact := decoder.ReturnExactValues()
		schema, value, err := decoder.Decode(t.Context(), connect.Target{}, append(slices.Clone(c.prefix), c.data...))
		record := connect.Record{Value: value}
		if hasExact() {
			exactvalue.Detach(&record)
		}
		_, plainErr := convert.AppendJSON(nil, schema, record.Value)
		got := fmt.Sprint(record.Headers)
		if err != nil || plainErr != nil || hasExact() != (c.headers != "") || !strings.Contains(got, c.headers) {
			t.Errorf("%q: got the headers %s (%v, %v)", c.data, got, err, plainErr)
		}
	}
}

func TestAvroDropsNoFieldThatTheLatestSchemaLacks(t *testing.T) {
	r := start(t)
	r.register("t-value", sr.TypeAvro, `{"type":"record","name":"R","fields":[{"name":"a","type":"int"}]}`)
	value := record("R", "a", of(connect.TypeInt32), int32(1), "b", of(connect.TypeInt32), int32(2))
	for unknown, fails := range map[string]bool{"reject": true, "ignore": false} {
		c := r.converter(Avro(), "auto.register.schemas=false", "use.latest.version=true",
			"ottla.unknown.fields="+unknown)
		_, err := c.Encode(t.Context(), connect.Target{Topic: "t"}, value.Schema, value)
		if (err != nil) != fails || fails && !strings.Contains(err.Error(), "has no field b") {
			t.Errorf("%s: got the error %v", unknown, err)
		}
	}
}

func TestAvroKeepsTheTimesThatConnectLacks(t *testing.T) {
	r := start(t)
	for logicalType, name := range map[string]string{
		"time-micros": "MicroTime", "timestamp-micros": "MicroTimestamp", "timestamp-nanos": "NanoTimestamp",
		"local-timestamp-millis": "Timestamp", "local-timestamp-micros": "MicroTimestamp",
		"local-timestamp-nanos": "NanoTimestamp",
	} {
		field := `{"type":"long","logicalType":"` + logicalType + `"}`
		text := `{"type":"record","name":"R","fields":[{"name":"at","type":` + field + `}]}`
		data := append(r.register(logicalType, sr.TypeAvro, text), 14)

		c := r.converter(Avro()).(*converter)
		schema, value := r.decode(c, data)
		if got := schema.Fields[0].Schema.Name; got != "io.debezium.time."+name || value != `{"at":7}` {
			t.Errorf("%s is read as %s, with the name %q", logicalType, value, got)
		}
		if written, _, err := c.codec.Describe(schema); err != nil || !strings.Contains(written, field) {
			t.Errorf("%s is written as %s (%v)", logicalType, written, err)
		}
		schema, _ = r.decode(r.converter(Avro(), typeNamesProperty+"=false"), data)
		if got := schema.Fields[0].Schema; !got.Equal(of(connect.TypeInt64)) {
			t.Errorf("with the earlier default, %s is read as %+v", logicalType, got)
		}
	}
}

func TestANullArrayInProtobufIsRestored(t *testing.T) {
	r := start(t)
	list := &connect.Schema{Type: connect.TypeArray, Value: of(connect.TypeInt32), Optional: true}
	table := &connect.Schema{
		Type: connect.TypeMap, Key: of(connect.TypeString), Value: of(connect.TypeInt32), Optional: true,
	}
	row := record("Row", "a-list", list, nil, "empty", list, []any{}, "table", table, nil, "grid", list, nil)
	event := record("Event", "after", row.Schema, row)
	c := r.converter(Protobuf(), "scrub.invalid.names=true").(*converter)
	grid := exactvalue.NewHeader(`[{"path":["value","after","grid"],"text":"{{1},{2}}"}]`)
	sent := connect.Record{Headers: []connect.Header{grid}}
	if err := exactvalue.NoteNulls(&sent, c.NullsWrittenAsEmpty(event)); err != nil {
		t.Fatal(err)
	}

	schema, value, err := c.Decode(t.Context(), connect.Target{}, r.encode(c, "t", event))
	if err != nil {
		t.Fatal(err)
	}
	received := connect.Record{ValueSchema: schema, Value: value, Headers: sent.Headers}
	exactvalue.RestoreNulls(&received)
	const want = `{"after":{"a_list":null,"empty":[],"table":null,"grid":[]}}`
	if got := r.text(schema, received.Value); got != want || received.Headers[0].Value != grid.Value {
		t.Errorf("got %s, with the headers %v", got, received.Headers)
	}
}
