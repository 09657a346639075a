package jdbc

import (
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/convert"
)

// A repetition inserts nothing, whereas a reset of the offsets, a new topic and a truncated log do.
func insertsOnce(d *db) {
	t := people("t")
	w := d.sink(confluentSink, props{"auto.create": "true"})
	w.lineage = "first"
	w.put(t.row(1, "a"), t.row(2, "b"), t.row(3, "c"))
	w = w.crash()
	w.next = 0
	w.put(t.row(1, "a"))
	w.put(t.row(2, "b"), t.row(3, "c"), t.row(4, "d"))
	d.want("SELECT id FROM t ORDER BY id", "1 2 3 4")

	for i, differ := range []func(*connect.SinkRecord){
		func(r *connect.SinkRecord) { r.LeaderEpoch = 1 },
		func(r *connect.SinkRecord) { r.Assignment.TopicID[0] = 7 },
		func(*connect.SinkRecord) { w.lineage = "second" },
	} {
		again := connecttest.SinkRecords(0, t.row(5+i, "e"))
		differ(again[0])
		for range 2 {
			if err := w.sink.Put(d.Context(), again); err != nil {
				d.Fatal(err)
			}
		}
	}
	d.want("SELECT id FROM t ORDER BY id", "1 2 3 4 5 6 7")
}

// One partition is ahead of the other when the table is truncated, and the topic has lost its oldest records.
func truncationInEachPartition(d *db) {
	t := people("t")
	t.envelope.Fields = append(t.envelope.Fields, field("ts_ms", connect.TypeInt64))
	truncation := t.event("t", nil, nil)
	truncation.Value.(*connect.Struct).Set("ts_ms", int64(1000))
	truncation.Headers = []connect.Header{{Name: connect.PartitionsHeader, Value: "2"}}
	w := d.sink(debeziumSink, replica(), props{"truncate.enabled": "true"})
	put := func(partition int32, offset int64, records ...connect.Record) {
		batch := connecttest.SinkRecords(offset, records...)
		for _, r := range batch {
			r.Origin.Partition = partition
		}
		w.log = slices.Concat(w.log, batch)
		if err := w.sink.Put(d.Context(), batch); err != nil {
			d.Fatal(err)
		}
	}
	put(0, 0, t.event("c", 10, "a"))
	put(1, 0, t.event("c", 20, "a"))
	w.logStart = 1
	put(0, 1, t.event("c", 11, "a"), truncation, t.event("c", 12, "a"))
	put(1, 1, t.event("c", 21, "a"), t.event("c", 22, "a"), truncation, t.event("c", 22, "b"))
	d.want("SELECT * FROM t ORDER BY id", "12|a 22|b")
	put(0, 1, t.event("c", 11, "a"), truncation, t.event("c", 12, "a"))
	d.want("SELECT * FROM t ORDER BY id", "12|a 22|b")
}

// After ExtractNewRecordState, the tombstone is all that is left of a delete.
func tombstonesOfValueKeys(d *db) {
	t := people("t")
	w := d.sink(debeziumSink, replica(), props{"primary.key.mode": "record_value", "primary.key.fields": "id"})
	w.put(t.row(1, "a"), t.row(2, "b"), t.tombstone(1))
	d.want("SELECT id FROM t", "2")

	t = people("u")
	w = d.sink(debeziumSink, replica(), props{"primary.key.mode": "record_value", "primary.key.fields": "name"})
	w.put(t.event("c", 1, "a"), t.event("d", 1, "a"), t.tombstone(1), t.row(2, "b"))
	d.wantError(w.try(t.tombstone(2)), "primary.key.mode=record_key")
}

// Both sinks store Debezium's dates and decimals with their meaning and all their digits.
func capturedTypes(d *db) {
	variable := semantic(connect.TypeStruct, "data.VariableScaleDecimal")
	variable.Fields = []connect.Field{field("scale", connect.TypeInt32), field("value", connect.TypeBytes)}
	const digits = "12345678901234567890.12"
	long := must(connect.ParseDecimal(digits))
	for connector, config := range []props{confluentSink: upserts(), debeziumSink: replica()} {
		t := newTopic([]string{"a", "b"}[connector], field("id", connect.TypeInt64),
			named("d", semantic(connect.TypeInt32, "time.Date")),
			named("v", variable), named("n", connect.DecimalSchema(2)))
		d.sink(connector, config).put(
			t.row(1, int32(-354285), &connect.Struct{Schema: variable, Values: []any{int32(2), long.Bytes()}}, long))
		d.want(d.pick("SELECT d::text, v, n", "SELECT d, TRIM(TRAILING '0' FROM v), n", "SELECT d || '', v, n")+
			" FROM "+t.name, "1000-01-01|"+digits+"|"+digits)
	}
}

