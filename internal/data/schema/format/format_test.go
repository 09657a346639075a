package format

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/avro"
)

func mustParse(t *testing.T, schemaType, text string, deps ...Dependency) Schema {
	t.Helper()
	s, err := Parse(schemaType, text, deps)
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return s
}

type change struct{ writer, reader, want string }

func checkChanges(t *testing.T, schemaType, template string, changes []change) {
	t.Helper()
	for _, c := range changes {
		w := mustParse(t, schemaType, fmt.Sprintf(template, c.writer))
		r := mustParse(t, schemaType, fmt.Sprintf(template, c.reader))
		got := ""
		if found := r.CanRead(w); len(found) > 0 {
			got = found[0].Type
		}
		if got != c.want {
			t.Errorf("%s → %s: got %v, want %q", c.writer, c.reader, r.CanRead(w), c.want)
		}
		if found := r.CanRead(mustParse(t, schemaType, r.Text(true))); len(found) > 0 {
			t.Errorf("%s cannot read its normalized self: %v", c.reader, found)
		}
		// The library infers a default of null, which the specification and Java do not.
		if schemaType == TypeAvro && c.want != "READER_FIELD_MISSING_DEFAULT_VALUE" {
			err := avro.CheckCompatibility(avro.MustParse(w.Text(false)), avro.MustParse(r.Text(false)))
			if (err == nil) != (c.want == "") {
				t.Errorf("%s → %s: the Avro library disagrees: %v", c.writer, c.reader, err)
			}
		}
	}
}

func TestAvroCompatibility(t *testing.T) {
	field := func(typ string) string { return `{"name":"a","type":` + typ + `}` }
	enum := func(rest string) string { return field(`{"type":"enum","name":"E","symbols":` + rest + `}`) }
	checkChanges(t, TypeAvro, `{"type":"record","name":"R","fields":[%s]}`, []change{
		{``, field(`"int","default":1`), ""},
		{``, field(`["null","int"]`), "READER_FIELD_MISSING_DEFAULT_VALUE"},
		{``, field(`"string","default":null`), "READER_FIELD_MISSING_DEFAULT_VALUE"},
		{``, field(`"int","default":3000000000`), "READER_FIELD_MISSING_DEFAULT_VALUE"},
		{``, field(`["null","int"],"default":"null"`), "READER_FIELD_MISSING_DEFAULT_VALUE"},
		{``, field(`{"type":"enum","name":"E","symbols":["A"]},"default":"B"`), "READER_FIELD_MISSING_DEFAULT_VALUE"},
		{``, field(`{"type":"array","items":"long"},"default":[1.5]`), "READER_FIELD_MISSING_DEFAULT_VALUE"},
		{
			``,
			field(`{"type":"record","name":"S","fields":[{"name":"x","type":"int"}]},"default":{}`),
			"READER_FIELD_MISSING_DEFAULT_VALUE",
		},
		{``, field(`{"type":"record","name":"S","fields":[{"name":"x","type":"int","default":1}]},"default":{}`), ""},
		{``, field(`{"type":"map","values":"double"},"default":{"k":1}`), ""},
		{field(`"int"`), ``, ""},
		{field(`"int"`), field(`"double"`), ""},
		{field(`"long"`), field(`"int"`), "TYPE_MISMATCH"},
		{field(`"string"`), field(`["null","bytes"]`), ""},
		{field(`["null","int"]`), field(`["string","int"]`), "MISSING_UNION_BRANCH"},
		{field(`"int"`), `{"name":"b","aliases":["a"],"type":"int"}`, ""},
		{enum(`["A","B"]`), enum(`["A"]`), "MISSING_ENUM_SYMBOLS"},
		{enum(`["A","B"]`), enum(`["A"],"default":"A"`), ""},
		{
			field(`{"type":"fixed","name":"F","size":1}`),
			field(`{"type":"fixed","name":"F","size":2}`),
			"FIXED_SIZE_MISMATCH",
		},
		{field(`{"type":"fixed","name":"F","size":1}`), field(`{"type":"fixed","name":"G","size":1}`), "NAME_MISMATCH"},
		{field(`["null","R"]`), field(`["null","R","int"]`), ""},
		{field(`{"type":"map","values":"long"}`), field(`{"type":"map","values":"int"}`), "TYPE_MISMATCH"},
	})
}

