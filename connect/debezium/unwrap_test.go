package debezium

import (
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/convert"
)

// The current options are compared with Debezium's classes in connect/internal/oracle.

func TestOptionsOfOlderVersions(t *testing.T) {
	text := &connect.Schema{Type: connect.TypeString}
	row := &connect.Schema{
		Type:     connect.TypeStruct,
		Optional: true,
		Fields:   []connect.Field{{Name: "table", Schema: text}},
	}
	schema := &connect.Schema{Type: connect.TypeStruct, Name: "t.Envelope", Fields: []connect.Field{
		{Name: "before", Schema: row},
		{Name: "after", Schema: row},
		{Name: "source", Schema: row},
		{Name: "op", Schema: text},
	}}
	old := connect.NewStruct(row).Set("table", "t")
	deletion := connect.Record{
		ValueSchema: schema,
		Value:       connect.NewStruct(schema).Set("before", old).Set("source", old).Set("op", "d"),
	}
	for options, want := range map[string][]string{ // what remains of a delete event and its tombstone
		"drop.tombstones=false":                                     {"null"},
		"drop.tombstones=true":                                      nil,
		"delete.handling.mode=none drop.tombstones=false":           {"null", "null"},
		"delete.handling.mode=rewrite add.source.fields=table":      {"Struct{table=t,__deleted=true,__table=t}"},
		"operation.header=true":                                     {"null", "__debezium-operation=d"},
		"drop.tombstones=false delete.tombstone.handling.mode=drop": nil,
	} {
		properties := map[string]string{}
		for option := range strings.FieldsSeq(options) {
			name, value, _ := strings.Cut(option, "=")
			properties[name] = value
		}
		var got []string
		for _, r := range []connect.Record{deletion, {}} {
			if keep, err := connecttest.New(t, extractNewRecordState(), properties).Apply(&r, nil); err != nil {
				t.Fatal(err)
			} else if keep {
				got = append(got, convert.ToString(r.Value))
				for _, h := range r.Headers {
					got = append(got, h.Name+"="+convert.ToString(h.Value))
				}
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", options, got, want)
		}
	}
}