func leadingZeros(d *db) {
	d.exec("CREATE TABLE t (id bigint PRIMARY KEY, name integer)")
	t := people("t")
	for connector, config := range []props{confluentSink: upserts(), debeziumSink: replica()} {
		w := d.sink(connector, config)
		w.put(t.row(1, "7"))
		d.wantError(w.try(t.row(2, "007")), "leading zeros", "ottla.inexact.values=accept")
		d.sink(connector, config, props{"ottla.inexact.values": "accept"}).put(t.row(2, "007"))
		d.sink(connector, config, props{"ottla.warn.inexact.values": "true"}).put(t.row(3, "007"))
	}
}

// A null creates no column, and clears the column once it exists.
func schemalessRows(d *db) {
	record := func(key, value string) connect.Record {
		return connect.Record{
			Topic: "t", Key: must(convert.ParseJSON([]byte(key))), Value: must(convert.ParseJSON([]byte(value))),
		}
	}
	for connector, config := range []props{confluentSink: upserts(), debeziumSink: replica()} {
		w := d.sink(connector, config)
		w.put(record(`{"id":1}`, `{"id":1,"n":null,"s":"007"}`), record(`{"id":2}`, `{"n":5,"s":null,"tags":["a"]}`),
			record(`{"id":3}`, `{"n":6,"s":"x"}`), record(`{"id":3}`, `{"n":null,"s":"y"}`),
			record(`{"id":4}`, `{"n":7}`), record(`{"id":4}`, `null`))
		d.want("SELECT id, n + 1, s, tags FROM t ORDER BY id", `1|NULL|007|NULL 2|6|NULL|["a"] 3|NULL|y|NULL`)
		d.wantError(w.try(record(`{"id":1}`, `{"before":null,"after":{"id":1},"op":"c"}`)),
			"change event has no schema")
		d.exec("DROP TABLE t")
	}
}

// The first number of a member decides the type of its column, which must not round a later number.
func schemalessNumbers(d *db) {
	const long = "1.123456789012345678"
	orders := [][]string{{long, "1.5", "1"}, {"1.5", long}, {"1", long}, {"9007199254740993", "1.5"}}
	column := d.pick("n", "trim(TRAILING '.' FROM trim(TRAILING '0' FROM n))", "n")
	for connector, config := range []props{confluentSink: upserts(), debeziumSink: replica()} {
		for _, numbers := range orders {
			w := d.sink(connector, config)
			for i, n := range numbers {
				key := connect.Map{{Key: "id", Value: int64(i)}}
				value := must(convert.ParseJSON([]byte(`{"n":` + n + `}`)))
				if err := w.try(connect.Record{Topic: "t", Key: key, Value: value}); err != nil {
					d.wantError(err, d.pick("no error, because numeric holds each number", "rounds", "rounds"))
					numbers = numbers[:i]
					break
				}
			}
			d.want("SELECT "+column+" FROM t ORDER BY id", strings.Join(numbers, " "))
			d.exec("DROP TABLE t")
		}
	}
}

func nestedFields(d *db) {
	point := &connect.Schema{Type: connect.TypeStruct, Fields: []connect.Field{field("x", connect.TypeInt64)}}
	value := &connect.Struct{Schema: point, Values: []any{int64(1)}}
	for connector, config := range []props{confluentSink: upserts(), debeziumSink: replica()} {
		t := newTopic([]string{"a", "b"}[connector], field("id", connect.TypeInt64), named("one", point),
			named("many", &connect.Schema{Type: connect.TypeArray, Value: point}))
		d.sink(connector, config).put(t.row(1, value, []any{value}))
		d.want("SELECT one, many FROM "+t.name,
			d.pick(`{"x": 1}|[{"x": 1}]`, `{"x": 1}|[{"x": 1}]`, `{"x":1}|[{"x":1}]`))
	}
}
