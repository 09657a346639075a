package opensearch

import (
	"math/big"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/data/change"
)

// capturedRow returns a row with Debezium's logical types, as an envelope or unwrapped.
func capturedRow(topic string, isEnvelope bool) connect.Record {
	named := func(t connect.Type, name string) *connect.Schema {
		return &connect.Schema{Type: t, Name: "io.debezium." + name}
	}
	numeric := cdc.Struct("io.debezium.data.VariableScaleDecimal",
		cdc.Required("scale", connect.TypeInt32), cdc.Required("value", connect.TypeBytes))
	row := &connect.Struct{Schema: cdc.Struct("t.Value")}
	add := func(name string, s *connect.Schema, v any) {
		row.Schema.Fields = append(row.Schema.Fields, connect.Field{Name: name, Schema: s})
		row.Values = append(row.Values, v)
	}
	unscaled := big.NewInt(1234567890123456789).Bytes()
	add("n", numeric, &connect.Struct{Schema: numeric, Values: []any{int32(2), unscaled}})
	add("nan", connect.DecimalSchema(2).AsOptional(), exactvalue.Value{Text: "NaN"})
	add("at", named(connect.TypeInt64, "time.MicroTimestamp"), int64(1500))
	add("end", named(connect.TypeInt64, "time.MicroTimestamp"), int64(9223372036825200000))
	add("span", named(connect.TypeInt64, "time.MicroDuration"), exactvalue.Value{StandIn: int64(1), Text: "1 mon"})

	key := cdc.Struct("t.Key", cdc.Required("id", connect.TypeString))
	r := connect.Record{Topic: topic, KeySchema: key, Key: connect.NewStruct(key).Set("id", "k")}
	r.ValueSchema = row.Schema
	r.Value = row
	if isEnvelope {
		r.ValueSchema = cdc.Struct("t.Envelope",
			cdc.Required("op", connect.TypeString), connect.Field{Name: "after", Schema: row.Schema})
		r.Value = &connect.Struct{Schema: r.ValueSchema, Values: []any{"c", row}}
	}
	exactvalue.Detach(&r)
	return r
}

func logicalTypes(s server) {
	const rest = `,"nan":"NaN","at":"1970-01-01T00:00:00.0015Z","end":"infinity","span":"1 mon"}`
	for topic, isEnvelope := range map[string]bool{"wrapped": true, "unwrapped": false} {
		for range 2 { // the second task finds the mapping
			open(s.T, confluent, s.URL).put(capturedRow(topic, isEnvelope))
			equal(s.T, s.documents(topic)["k"], `{"n":12345678901234567.89`+rest)
		}
		contains(s.T, s.get("/"+topic+"/_count?q=n:%3E5"), `"count":1`)
	}
	merging := open(s.T, confluent, s.URL, "write.method", "upsert")
	merging.put(capturedRow("merged", true), capturedRow("merged", true))
	contains(s.T, s.documents("merged")["k"], `"n":"12345678901234567.89"`)

	// The fields of an index that has the Java connector's forms keep them.
	open(s.T, confluent, s.URL, "ottla.value.conversion", "none").put(capturedRow("java", false))
	plain := capturedRow("java", false)
	plain.Headers = nil
	open(s.T, confluent, s.URL).put(plain)
	contains(s.T, s.documents("java")["k"], `"n":{"scale":2,`, `"at":1500,`)
}

func plainDocuments(s server) {
	open(s.T, confluent, s.URL).put(
		record("plain", connect.Map{{Key: "id", Value: int64(1)}}, `{"_id":1,"f":0.5}`),
		record("plain", `{"_id": 2}`, `"{\"_id\": 2, \"f\": 1e39, \"n\": {\"$numberLong\": \"3\"}}"`))
	equal(s.T, s.documents("plain"), `map[1:{"f":0.5} {"_id": 2}:{"f":1.0E39,"n":3}]`)
}

