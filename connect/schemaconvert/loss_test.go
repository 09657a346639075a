package schemaconvert

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/sr"

	"ottla.dev/ottla/connect"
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
