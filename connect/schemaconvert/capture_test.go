package schemaconvert

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/sr"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
)

const dateName = "io.debezium.time.Date"

// forCapture returns a converter with the defaults that it has in change capture.
func forCapture(p connect.Plugin[connect.Converter]) connect.Plugin[connect.Converter] {
	p.Config = slices.Clone(p.Config)
	for i, property := range p.Config {
		if value, ok := cdc.PluginDefaults()[property.Name]; ok {
			p.Config[i].Default = value
		}
	}
	return p
}

// capturedRow returns a row of nullable dates that have a default and are NULL.
func capturedRow(columns ...string) *connect.Struct {
	s := &connect.Schema{Type: connect.TypeStruct, Name: "p.t.Value", Optional: true}
	for _, name := range columns {
		date := &connect.Schema{Type: connect.TypeInt32, Name: dateName, Optional: true, Default: int32(7)}
		s.Fields = append(s.Fields, connect.Field{Name: name, Schema: date})
	}
	return connect.NewStruct(s)
}

func capturedEvent(columns ...string) *connect.Struct {
	row := capturedRow(columns...)
	s := &connect.Schema{Type: connect.TypeStruct, Name: "p.t.Envelope"}
	s.Fields = []connect.Field{{Name: "after", Schema: row.Schema}}
	return connect.NewStruct(s).Set("after", row)
}

// readRow returns the row of an event as a sink reads it.
func (r rig) readRow(p connect.Plugin[connect.Converter], data []byte) *connect.Struct {
	r.Helper()
	_, event, err := r.converter(forCapture(p)).Decode(r.Context(), connect.Target{}, data)
	if err != nil {
		r.Fatal(err)
	}
	return event.(*connect.Struct).Get("after").(*connect.Struct)
}

func TestCaptureKeepsNullsAndTypesThroughMigrations(t *testing.T) {
	r := start(t)
	for name, p := range map[string]connect.Plugin[connect.Converter]{
		"avro": Avro(), "protobuf": Protobuf(), "json": JSONSchema(),
	} {
		// The last versions are those that a task replays after a restart.
		for _, version := range []string{"a", "a b", "a b c", "a c", "a c d", "a", "a b", "a c d", "a c"} {
			columns := strings.Fields(version)
			row := r.readRow(p, r.encode(r.converter(forCapture(p)), name, capturedEvent(columns...)))
			if len(row.Values) != len(columns) {
				t.Fatalf("%s: the columns %s are read as %+v", name, version, row.Schema.Fields)
			}
			for i, f := range row.Schema.Fields {
				if f.Name != columns[i] || f.Schema.Name != dateName || row.Values[i] != nil {
					t.Errorf("%s: %s is read as %v of type %q, want a null date",
						name, columns[i], row.Values[i], f.Schema.Name)
				}
			}
		}
	}
	latest, err := r.client.SchemaByVersion(t.Context(), "protobuf-value", -1)
	if err != nil || !strings.Contains(latest.Schema.Schema, "connect.default") {
		t.Errorf("the Protobuf schema does not mark the defaults: %s (%v)", latest.Schema.Schema, err)
	}
}

func TestCaptureContinuesExistingSubjects(t *testing.T) {
	r := start(t)
	for name, p := range map[string]connect.Plugin[connect.Converter]{"protobuf": Protobuf(), "json": JSONSchema()} {
		encodeKey := func(c connect.Converter) []byte {
			key := capturedRow("a").Set("a", int32(1))
			data, err := c.Encode(t.Context(), connect.Target{Role: connect.RoleKey, Topic: name}, key.Schema, key)
			if err != nil {
				t.Fatal(err)
			}
			return data
		}
		before := encodeKey(r.converter(p))
		if after := encodeKey(r.converter(forCapture(p))); !bytes.Equal(before, after) {
			t.Errorf("%s: the key %q has become %q", name, before, after)
		}

		dated := capturedEvent("a")
		dated.Get("after").(*connect.Struct).Set("a", int32(1))
		first := r.encode(r.converter(p), name, dated)
		lookedUp := r.encode(r.converter(forCapture(p), "auto.register.schemas=false"), name, dated)
		if !bytes.Equal(first[:idPrefixSize], lookedUp[:idPrefixSize]) {
			t.Errorf("%s: a lookup does not find the registered schema", name)
		}
		old := r.readRow(p, first).Schema.Fields[0].Schema
		row := r.readRow(p, r.encode(r.converter(forCapture(p)), name, capturedEvent("a")))
		if row.Get("a") != nil || row.Schema.Fields[0].Schema.Name != old.Name {
			t.Errorf("%s: got %v of type %q, want a null of type %q",
				name, row.Get("a"), row.Schema.Fields[0].Schema.Name, old.Name)
		}
	}

	added := capturedEvent("a", "b")
	c := r.converter(forCapture(JSONSchema()))
	_, err := c.Encode(t.Context(), connect.Target{Topic: "json"}, added.Schema, added)
	if err == nil || !strings.Contains(err.Error(), "compatibility level to NONE") {
		t.Errorf("a column that is added to an open JSON Schema gives the error %v, want the remedy", err)
	}
}

func TestCaptureAddsColumnsUnderForwardCompatibility(t *testing.T) {
	r := start(t)
	if err := r.client.SetCompatibility(t.Context(), sr.SetCompatibility{Level: sr.CompatForward})[0].Err; err != nil {
		t.Fatal(err)
	}
	c := r.converter(forCapture(JSONSchema()))
	r.encode(c, "t", capturedEvent("a"))
	r.encode(c, "t", capturedEvent("a", "b"))
}