func TestProtobufCompatibility(t *testing.T) {
	checkChanges(t, TypeProtobuf, `syntax = "proto3"; message M { %s }`, []change{
		{`int32 a = 1; bool c = 3;`, `uint64 renamed = 1; string b = 2;`, ""},
		{`string a = 1; fixed32 b = 2;`, `repeated bytes a = 1; sfixed32 b = 2;`, ""},
		{`int32 a = 1;`, `optional int32 a = 1;`, ""},
		{`int32 a = 1;`, `sint32 a = 1;`, "FIELD_SCALAR_KIND_CHANGED"},
		{`int32 a = 1;`, `M a = 1;`, "FIELD_KIND_CHANGED"},
		{`int32 a = 1;`, `repeated int32 a = 1;`, ""},
		{`optional int32 a = 1;`, `repeated int32 a = 1;`, "FIELD_NUMERIC_LABEL_CHANGED"},
		{`repeated int32 a = 1;`, `int32 a = 1;`, "FIELD_NUMERIC_LABEL_CHANGED"},
		{`oneof o { int32 a = 1; int32 b = 2; }`, `oneof renamed { int32 a = 1; }`, "ONEOF_FIELD_REMOVED"},
		{`oneof o { int32 a = 1; int32 b = 2; }`, `oneof o { int32 a = 1; } int32 b = 2;`, ""},
		{`oneof o { int32 a = 1; int32 b = 2; }`, ``, ""},
		{`oneof o { int32 a = 1; }`, `oneof o { int32 b = 2; }`, "ONEOF_FIELD_REMOVED"},
		{`M a = 1;`, `N a = 1; message N {}`, "FIELD_NAMED_TYPE_CHANGED"},
		{`message N {}`, ``, "MESSAGE_REMOVED"},
		{`map<string, int32> a = 1;`, `map<string, int64> b = 1;`, ""},
		{`map<string, int32> a = 1;`, `map<string, string> a = 1;`, "FIELD_SCALAR_KIND_CHANGED"},
		{`int32 a = 1;`, `oneof o { int32 a = 1; int32 b = 2; }`, ""},
		{`int32 a = 1; int32 b = 2;`, `oneof o { int32 a = 1; int32 b = 2; }`, "MULTIPLE_FIELDS_MOVED_TO_ONEOF"},
		{
			`int32 a = 1; oneof o { int32 b = 2; }`,
			`oneof o { int32 a = 1; int32 b = 2; }`,
			"FIELD_MOVED_TO_EXISTING_ONEOF",
		},
		{`oneof o { int32 a = 1; int32 b = 2; }`, `oneof o { int32 a = 1; }`, "ONEOF_FIELD_REMOVED"},
	})
	checkChanges(t, TypeProtobuf, `syntax = "proto2"; %s`, []change{
		{`package a;`, `package b;`, "PACKAGE_CHANGED"},
		{`message M {}`, `message M { required int32 a = 1; }`, "REQUIRED_FIELD_ADDED"},
		{`message M { required int32 a = 1; }`, `message M {}`, "REQUIRED_FIELD_REMOVED"},
	})
	const root = `syntax = "proto3"; import "d.proto"; message M { D d = 1; }`
	with := func(typ string) Schema {
		return mustParse(t, TypeProtobuf, root, Dependency{
			"d.proto", `syntax = "proto3"; message D { ` + typ + ` a = 1; }`,
		})
	}
	if len(with("string").CanRead(with("int32"))) == 0 {
		t.Error("a change in an imported message went unnoticed")
	}
}

