package transform

import (
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/convert"
)

// hiders returns the transforms for values that hide the named fields.
func hiders(t *testing.T, names string, more ...string) map[string]connect.Transform {
	open := func(class plugin, list string) connect.Transform {
		properties := map[string]string{list: names}
		for _, pair := range more {
			name, value, _ := strings.Cut(pair, "=")
			properties[name] = value
		}
		return connecttest.New(t, class, properties)
	}
	return map[string]connect.Transform{
		"mask":    open(maskField()[1], "fields"),
		"exclude": open(replaceField()[1], "exclude"),
	}
}

func parsed(t *testing.T, text string) *connect.Record {
	value, err := convert.ParseJSON([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return &connect.Record{Value: value}
}

func TestHiddenValuesAreGoneOrRejected(t *testing.T) {
	const event = `{"op":"u","source":{"table":"t"},"before":{"ssn":"secret"},"after":{"ssn":"secret","n":"kept"}}`
	for _, c := range []struct{ names, record, rejected string }{
		{names: "ssn", record: `{"ssn":"secret","n":"kept"}`},
		{names: "c.ssn", record: `{"c":{"ssn":"secret","n":"kept"}}`},
		{names: "c.ssn", record: `{"c.ssn":"secret","n":"kept"}`},
		{names: "c.ssn", record: `{"c":[{"n":"kept"},{"ssn":"secret"},null]}`},
		{names: "ssn", record: event},
		{names: "after.ssn", record: event},
		{names: "ssn,table", record: event},
		{names: "ssn", record: `{"n":"kept"}`},
		{names: "line1", record: `{"line2":"kept"}`},
		{names: "ssn,c.ssn", record: `{"c":{"ssn":"secret","n":"kept"}}`},
		{names: "home.zip", record: `{"office":{"zip":"kept"}}`},
		{names: "ssn", record: `{"c":[{"ssn":"secret"}]}`, rejected: `"c.ssn"`},
		{names: "snn", record: `{"ssn":"secret"}`, rejected: `"ssn"`},
		{names: "snn", record: event, rejected: `"ssn"`},
		{names: "SSN", record: `{"ssn":"secret"}`, rejected: `"ssn"`},
		{names: "emial", record: `{"email":"secret"}`, rejected: `"email"`},
		{names: "c.ssn", record: `{"c_ssn":"secret"}`, rejected: `"c_ssn"`},
		{names: "custmer.ssn", record: `{"customer":{"ssn":"secret"}}`, rejected: `"customer.ssn"`},
		{names: "c.ssn", record: `{"c":"{\"ssn\":\"secret\"}"}`, rejected: "JSON text"},
		{names: "ssn", record: `{"op":"c","source":{},"after":"{\"ssn\": \"secret\"}"}`, rejected: "JSON text"},
	} {
		for kind, transform := range hiders(t, c.names) {
			r := parsed(t, c.record)
			input := r.Value
			before := convert.ToString(input)
			_, err := transform.Apply(r, nil)
			got := convert.ToString(r.Value)
			switch {
			case convert.ToString(input) != before:
				t.Errorf("%s %s has changed its input %s", kind, c.names, c.record)
			case c.rejected != "" && (err == nil || !strings.Contains(err.Error(), c.rejected)):
				t.Errorf("%s %s in %s: got %s and the error %v, want %s", kind, c.names, c.record, got, err, c.rejected)
			case c.rejected == "" && (err != nil || strings.Contains(got, "secret") || !strings.Contains(got, "kept")):
				t.Errorf("%s %s in %s: got %s and the error %v", kind, c.names, c.record, got, err)
			}
		}
	}
}

func TestOnlyTheTopLevelCountsWithoutTheSearch(t *testing.T) {
	for kind, transform := range hiders(t, "ssn,c.ssn", searchProperty+"=false") {
		r := parsed(t, `{"c":{"ssn":"kept"}}`)
		if _, err := transform.Apply(r, nil); err != nil || !strings.Contains(convert.ToString(r.Value), "kept") {
			t.Errorf("%s: got %v and the error %v", kind, r.Value, err)
		}
	}
}

func TestARemovedColumnLeavesBothRowsOfTheSchema(t *testing.T) {
	text := &connect.Schema{Type: connect.TypeString}
	row := &connect.Schema{Type: connect.TypeStruct, Name: "t.Value", Optional: true, Fields: []connect.Field{
		{Name: "ssn", Schema: text}, {Name: "n", Schema: text},
	}}
	event := &connect.Schema{Type: connect.TypeStruct, Name: "t.Envelope", Fields: []connect.Field{
		{Name: "before", Schema: row}, {Name: "after", Schema: row}, {Name: "op", Schema: text},
	}}
	after := connect.NewStruct(row).Set("ssn", "secret").Set("n", "kept")
	r := &connect.Record{ValueSchema: event, Value: connect.NewStruct(event).Set("op", "c").Set("after", after)}
	if _, err := hiders(t, "ssn")["exclude"].Apply(r, nil); err != nil {
		t.Fatal(err)
	}
	got := r.Value.(*connect.Struct).Get("after").(*connect.Struct)
	if len(got.Values) != 1 || got.Get("n") != "kept" {
		t.Errorf("the new row is %v", convert.ToString(got))
	}
	for _, f := range r.ValueSchema.Fields[:2] {
		if f.Schema != got.Schema {
			t.Errorf("%s has the fields %v", f.Name, f.Schema.Fields)
		}
	}
}

func TestASourceRejectsAMaskedValueInTheKey(t *testing.T) {
	const (
		row     = `{"ssn":"secret"}`
		deleted = `{"op":"d","source":{},"before":` + row + `,"after":null}`
	)
	for _, c := range []struct {
		key, value, setting string
		from                *connect.Origin
		isRejected          bool
	}{
		{key: row, value: row, isRejected: true},
		{key: row, value: deleted, isRejected: true},
		{key: row, value: row, from: &connect.Origin{}},
		{key: row, value: row, setting: searchProperty + "=false"},
		{key: `{"ssn":"hash"}`, value: row},
		{key: `{"ssn":""}`, value: `{"ssn":""}`},
		{key: `{"id":1}`, value: "null"}, // a tombstone
	} {
		r := parsed(t, c.value)
		r.Key = parsed(t, c.key).Value
		if _, err := hiders(t, "ssn", c.setting)["mask"].Apply(r, c.from); (err != nil) != c.isRejected {
			t.Errorf("%+v: the error is %v", c, err)
		}
	}
	r := &connect.Record{Key: parsed(t, row).Value}
	if _, err := connecttest.New(t, maskField()[0], map[string]string{"fields": "ssn"}).Apply(r, nil); err != nil {
		t.Errorf("masking the key: %v", err)
	}
}