func exactValuesWithoutSchemas(s server) {
	withExact := func(r connect.Record, path, text string) connect.Record {
		r.Headers = []connect.Header{exactvalue.NewHeader(`[{"path":["value",` + path + `],"text":"` + text + `"}]`)}
		return r
	}
	numeric := func(topic string) connect.Record { return event(topic, 1, "c", `{"n":{"scale":1,"value":"Dw=="}}`) }
	open(s.T, confluent, s.URL).put(
		numeric("bare"), withExact(event("bare", 2, "c", `{"n":null}`), `"after","n"`, "NaN"),
		record("rows", "1", `{"at":1}`), withExact(record("rows", "2", `{"at":2}`), `"at"`, "00:00:00.0025"),
		record("rows", "3", `{"f":0.5}`), record("rows", "4", `{"f":"NaN"}`))
	equal(s.T, s.documents("bare"), `map[1:{"n":1.5} 2:{"n":"NaN"}]`)
	equal(s.T, s.documents("rows"), `map[1:{"at":1} 2:{"at":2.500} 3:{"f":0.5} 4:{"f":"NaN"}]`)

	// A field that is mapped for Debezium's object keeps getting it.
	open(s.T, confluent, s.URL, "ottla.value.conversion", "none").put(numeric("objects"))
	open(s.T, confluent, s.URL).put(numeric("objects"))
	contains(s.T, s.documents("objects")["1"], `"value":"Dw=="`)
}

func patches(s server) {
	const source = `,"source":{"connector":"mongodb"}}`
	records := []connect.Record{
		record("patched", "1", `{"op":"c","after":"{\"a\": {\"b\": 1}, \"gone\": 1, \"l\": [1, 2, 3]}"`+source),
		record("patched", "1", `{"op":"u","after":null,"updateDescription":{"removedFields":["gone"],`+
			`"updatedFields":"{\"a.b\": {\"$numberLong\": \"2\"}}","truncatedArrays":[{"field":"l","size":1}]}`+source),
	}
	for range 2 {
		sink := open(s.T, confluent, s.URL)
		sink.put(records[0])
		sink.put(records[1])
		equal(s.T, s.documents("patched"), `map[1:{"a": {"b": 2},"l": [1]}]`)
	}
}

// Partition 1 has applied its copy of the truncate event, and has written a later row, before partition 0 gets to its own.
func truncationOfASharedIndex(s server) {
	truncate := record("parts", nil, `{"op":"t","source":{"connector":"postgresql"}}`)
	truncate.Headers = []connect.Header{{Name: change.PartitionsHeader}}
	later := event("parts", 3, "c", `{"n":3}`)
	later.Partition = 1
	records := connecttest.SinkRecords(0,
		event("parts", 1, "c", `{"n":1}`), later, truncate, event("parts", 2, "c", `{"n":2}`))
	for range 2 {
		c := Plugins().Connectors[confluent]
		task := &connecttest.RereadingTask{Log: records}
		sink, err := c.Sink(s.Context(), connecttest.Env(s.T, c.Config, properties(s.URL)), task)
		equal(s.T, err, nil)
		equal(s.T, sink.Put(s.Context(), records), nil)
		equal(s.T, sink.Close(), nil)
		equal(s.T, s.documents("parts"), `map[2:{"n":2} 3:{"n":3}]`)
	}
}

func TestTheFailureStoreIsNoSuccess(t *testing.T) {
	const stored = `{"create":{"status":201,"failure_store":"used"}}`
	contains(t, open(t, confluent, newScript(t, stored).url).try(numbered("a")...),
		"failure store", "behavior.on.malformed.documents")
}

func TestATombstoneNeedsAChoice(t *testing.T) {
	tombstone := record("t", "a", `null`)
	s := newScript(t)
	contains(t, open(t, aiven, s.url, "drop.invalid.message", "true").try(tombstone), nullProperty+"=delete")
	open(t, aiven, s.url, ignoreProperty, "true").put(tombstone)
	open(t, aiven, s.url, nullProperty, "ignore").put(tombstone)
	open(t, aiven, s.url, "key.ignore", "true").put(tombstone)
	equal(t, s.bodies, "[]")
}