func TestJSONCompatibility(t *testing.T) {
	const (
		a      = `"properties":{"a":{"type":"string"}}`
		closed = `"additionalProperties":false`
	)
	const list = `"type":"object","properties":{"next":{"oneOf":[{"type":"null"},{"$ref":"#"}]}}`
	const tree = `"type":"object","properties":{"next":{"$ref":"#"},"n":{"$ref":"#/definitions/n"}},"definitions":{"n":{"type":"%s"}}`
	checkChanges(t, TypeJSON, `{%s}`, []change{
		{``, a, "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL"},
		{closed, a + "," + closed, ""},
		{a, ``, ""},
		{a + "," + closed, closed, "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL"},
		{a, a + "," + closed, "ADDITIONAL_PROPERTIES_REMOVED"},
		{a, a + `,"required":["a"]`, "REQUIRED_ATTRIBUTE_ADDED"},
		{`"type":"integer","maximum":5`, `"type":"number","exclusiveMaximum":6`, ""},
		{`"maximum":5`, `"exclusiveMaximum":5`, "MAXIMUM_DECREASED"},
		{`"minimum":1`, `"minimum":2`, "MINIMUM_INCREASED"},
		{`"multipleOf":4`, `"multipleOf":2`, ""},
		{`"type":"number"`, `"type":"integer"`, "TYPE_NARROWED"},
		{`"enum":[1,2]`, `"enum":[1]`, "ENUM_ARRAY_NARROWED"},
		{`"const":1`, `"enum":[1,2]`, ""},
		{`"maxLength":3`, `"maxLength":2`, "MAX_LENGTH_DECREASED"},
		{`"pattern":"(?=a)"`, `"pattern":"b"`, "PATTERN_CHANGED"},
		{`"type":["string","null"]`, `"oneOf":[{"type":"null"},{"type":"string"}]`, ""},
		{`"oneOf":[{"type":"null"},{"type":"string"}]`, `"type":["string","null"]`, ""},
		{
			`"oneOf":[{"type":"null"},{"type":"string"}]`,
			`"oneOf":[{"type":"null"}]`,
			"COMBINED_TYPE_SUBSCHEMAS_CHANGED",
		},
		{`"items":{"type":"number"}`, `"items":{"type":"string"}`, "TYPE_NARROWED"},
		{`"allOf":[{"type":"string"},{"maxLength":1}]`, `"allOf":[{"maxLength":2},{"type":"string"}]`, ""},
		{``, `"not":{"type":"null"}`, "NOT_TYPE_EXTENDED"},
		{``, `"dependencies":{"a":["b"]}`, "DEPENDENCY_ARRAY_EXTENDED"},
		{list, list, ""},
		{fmt.Sprintf(tree, "integer"), fmt.Sprintf(tree, "number"), ""},
		{fmt.Sprintf(tree, "number"), fmt.Sprintf(tree, "integer"), "TYPE_NARROWED"},
	})
}

