package oracle

import (
	"fmt"
	"strconv"
)

// event returns a change event of a table with these columns.
func event(columns []string, op, before, after string) string {
	row := structOf("db.shop.orders.Value", columns...) + "?"
	schema := structOf("db.shop.orders.Envelope", "before", row, "after", row,
		"source", structOf(
			"Source", "connector", "string", "db", "string", "table", "string", "ts_ms", "int64",
			"snapshot", `"type":"string","name":"Enum","default":"false"?`,
		),
		"transaction", structOf("block", "id", "string")+"?", "op", "string", "ts_ms", "int64?") + `,"version":2`
	return typed(schema, fmt.Sprintf(
		`{"before":%s,"after":%s,"source":{"connector":"postgresql","db":"shop","table":"orders","ts_ms":5},"op":%q,"ts_ms":6}`,
		before, after, op))
}

func debeziumExamples() (all []example) {
	add := func(spec string, values ...string) {
		for _, e := range transformed("io.debezium.transforms.", spec, values...) {
			e.Key = []byte(typed(structOf("db.shop.orders.Key", "id", "int32"), `{"id":1}`))
			e.Source = true
			all = append(all, e)
		}
	}
	columns := []string{"id", "int32", "name", "string?", "note", `"type":"string","default":"none"?`}
	events := []string{
		event(columns, "c", "null", `{"id":1,"name":"new"}`),
		event(columns, "u", `{"id":1,"name":"old"}`, `{"id":1}`),
		event(columns, "d", `{"id":1,"name":"old"}`, "null"),
		event(columns, "t", "null", "null"), "", typed(structOf("Heartbeat", "ts_ms", "int64"), `{"ts_ms":1}`),
	}
	const (
		unwrap = "ExtractNewRecordState"
		mode   = "|delete.tombstone.handling.mode="
	)
	for _, options := range []string{
		"",
		mode + "drop",
		mode + "delete-to-tombstone|add.headers=op",
		mode + "rewrite",
		mode + "rewrite-with-tombstone|add.headers=op,db|replace.null.with.default=false",
		mode +
			"rewrite|add.fields=op,table,source.ts_ms,ts_ms,snapshot,id,missing,source.db:database," +
			"source.op|add.headers=source.table:t,transaction.id",
		"|add.fields=op|add.fields.prefix=|add.headers=op|add.headers.prefix=x-",
		"|route.by.field=name",
		"|route.by.field=missing",
		"|drop.fields.header.name=h",
		mode + "rewrite|drop.fields.header.name=h|drop.fields.from.key=true|drop.fields.keep.schema.compatible=false",
	} {
		add(unwrap+options, events...)
	}
	add(unwrap+"|add.fields=op:id|add.fields.prefix=", events[0])
	for _, class := range []string{"ByLogicalTableRouter", "ToLogicalTopicRouter"} {
		add(class+`|topic.regex=(.*)\.orders|topic.replacement=$1.all-orders`, events[1], "", events[5])
	}
	add(
		`ByLogicalTableRouter|topic.regex=.*|topic.replacement=1a-b|schema.name.adjustment.mode=avro|key.field.name=shard|key.field.regex=db\.(\w+).*|key.field.replacement=$1`,
		events[0])
	add(`ByLogicalTableRouter|topic.regex=.*|topic.replacement=a|key.enforce.uniqueness=false`, "")
	add(`ByLogicalTableRouter|topic.regex=other|topic.replacement=a`, "")

	columns = []string{
		"id", "string", "aggregatetype", "string", "aggregateid", "int64", "type", "string?", "payload",
		`"type":"string","name":"io.debezium.data.Json"?`, "n", "int32", "at",
		`"type":"int64","name":"io.debezium.time.MicroTimestamp"`,
	}
	row := func(payload string) string {
		return `{"id":"e1","aggregatetype":"Order","aggregateid":7,"type":"Created","n":2,"at":1709210096789123,"payload":` + payload + `}`
	}
	insert := func(payload string) string { return event(columns, "c", "null", row(strconv.Quote(payload))) }
	const outbox = "outbox.EventRouter"
	for _, options := range []string{"", "|table.op.invalid.behavior=fatal|route.tombstone.on.empty.payload=true"} {
		add(outbox+options, insert(`{"a":1}`), insert(" "), event(columns, "r", "null", row("null")),
			event(columns, "u", "null", row("null")), event(columns, "d", row("null"), "null"), "", events[5],
			events[0])
	}
	for _, options := range []string{
		"|route.topic.replacement=${routedByValue}.events|table.field.event.key=id|table.field.event.timestamp=at",
		"|route.by.field=type|route.topic.regex=(?<routedByValue>x)",
		"|table.field.event.timestamp=n",
		"|table.fields.additional.placement=type:header:eventType,n:partition,at:header",
		"|table.fields.additional.placement=type:envelope:kind,n:envelope|table.field.event.schema.version=n",
		"|table.fields.additional.placement=type:envelope|table.expand.json.payload=true",
		"|table.fields.additional.placement=x:header",
		"|table.fields.additional.placement=type:body",
		"|table.fields.additional.placement=x:envelope,y:header|table.field.additional.missing=ignore",
	} {
		add(outbox+options, insert(`{"a":1}`))
	}
	for _, options := range []string{
		"", "|table.json.payload.null.behavior=optional_bytes|table.json.payload.empty.array.behavior=optional_string",
	} {
		add(
			outbox+"|table.expand.json.payload=true"+options,
			insert(`{"z":"s","i":1,"l":3000000000,"f":1.5,"b":true,"n":null,"e":[],"o":{"p":{}}}`),
			insert(`{"a":[1,null,2],"b":[{"c":1},{"c":2}],"d":[["x"],["y"]],"e":[[{"f":1}]]}`),
			insert(`{"a":[{"b":1,"c":null},{"b":2,"c":"x"}]}`),
			insert(`{"a":[null]}`),
			insert(`{"a":[1,"b"]}`),
			insert(`{"a":[1,1.5]}`),
			insert("text"),
			insert(`{"a":`),
			insert("{}"),
		)
	}
	return all
}
