package schemacmd

import (
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/restclient"
)

func TestSchemaFilesAsUsersSaveThem(t *testing.T) {
	const record = `{"type": "record", "name": "A", "fields": []}`
	for _, c := range []struct{ name, text, wantType, wantSchema, wantError string }{
		{name: "A.AVSC", text: `{"type": "string"}`, wantType: "AVRO"},
		{name: "a.json", text: record + "\r\n", wantType: "AVRO", wantSchema: record},
		{name: "-", text: `["null", "long"]`, wantType: "AVRO"},
		{name: "a.json", text: `{"oneOf": [{"type": "null"}]}`, wantType: "JSON"},
		{name: "a.json", text: `{"type": "object", "schema": "x"}`, wantType: "JSON"},
		{name: "a.json", text: `{"name": "A", "fields": []}`, wantType: ""},
		{name: "a.json", text: `{"schema": "\"long\""}`, wantType: "AVRO", wantSchema: `"long"`},
		{name: "-", text: `/* a */ message A { /* b */ } // [1]`, wantType: "PROTOBUF"},
		{name: "-", text: "// a\rmessage A {}\r", wantType: "PROTOBUF", wantSchema: "// a\nmessage A {}"},
		{name: "a.json", text: "\n// a\n" + record, wantError: "invalid JSON in line 2"},
		{name: "a.json", text: "{\r\n\"type\": \"object\",\r\n}", wantError: "invalid JSON in line 3"},
		{name: "a.avsc", text: "```json\n" + record + "\n```", wantError: "code fence"},
		{name: "a.avsc", text: " \n", wantError: "empty"},
		{name: "a.avdl", text: "protocol A {}", wantError: "Avro IDL"},
	} {
		got, err := parseSchemaFile(c.name, []byte(c.text), "")
		if (err != nil) != (c.wantError != "") || err != nil && !strings.Contains(err.Error(), c.wantError) {
			t.Errorf("%q: got the error %v, want %q", c.text, err, c.wantError)
		}
		if got.Type != c.wantType || c.wantSchema != "" && got.Schema != c.wantSchema {
			t.Errorf("%q is read as %s: %q", c.text, got.Type, got.Schema)
		}
	}
}

func TestReferenceFlags(t *testing.T) {
	var f schemaFile
	for _, text := range []string{"a.proto=a:2", "https://example.com/b=b", "C=:.eu:c", "D=:.eu:d:latest"} {
		if err := f.addReference(text); err != nil {
			t.Fatal(err)
		}
	}
	want := []restclient.Reference{
		{Name: "a.proto", Subject: "a", Version: 2},
		{Name: "https://example.com/b", Subject: "b", Version: -1},
		{Name: "C", Subject: ":.eu:c", Version: -1},
		{Name: "D", Subject: ":.eu:d", Version: -1},
	}
	if !slices.Equal(f.references, want) {
		t.Errorf("got %v", f.references)
	}
	for _, text := range []string{"a", "=a", "a=", "a=a:0", "a=a:v1"} {
		if f.addReference(text) == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}

func TestSchemaFileInALegacyEncodingIsRejected(t *testing.T) {
	for name, c := range map[string]struct {
		file  string
		fails bool
	}{
		"Shift JIS": {"{\"type\": \"long\",\n\"doc\": \"\x93\x8c\x8b\x9e\"}", true},
		"UTF-8":     {"{\"type\": \"long\",\n\"doc\": \"東京\"}", false},
		"UTF-16":    {"\xff\xfe\"\x00\xe9\x00\"\x00", false},
	} {
		h := command.Host{In: strings.NewReader(c.file), Err: new(strings.Builder)}
		_, err := new(schemaFile).read(t.Context(), h, schemaClient{}, "s", "-")
		if (err != nil) != c.fails || c.fails && !strings.Contains(err.Error(), "line 2 is not UTF-8; save the file") {
			t.Errorf("%s: %v", name, err)
		}
	}
}