func TestAvroTextIsJavas(t *testing.T) {
	got := mustParse(t, TypeAvro, `{"z":1, "fields":[{"default":null,"type":["null",{"type":"a.b.R"},"o.D"],"name":"f"},
		{"name":"g","type":{"type":"string"}}], "name":"a.b.R", "type":"record", "doc":"<é>\n"}`,
		Dependency{"o.D", `{"type":"fixed","name":"o.D","size":1}`}).Text(false)
	want := `{"type":"record","name":"R","namespace":"a.b","doc":"<é>\n` +
		`","fields":[{"name":"f","type":["null","R","o.D"],"default":null},{"name":"g","type":"string"}],"z":1}`
	if got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestProtobufSurvivesSerialization(t *testing.T) {
	for _, text := range []string{
		`syntax = "proto3"; package p; import "confluent/meta.proto"; import "google/type/date.proto"; option java_package = "x\"y";
		message M { message A {} map<string, A> m = 1; message B {} optional int32 o_p = 2 [json_name = "q", deprecated = true];
			oneof c { google.type.Date d = 3; E e = 4 [(confluent.field_meta) = { doc: "d", params: [{key: "k", value: "v"}], tags: ["a", "b"] }]; }
			reserved 9, 11 to 12; reserved "old"; }
		enum E { option allow_alias = true; Z = 0; Y = 0; N = -1; } service S { rpc R(stream M) returns (M); }`,
		`syntax = "proto2"; message M { required bytes b = 1 [default = "\001\377"]; optional double d = 2 [default = -inf];
			repeated group G = 3 { optional E e = 1 [default = B]; } extensions 100 to max; enum E { A = 1; B = 2; } }
		extend M { optional int32 x = 100; }`,
		`edition = "2023"; message M { int32 a = 1 [features.field_presence = IMPLICIT]; repeated M m = 2; reserved old; }`,
	} {
		first, err := mustParse(t, TypeProtobuf, text).(*Protobuf).Format("serialized")
		if err != nil {
			t.Fatal(err)
		}
		printed := mustParse(t, TypeProtobuf, first).Text(false)
		if second, _ := mustParse(t, TypeProtobuf, printed).(*Protobuf).Format("serialized"); second != first {
			t.Errorf("the descriptor of\n%s\ndiffers from that of\n%s", printed, text)
		}
	}
}

func TestInvalidSchemas(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		t.Error("a schema caused a request")
	}))
	defer server.Close()
	file := filepath.Join(t.TempDir(), "schema")
	if err := os.WriteFile(file, []byte("{}"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range [][3]string{
		{TypeJSON, `{"$ref":"` + server.URL + `/s.json"}`, "not among the schema's references"},
		{TypeJSON, `{"$schema":"` + server.URL + `/s.json"}`, "not among the schema's references"},
		{TypeJSON, `{"$ref":"file://` + filepath.ToSlash(file) + `"}`, "not among the schema's references"},
		{
			TypeProtobuf,
			`syntax = "proto3"; import "` + filepath.ToSlash(file) + `";`,
			"not among the schema's references",
		},
		{TypeJSON, `{"allOf":[` + strings.Repeat("{},", maxJSONObjects) + `{}]}`, "too large"},
		{TypeJSON, `{"pattern":"` + strings.Repeat("a{999}", 500) + `"}`, "pattern too large"},
		{TypeJSON, `{"type":"text"}`, "type"},
		{TypeJSON, `{"maximum":1e999999}`, "out of range"},
		{TypeAvro, strings.Repeat("[", 5000), "levels deep"},
		{TypeProtobuf, strings.Repeat("message M { /* } */ ", 5000), "levels deep"},
		{TypeProtobuf, "AAAA", "serialized descriptor"},
		{TypeAvro, `"Missing"`, "undefined type"},
		{TypeAvro, `["int","int"]`, "duplicate type"},
		{TypeAvro, `{"type":"record","name":"a-b","fields":[]}`, "illegal character"},
		{"XML", `<a/>`, "unknown schema type"},
	} {
		if _, err := Parse(c[0], c[1], nil); err == nil || !strings.Contains(err.Error(), c[2]) {
			t.Errorf("%.80s: got %v, want %q", c[1], err, c[2])
		}
	}
}

// messageIndexes returns the index path of each message other than a map entry.
func messageIndexes(s protoScope, prefix string, paths map[string]string) map[string]string {
	for i, m := range each(s.Messages()) {
		path := fmt.Sprint(prefix, "/", i)
		if !m.IsMapEntry() {
			paths[string(m.FullName())] = path
			messageIndexes(m, path, paths)
		}
	}
	return paths
}

// Records refer to their message by index, so printing a schema must not move one.
func TestPrintedProtobufKeepsMessageIndexes(t *testing.T) {
	parse := func(body string) *Protobuf {
		return mustParse(t, TypeProtobuf,
			`syntax = "proto2"; message M { extensions 100 to 200; `+body+` }`).(*Protobuf)
	}
	for name, body := range map[string]string{
		"between maps":          `map<string, string> b = 2; message A {} map<string, string> a = 1;`,
		"between three maps":    `map<int32, A> c = 3; message A {} map<int32, B> a = 1; message B {} map<int32, A> b = 2; message C {}`,
		"groups":                `optional group B = 3 { message N {} } message X {} map<int32, X> m = 2; optional group A = 1 {}`,
		"groups in a oneof":     `message X {} oneof o { int32 i = 3; group B = 2 {} group A = 1 {} } message Y {}`,
		"a group in an extend":  `extend M { optional int32 e = 102; optional group G = 101 {} } message X {} map<int32, X> m = 1;`,
		"groups in two extends": `extend M { optional group H = 101 {} } message X {} extend M { optional group G = 100 {} }`,
	} {
		original := parse(body)
		want := messageIndexes(original.File(), "", map[string]string{})
		for _, normalize := range []bool{false, true} {
			printed := mustParse(t, TypeProtobuf, original.Identity(normalize)).(*Protobuf)
			if got := messageIndexes(printed.File(), "", map[string]string{}); !maps.Equal(got, want) {
				t.Errorf("%s, normalize=%t: the indexes are %v, want %v", name, normalize, got, want)
			}
			if again := printed.Identity(normalize); again != printed.Text(false) {
				t.Errorf("%s, normalize=%t: printing again gives\n%s\nwant\n%s",
					name, normalize, again, printed.Text(false))
			}
		}
	}
	const (
		a = `map<string, string> a = 1;`
		b = `map<string, string> b = 2;`
	)
	if got, want := parse(b+"message A {}"+a).Identity(true), parse(a+"message A {}"+b).Identity(true); got != want {
		t.Errorf("maps are not sorted: got\n%s\nwant\n%s", got, want)
	}
}
