package debezium

import (
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/cdc"
)

// documentEvent returns a change event of MongoDB. An empty op makes a tombstone.
func documentEvent(op string, after, updatedFields any) *connect.Record {
	key := cdc.Struct("p.db.c.Key", cdc.Required("id", connect.TypeString))
	r := &connect.Record{KeySchema: key, Key: connect.NewStruct(key).Set("id", `{"$oid": "596e275826f08b2730779e1f"}`)}
	if op == "" {
		return r
	}
	description := cdc.Struct("description", cdc.Optional("updatedFields", connect.TypeString)).AsOptional()
	source := cdc.Struct("source", cdc.Required("collection", connect.TypeString))
	r.ValueSchema = cdc.Struct("p.db.c.Envelope",
		cdc.Optional("before", connect.TypeString),
		cdc.Optional("after", connect.TypeString),
		connect.Field{Name: "updateDescription", Schema: description},
		connect.Field{Name: "source", Schema: source},
		cdc.Optional("op", connect.TypeString))
	event := connect.NewStruct(r.ValueSchema).Set("op", op).Set("after", after)
	event.Set("source", connect.NewStruct(source).Set("collection", "c"))
	if updatedFields != nil {
		event.Set("updateDescription", connect.NewStruct(description).Set("updatedFields", updatedFields))
	}
	r.Value = event
	return r
}

func TestExtractNewDocumentState(t *testing.T) {
	const (
		id     = `"596e275826f08b2730779e1f"`
		mode   = "delete.tombstone.handling.mode"
		nested = `{"a": {"b-c": {"$numberLong": "5"}}, "l": [1, "x"]}`
	)
	for name, test := range map[string]struct {
		config map[string]string
		record *connect.Record
		want   string // the value as JSON, "dropped", or a part of the error
	}{
		"types": {
			record: documentEvent("c",
				`{"at": {"$date": 5}, "d": {"$numberDecimal": "1.50"}, "n": null, "e": [], "o": {}}`, nil),
			want: `{"at":5,"d":"1.50","n":null,"e":[],"o":{}}`,
		},
		"array of different documents": {
			record: documentEvent("c", `{"l": [{"a": null, "o": {"x": 1}}, null, {"b": [[2]], "a": 1, "o": {"y": 2}}]}`,
				nil),
			want: `{"l":[{"a":null,"o":{"x":1,"y":null},"b":null},null,{"a":1,"o":{"x":null,"y":2},"b":[[2]]}]}`,
		},
		"mixed array": {
			record: documentEvent("c", `{"l": [1, "x", [2]], "n": [1, 2.5], "in": [{"l": [1, "x"]}]}`, nil),
			want:   `{"l":{"_0":1,"_1":"x","_2":{"_0":2}},"n":[1.0,2.5],"in":[{"l":{"_0":1,"_1":"x"}}]}`,
		},
		"mixed array that must stay one": {
			config: map[string]string{"array.encoding": "array"},
			record: documentEvent("c", nested, nil),
			want:   id + "}: the elements of the array p.db.c.l have different types; set array.encoding=document",
		},
		"flattened": {
			config: map[string]string{
				"array.encoding": "document", "flatten.struct": "true", "field.name.adjustment.mode": "avro",
				"add.fields": "op,collection",
			},
			record: documentEvent("r", nested, nil),
			want:   `{"a_b_c":5,"l__0":1,"l__1":"x","__op":"r","__collection":"c"}`,
		},
		"partial update": {record: documentEvent("u", nil, `{"a": 1}`), want: `{"a":1,"_id":` + id + `}`},
		"delete":         {record: documentEvent("d", nil, nil), want: "null"},
		"tombstone":      {record: documentEvent("", nil, nil), want: "dropped"},
		"kept tombstone": {
			config: map[string]string{"drop.tombstones": "false"},
			record: documentEvent("", nil, nil),
			want:   "null",
		},
		"rewritten delete": {
			config: map[string]string{mode: "rewrite", rewriteWithID: "true"},
			record: documentEvent("d", nil, nil),
			want:   `{"__deleted":true,"_id":` + id + `}`,
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := test.record
			keep, err := connecttest.New(t, extractNewDocumentState(), test.config).Apply(r, nil)
			if err != nil || !keep {
				if err == nil && test.want != "dropped" || err != nil && !strings.Contains(err.Error(), test.want) {
					t.Fatalf("got no record and the error %v, want %s", err, test.want)
				}
				return
			}
			key, _ := convert.AppendJSON(nil, r.KeySchema, r.Key)
			value, err := convert.AppendJSON(nil, r.ValueSchema, r.Value)
			if string(value) != test.want || string(key) != `{"id":`+id+`}` {
				t.Errorf("got %s: %s (%v), want the value %s", key, value, err, test.want)
			}
		})
	}
}

func TestDocumentsOfOneShapeShareASchema(t *testing.T) {
	transform := connecttest.New(t, extractNewDocumentState(), nil)
	var schemas []*connect.Schema
	for _, doc := range []string{`{"a": {"b": 1}}`, `{"a": {"b": 2}}`, `{"a": {"b": "x"}}`} {
		r := documentEvent("c", doc, nil)
		if _, err := transform.Apply(r, nil); err != nil {
			t.Fatal(err)
		}
		schemas = append(schemas, r.ValueSchema)
	}
	if schemas[0] != schemas[1] || schemas[0] == schemas[2] || schemas[0].Fields[0].Schema.Name != "p.db.c.a" {
		t.Errorf("got the schemas %+v", schemas)
	}
}
