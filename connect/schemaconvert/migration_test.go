package schemaconvert

import (
	"testing"

	"github.com/twmb/franz-go/pkg/sr"

	"ottla.dev/ottla/connect"
)

// The expectations follow the source of Confluent's converters. Any other text is another schema ID.

func TestAvroDocumentation(t *testing.T) {
	r := start(t)
	number := record("d.Number", "scale", of(connect.TypeInt32), int32(1))
	number.Schema.Doc = "A number"
	number.Schema.Optional = true
	number.Schema.Default = number
	r.encode(r.converter(Avro()), "t", record("Key", "id", number.Schema, number))
	const want = `{"type":"record","name":"Key","fields":[{"name":"id","type":["null",{"type":"record","name":"Number","namespace":"d",` +
		`"fields":[{"name":"scale","type":"int"}],"connect.doc":"A number","connect.default":{"scale":1},` +
		`"connect.name":"d.Number"}],"default":{"scale":1}}],"connect.name":"Key"}`
	if got, err := r.client.SchemaByVersion(t.Context(), "t-value", 1); err != nil || got.Schema.Schema != want {
		t.Errorf("got  %s, %v\nwant %s", got.Schema.Schema, err, want)
	}

	header := r.register("in", sr.TypeAvro,
		`{"type":"record","name":"R","doc":"r","fields":[{"name":"a","type":"int","doc":"f"}]}`)
	s, _ := r.decode(r.converter(Avro()), append(header, 0))
	r.encode(r.converter(Avro()), "out", &connect.Struct{Schema: s, Values: []any{int32(0)}})
	const again = `{"type":"record","name":"R","doc":"r","fields":[{"name":"a","type":"int","doc":"f"}],` +
		`"connect.parameters":{"io.confluent.connect.avro.record.doc":"r","io.confluent.connect.avro.field.doc.a":"f"},"connect.name":"R"}`
	if got, err := r.client.SchemaByVersion(t.Context(), "out-value", 1); err != nil || got.Schema.Schema != again {
		t.Errorf("got  %s, %v\nwant %s", got.Schema.Schema, err, again)
	}
}

func TestScrubbedNames(t *testing.T) {
	r := start(t)
	var fields []any
	for _, name := range []string{"__deleted", "a$b", "größe", "$c", "1d", "e f-g", "名", "住"} {
		fields = append(fields, name, of(connect.TypeInt32), int32(1))
	}
	const rest = `deleted":1,"a_24b":1,"gr_C3_B6_C3_9Fe":1,"_24c":1,"x1d":1,"e_f_g":1,"_E5_90_8D":1,"_E4_BD_8F":1}`
	for name, want := range map[string]string{"avro": `{"__` + rest, "protobuf": `{"x__` + rest} {
		c := r.converter(formats()[name], "scrub.invalid.names=true")
		if _, got := r.decode(c, r.encode(c, name, record("my-db.Row", fields...))); got != want {
			t.Errorf("%s:\ngot  %s\nwant %s", name, got, want)
		}
	}
}

// A key keeps its bytes although its subject has another text for its schema.
func TestKeysKeepTheirSchemaID(t *testing.T) {
	r := start(t)
	key := record("db.t.Key", "id", of(connect.TypeInt32), int32(1))
	for name, want := range map[string][]byte{
		"json": append(r.register("json-key", sr.TypeJSON,
			`{"type":"object","title":"db.t.Key","properties":{"id":{"type":"integer","connect.index":0,"connect.type":"int32"}}}`),
			`{"id":1}`...),
		"protobuf": append(
			r.register("protobuf-key", sr.TypeProtobuf,
				`syntax = "proto3"; package db.t; option java_package = "x"; message Key { int32 id = 1; }`),
			0,
			8,
			1,
		),
	} {
		for _, settings := range [][]string{{"auto.register.schemas=false", "use.latest.version=true"}, nil} {
			if got := r.encodeKey(r.converter(formats()[name], settings...), name, key); string(got) != string(want) {
				t.Errorf("%s with %v: got %q, want %q", name, settings, got, want)
			}
		}
	}
}

func (r rig) encodeKey(c connect.Converter, topic string, key *connect.Struct) []byte {
	r.Helper()
	data, err := c.Encode(r.Context(), connect.Target{Topic: topic, Role: connect.RoleKey}, key.Schema, key)
	if err != nil {
		r.Fatal(topic, ": ", err)
	}
	return data
}

func TestAKeyTakesNoOtherSchemaID(t *testing.T) {
	r := start(t)
	key := record("Key", "id", of(connect.TypeInt32), int32(1))
	own := r.encodeKey(r.converter(Protobuf()), "written", key)
	r.register("written-key", sr.TypeProtobuf,
		`syntax = "proto3"; option java_package = "x"; message Key { int32 id = 1; }`)
	r.register("wider-key", sr.TypeProtobuf, `syntax = "proto3"; message Key { int32 id = 1; int32 shop = 2; }`)
	for _, topic := range []string{"written", "wider"} {
		if got := r.encodeKey(r.converter(Protobuf()), topic, key); string(got) != string(own) {
			t.Errorf("%s: got %q, want %q", topic, got, own)
		}
	}
}

func TestUnsetBranchesOfUnions(t *testing.T) {
	r := start(t)
	header := r.register("p", sr.TypeProtobuf,
		`syntax = "proto2"; message M { oneof o { int32 a = 1 [default = 5]; int32 b = 2; } }`)
	if _, got := r.decode(r.converter(Protobuf()), append(header, 0, 0x10, 7)); got != `{"o_0":{"a":null,"b":7}}` {
		t.Errorf("Protobuf: got %s", got)
	}
	union := record("io.confluent.connect.json.OneOf",
		"a", of(connect.TypeString).AsOptional(), nil, "b", of(connect.TypeInt32).AsOptional(), nil)
	got := r.encode(r.converter(JSONSchema()), "j", record("R", "u", union.Schema.AsOptional(), union))[5:]
	if string(got) != `{"u":null}` {
		t.Errorf("JSON Schema: got %s", got)
	}
}
