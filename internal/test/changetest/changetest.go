// Package changetest has the records on whose meaning all readers of change events must agree. The tests of the
// model, of SQL, of the Iceberg sink, of the console and of `ottla topic table` read the same cases, so a rule that is
// added here cannot be missing from one of them.
//
// The package also has the tables that compat/matrix sends through every writer to every reader: [Values], [Limits]
// and [History]. Their expected content comes from [Table.After], which uses none of Ottla's code.
package changetest

import "ottla.dev/ottla/internal/data/change"

// Form is what kind of value a record has.
type Form string

// The forms.
const (
	Envelope  Form = "envelope"
	Unwrapped Form = "unwrapped"
	Plain     Form = "plain"
)

// Event is the JSON of a record's value, and its meaning. Its key is {"id":"1"}.
type Event struct {
	Name, Value string
	Form        Form
	Op          change.Op // None if the record is invalid
	Document    bool
}

// Events returns the cases.
func Events() []Event {
	const (
		row      = `{"id":"1","n":2}`
		source   = `"source":{"connector":"postgresql","db":"d","schema":"s","table":"t","lsn":7}`
		mongo    = `"source":{"connector":"mongodb","db":"d","collection":"c"}`
		document = `"{\"_id\": 1}"`
	)
	envelope := func(name string, op change.Op, members string) Event {
		return Event{Name: name, Value: "{" + members + "}", Form: Envelope, Op: op}
	}
	ofMongo := func(name string, op change.Op, members string) Event {
		return Event{Name: name, Value: "{" + members + "," + mongo + "}", Form: Envelope, Op: op, Document: true}
	}
	flat := func(name string, form Form, op change.Op, members string) Event {
		return Event{Name: name, Value: `{"id":"1","n":2,` + members + "}", Form: form, Op: op}
	}
	return []Event{
		envelope("snapshot", change.Upsert, `"op":"r","before":null,"after":`+row+`,`+source),
		envelope("insert", change.Upsert, `"op":"c","before":null,"after":`+row+`,`+source),
		envelope("update", change.Upsert, `"op":"u","before":`+row+`,"after":`+row+`,`+source),
		envelope("delete", change.Delete, `"op":"d","before":`+row+`,"after":null,`+source),
		envelope("truncate", change.Truncate, `"op":"t","before":null,"after":null,`+source),
		envelope("insert without nulls", change.Upsert, `"op":"c","after":`+row+`,`+source),
		envelope("truncate without nulls", change.Truncate, `"op":"t",`+source),
		envelope("insert without source", change.Upsert, `"op":"c","before":null,"after":`+row),
		envelope("delete without nulls and source", change.Delete, `"op":"d","ts_ms":1,"before":`+row),
		envelope("delete without rows", change.Delete, `"op":"d","before":null,"after":null`),
		envelope("added member", change.Upsert, `"op":"c","before":null,"after":`+row+`,"tenant":"a"`),
		envelope("unknown op", change.None, `"op":"x","before":null,"after":`+row+`,`+source),
		envelope("insert without a row", change.None, `"op":"c","before":null,"after":null,`+source),
		ofMongo("document", change.Upsert, `"op":"c","before":null,"after":`+document),
		ofMongo("patch", change.Patch, `"op":"u","after":null,"updateDescription":{}`),
		ofMongo("deleted document", change.Delete, `"op":"d","before":null,"after":null`),
		flat("rewritten row", Unwrapped, change.Upsert, `"__deleted":"false"`),
		flat("rewritten delete", Unwrapped, change.Delete, `"__deleted":"true"`),
		flat("rewritten delete of a document", Unwrapped, change.Delete, `"__deleted":true`),
		flat("row with its op", Unwrapped, change.Upsert, `"__op":"u"`),
		flat("delete with its op", Unwrapped, change.Delete, `"__op":"d"`),
		flat("delete of Iceberg's transform", Unwrapped, change.Delete, `"_cdc":{"op":"D"}`),
		flat("row", Plain, change.Upsert, `"note":"a"`),
		flat("column named op", Plain, change.Upsert, `"op":"t"`),
		flat("row of an audit table", Plain, change.Upsert, `"op":"d","before":"a","after":null,"source":"web"`),
	}
}

// Columns returns the JSON of columns' values, and whether each is the default placeholder.
func Columns() map[string]bool {
	const (
		text   = `"__debezium_unavailable_value"`
		base64 = `"X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ=="`
		hex    = `"5f5f646562657a69756d5f756e617661696c61626c655f76616c7565"`
		uuid   = `"b68a35a7-17ad-35b3-af2a-ae46edb4545a"`
		hstore = `"{\"__debezium_unavailable_value\":\"__debezium_unavailable_value\"}"`
		signed = `95,95,100,101,98,101,122,105,117,109,95,117,110,97,118,97,105,108,97,98,108,101,95,118,97,108,117,101`
	)
	columns := map[string]bool{}
	for _, v := range []string{
		text, base64, hex, hstore, "[" + text + "]", "[" + base64 + "]", "[" + uuid + "]", "[" + signed + "]",
		"{" + text + ":" + text + "}",
	} {
		columns[v] = true
	}
	for _, v := range []string{
		"null", "95", "true", `""`, `"__debezium"`, "[]", "{}", "[95]", "[" + signed + ",0]", "[" + text + `,"a"]`,
		`{"a":` + text + "}", "{" + text + `:"a"}`, "{" + text + ":" + text + `,"a":"b"}`,
	} {
		columns[v] = false
	}
	return columns
}
