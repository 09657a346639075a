package opensearch

import (
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/test/changetest"
)

const unchanged = `"` + change.DefaultPlaceholder + `"`

// event returns an envelope of the row with an ID.
func event(topic string, id int, op, after string) connect.Record {
	const format = `{"op":%q,"before":null,"after":%s,"source":{"connector":"postgresql"}}`
	return record(topic, connect.Map{{Key: "id", Value: int64(id)}}, fmt.Sprintf(format, op, after))
}

func TestConformance(t *testing.T) {
	s := confluentSettings(connecttest.Env(t, confluentConfig(), properties("a.invalid", nullProperty, "delete")))
	interpret := func(value string) (edit, error) {
		return s.interpret(&connect.SinkRecord{Record: record("t", connect.Map{{Key: "id", Value: "1"}}, value)})
	}
	for _, c := range changetest.Events() {
		e, err := interpret(c.Value)
		if c.Op == change.None && err == nil || c.Op != change.None && (err != nil || e.op != c.Op) {
			t.Errorf("%s: got the operation %v and the error %v, want %v", c.Name, e.op, err, c.Op)
		}
		if hasID := e.key == "1"; hasID != (c.Form != changetest.Plain) {
			t.Errorf("%s: got the key %v", c.Name, e.key)
		}
	}
	for value, want := range changetest.Columns() {
		if e, _ := interpret(`{"c":` + value + `}`); (e.unchanged != nil) != want {
			t.Errorf("%s: got the unchanged fields %v", value, e.unchanged)
		}
	}
}

func TestActionsOfChangeEvents(t *testing.T) {
	const (
		index   = `{"index":{"_index":"t","_id":"1","version_type":"external_gte","version":0}} `
		deleted = `{"delete":{"_index":"t","_id":"1","version_type":"external_gte","version":0}} `
	)
	key := connect.Map{{Key: "id", Value: "1"}}
	document := `{"op":"c","after":"{\"_id\": 1,\"n\": {\"$numberLong\": \"2\"}}","source":{"connector":"mongodb"}}`
	marked := record("t", "1", `{"__deleted":"true"}`)
	for _, c := range []struct {
		record connect.Record
		props  []string
		want   string
	}{
		{record: event("t", 1, "c", `{"n":`+unchanged+`}`), want: index + `{"n":` + unchanged + `} `},
		{record: event("t", 1, "d", `null`), want: deleted},
		{record: event("t", 1, "d", `null`), props: []string{nullProperty, "ignore"}},
		{record: record("t", key, `null`), want: deleted},
		{record: record("t", key, document), want: index + `{"n":2} `},
		{record: marked, want: index + `{"__deleted":"true"} `},
		{record: marked, props: []string{changeProperty, changeApply}, want: deleted},
		{
			record: record("t", "1", document),
			props:  []string{changeProperty, changeStore},
			want:   index + document + " ",
		},
	} {
		s := newScript(t)
		open(t, confluent, s.url, c.props...).put(c.record)
		equal(t, strings.ReplaceAll(strings.Join(s.bodies, ""), "\n", " "), c.want)
	}
	equal(t, rowID(connect.Map{{Key: "a", Value: int64(1)}, {Key: "b", Value: "x"}}), `{"a":1,"b":"x"}`)
}

func TestSkippedChangesAreReported(t *testing.T) {
	s := open(t, confluent, newScript(t).url, truncateProperty, "warn")
	for _, key := range []string{"1", "2"} {
		s.put(record("t", key, `{"op":"u","after":null,"source":{"connector":"mongodb"}}`))
	}
	for _, key := range []string{"1", "2"} {
		contains(t, s.worker.Losses, "change_streams_update_full")
		s.put(record("t", key, `{"op":"d","after":null,"source":{"connector":"mongodb"}}`))
	}
	equal(t, s.worker.Losses, "map[]")

	truncate := event("t", 1, "t", "null")
	truncate.Headers = []connect.Header{{Name: change.PartitionsHeader}}
	s.put(truncate)
	contains(t, s.worker.Losses, "several partitions")

	clear(s.worker.Losses)
	s.worker.Partitions = 2
	s.put(event("t", 1, "t", "null")) // as Debezium writes it
	contains(t, s.worker.Losses, "several partitions")

	s = open(t, confluent, newScript(t).url)
	contains(t, s.try(truncate), "several partitions", truncateProperty+"=warn")

	s = open(t, confluent, newScript(t).url, truncateProperty, "skip")
	s.put(truncate)
	contains(t, s.worker.Losses, truncateProperty+" is skip")
}

func TestAnUpdateWithoutItsLargeValueIsALossUntilTheRowIsReplaced(t *testing.T) {
	s := open(t, confluent, newScript(t).url)
	update := event("t", 1, "u", `{"body":`+unchanged+`}`)
	s.put(event("t", 1, "d", "null"), update, event("t", 2, "c", `{"body":"other"}`))
	contains(t, s.worker.Losses, `unchanged value of "body"`)
	s.put(event("t", 1, "d", "null"), update, event("t", 1, "r", `{"body":"again"}`))
	equal(t, s.worker.Losses, "map[]")
}

func changeEvents(s server) {
	for _, method := range []string{"insert", "upsert"} {
		topic := "table-" + method
		records := []connect.Record{
			event(topic, 9, "r", `{"n":0}`),
			event(topic, 0, "t", `null`),
			event(topic, 1, "c", `{"body":"one","n":0}`),
			event(topic, 2, "c", `{"body":"two","n":0}`),
			event(topic, 1, "u", `{"body":`+unchanged+`,"n":1}`),
			record(topic, "2", `{"body":`+unchanged+`,"n":2}`),
			event(topic, 3, "u", `{"body":`+unchanged+`,"n":3}`),
			event(topic, 4, "c", `{"n":4}`),
			event(topic, 4, "d", `null`),
		}
		// The second task repeats the records, and reads the unchanged values from the index.
		for _, first := range []int{len(records), 4} {
			sink := open(s.T, confluent, s.URL, "write.method", method)
			sink.put(records[:first]...)
			sink.put(records[first:]...)
			equal(s.T, s.documents(topic), `map[1:{"body":"one","n":1} 2:{"body":"two","n":2}]`)
			contains(s.T, sink.host.Progress().Warnings, "1 records were skipped", "ottla connect snapshot")
		}
	}

	row := typed("widened")
	envelope := &connect.Schema{Type: connect.TypeStruct, Fields: []connect.Field{
		{Name: "op", Schema: &connect.Schema{Type: connect.TypeString}}, {Name: "after", Schema: row.ValueSchema},
	}}
	row.Value = &connect.Struct{Schema: envelope, Values: []any{"c", row.Value}}
	row.ValueSchema = envelope
	open(s.T, confluent, s.URL).put(row)
	equal(s.T, s.documents("widened")["k"], typedDocument)
	contains(s.T, s.get("/widened/_mapping"), `"i8":{"type":"long"}`, `"f32":{"type":"double","ignore_malformed":true}`)

	// An index that has whole events keeps getting them.
	stored := event("events-by-key", 1, "c", `{"n":1}`)
	stored.Key = "1"
	open(s.T, confluent, s.URL, changeProperty, changeStore).put(stored)
	stored.Key = "2"
	open(s.T, confluent, s.URL).put(stored)
	contains(s.T, s.documents("events-by-key")["2"], `"after":{"n":1}`)
}
