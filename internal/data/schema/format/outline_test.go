package format

import (
	"strings"
	"testing"
)

func mustOutline(t *testing.T, schemaType, text string) string {
	t.Helper()
	outline, ok := Outline(schemaType, text)
	if !ok {
		t.Fatalf("no outline of %s", text)
	}
	return outline
}

// If a text has the outline of its printed forms, then so has every other spelling of the schema.
func TestOutlineIgnoresSpelling(t *testing.T) {
	seen := map[string]string{}
	for _, c := range []struct{ schemaType, text string }{
		{TypeAvro, ` { "type" : "int" } `},
		{TypeAvro, `{"type":"array","name":"dropped","fields":[{"name":"x"}],"items":{"type":"long","doc":"d"}}`},
		{TypeAvro, `{"type":"map","values":["null",{"type":"fixed","name":".F","size":1,"fields":[{"name":"x"}]}]}`},
		{TypeAvro, `{"type":"enum","name":"\u0045","name":"n.E","namespace":"ignored","symbols":["A","B"]}`},
		{TypeAvro, `{"fields":[{"type":{"type":"a.b.R","x":1e999},"name":"self"},{"name":"e","type":{"type":"error",
			"name":"a.b.E","fields":[]}},{"name":"g","type":{"type":"enum","name":"G","namespace":"","symbols":[]}},
			{"name":"h","type":"G"}],"name":"R","namespace":"a.b","type":"record"}`},
		{TypeJSON, `{"type":"object", "properties":{"b":{"maximum":1.0},"\u0061":true},"title":"<\/é>"}`},
		{TypeProtobuf, "\ufeffmessage Old { optional group G = 0x1 { required int32 a = 010 [default = 5]; } }"},
		{TypeProtobuf, `syntax = 'proto3'; package a . /* x = 1; */ b; // message Not {}
			import "confluent/meta.proto"; option java_package = "x;y = 1" '\'{';;
			message M { option (confluent.message_meta) = { doc: "}"; tags: ["a", "b"]; params <key: "k"> };
				reserved 9, 20 to max; reserved "gone";
				string option = 3 [json_name = "option", (confluent.field_meta).doc = "]"];
				oneof o { M message = 2; .a.b.E enum = 1; } map<string, M> m = 4; optional int32 syntax = 5; }
			enum E { option allow_alias = true; Z = 0; message = -1; B = -1 [deprecated = true]; }
			service S { rpc Get(M) returns (stream M) {} rpc Put(M) returns (M) { option deprecated = true; } }`},
		{TypeProtobuf, `edition = "2023"; message N { reserved x; int32 a = 1 [features.field_presence = IMPLICIT];
			extensions 5 to 9; } extend N { int32 b = 5; }`},
		{TypeProtobuf, explicitMap("string key = 1; int64 value = 2;")},
	} {
		parsed, err := Parse(c.schemaType, c.text, nil)
		if err != nil {
			t.Errorf("%s: %v", c.text, err)
			continue
		}
		want := mustOutline(t, c.schemaType, c.text)
		for _, normalize := range []bool{false, true} {
			if got := mustOutline(t, c.schemaType, parsed.Identity(normalize)); got != want {
				t.Errorf("%s:\nprinted %s\ngiven   %s", c.text, got, want)
			}
		}
		if other, ok := seen[want]; ok {
			t.Errorf("%s has the outline of %s", c.text, other)
		}
		seen[want] = c.text
		for end := range c.text { // stored text may be invalid, and must not cause a panic
			Outline(c.schemaType, c.text[:end])
		}
	}
}

// explicitMap returns a message with a map, as Confluent's Java serializer prints it.
func explicitMap(entryFields string) string {
	return `syntax = "proto3"; package p; import "confluent/meta.proto";
		message Counts {
			repeated .p.Counts.PageViewsEntry page_views = 1 [(confluent.field_meta) = { tags: ["PII"] }];
			optional Inner inner = 2 [json_name = "in"];
			message PageViewsEntry { option map_entry = true; ` + entryFields + ` }
			message Inner {}
		}`
}

func TestExplicitMapEntries(t *testing.T) {
	explicit, err := ParseProtobuf(explicitMap("string key = 1; int64 value = 2;"), nil)
	if err != nil {
		t.Fatal(err)
	}
	implicit, err := ParseProtobuf(`syntax = "proto3"; package p; import "confluent/meta.proto"; message Counts {
		map<string, int64> page_views = 1 [(confluent.field_meta).tags = "PII"];
		optional Inner inner = 2 [json_name = "in"]; message Inner {} } // not a map_entry`, nil)
	if err != nil {
		t.Fatal(err)
	}
	if got, want := explicit.Identity(false), implicit.Identity(false); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	for _, fields := range []string{
		"",
		"string key = 1;",
		"double key = 1; int64 value = 2;",
		"Inner key = 1; int64 value = 2;",
		"string key = 1; repeated int64 value = 2;",
		"string key = 2; int64 value = 1;",
	} {
		_, err := ParseProtobuf(explicitMap(fields), nil)
		if err == nil || !strings.Contains(err.Error(), "must have only the fields") {
			t.Errorf("an entry with %q: got %v", fields, err)
		}
	}
}
