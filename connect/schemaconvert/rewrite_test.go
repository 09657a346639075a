package schemaconvert

import (
	"bytes"
	"testing"

	"ottla.dev/ottla/connect"
)

// A sweep makes a delete event of an old record, whose schema the subject may no longer accept.
func TestRewriteKeepsTheSchemaID(t *testing.T) {
	r := start(t)
	for name, p := range map[string]connect.Plugin[connect.Converter]{
		"avro": Avro(), "protobuf": Protobuf(), "json": JSONSchema(),
	} {
		original := r.encode(r.converter(forCapture(p)), name, capturedEvent("a"))
		r.encode(r.converter(forCapture(p)), name, capturedEvent("a", "b"))

		c := r.converter(forCapture(p), "auto.register.schemas=false", "use.latest.version=true").(*converter)
		target := connect.Target{Topic: name}
		schema, event, err := c.Decode(t.Context(), target, original)
		if err != nil {
			t.Fatal(err)
		}
		event.(*connect.Struct).Get("after").(*connect.Struct).Set("a", int32(3))
		changed, err := c.Rewrite(t.Context(), target, original, schema, event)
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.HasPrefix(changed, original[:idPrefixSize]) || r.readRow(p, changed).Get("a") != int32(3) {
			t.Errorf("%s: %q is rewritten as %q", name, original, changed)
		}
	}
}
