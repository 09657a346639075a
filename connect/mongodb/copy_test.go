package mongodb

import (
	"fmt"
	"math/big"
	"slices"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/testbed/mongobed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/ottlatest"
)

// copyConfig is the manual's example of the sink.
func copyConfig() properties {
	return properties{"document.id.strategy": idStrategy + "FullKeyStrategy", "delete.on.null.values": "true"}
}

func TestCopies(t *testing.T) {
	scenarios(t, mongobed.Start(t, 1), map[string]func(*database){
		"pairs":     eachSourceGivesAnEqualCopy,
		"numbers":   longNumbersKeepTheirDigits,
		"repeated":  repeatedRecordsAddNoDocuments,
		"tables":    capturedTablesAreCopied,
		"unmatched": anIDOutsideTheKeyIsRejected,
	})
}

func eachSourceGivesAnEqualCopy(d *database) {
	bootstrap := ottlatest.NewCluster(d.T, ottlatest.Property("group.initial.rebalance.delay.ms", "0")).Bootstrap()[0]
	worker := workertest.Start(d.T, testbed.WorkerProperties(bootstrap, "connect"), Plugins())
	capture := d.captureConfig(properties{"connector.class": captureClass})
	source := d.sourceConfig(properties{
		"connector.class": sourceClass, "collection": "c", "startup.mode": "copy_existing",
	})
	sources := map[string]properties{
		"capture":   capture,
		"patches":   merged(capture, properties{"capture.mode": "change_streams"}),
		"events":    source,
		"lookups":   merged(source, properties{"change.stream.full.document": "updateLookup"}),
		"documents": merged(source, mirrorConfig()),
	}
	d.insert("c", "{_id: 1, "+allTypes+"}", "{_id: '1', a: 1}", "{_id: {k: NumberLong(2)}}", "{_id: 2, gone: 1}")
	copies := &database{T: d.T, server: d.server, name: "copies"}
	converters := properties{"key.converter": jsonConverter, "value.converter": jsonConverter}
	for name, config := range sources {
		worker.Put(name, merged(config, converters, properties{"topic.prefix": name}))
		testbed.Consume(d.T, bootstrap, name+".pairs.c", 1)
		worker.Put(name+"-sink", merged(copyConfig(), converters, properties{
			"connector.class": sinkClass, "connection.uri": d.server.URI,
			"topics": name + ".pairs.c", "database": copies.name, "collection": name,
		}))
	}
	expectEqual := func(step string) {
		for name := range sources {
			wait.For(d.T, name+" is equal after "+step, func() error {
				if got, want := copies.texts(name), d.texts("c"); !slices.Equal(got, want) {
					return fmt.Errorf("got %q, want %q", got, want)
				}
				return nil
			})
		}
	}
	expectEqual("the snapshot")
	d.update("c", 2, "{$unset: {gone: 1}, $set: {'n.m': 1.0}}")
	d.delete("c", 1)
	d.delete("c", d.parse("{k: 2}"))
	d.insert("c", "{_id: ObjectId('596e275826f08b2730779e1f'), "+allTypes+"}")
	expectEqual("the changes")
	d.check(d.collection("c").Drop(d.Context()))
	d.insert("c", "{_id: 2, again: true}")
	expectEqual("the drop")
}

func longNumbersKeepTheirDigits(d *database) {
	_, err := d.put(nil,
		values("{_id: 1, a: 1.123456789012345678, b: 0.10000000000000001, c: 18446744073709551615}")...)
	d.check(err)
	d.expectDocuments("c", `{"_id": 1, "a": {"$numberDecimal": "1.123456789012345678"}, "b": 0.1, `+
		`"c": {"$numberDecimal": "18446744073709551615"}}`)
}

func repeatedRecordsAddNoDocuments(d *database) {
	keyless := "{op: 'c', after: {n: 1}}"
	for name, config := range map[string]properties{
		"oid":     nil,
		"uuid":    {"document.id.strategy": idStrategy + "UuidStrategy"},
		"insert":  {"writemodel.strategy": writeModel + "InsertOneDefaultStrategy"},
		"keyless": {handlerSetting: sinkPackage + "cdc.debezium.rdbms.RdbmsHandler"},
	} {
		for _, count := range []int{2, 3} {
			records := values(keyless, keyless, keyless)[:count]
			_, err := d.put(merged(config, properties{"collection": name}), records...)
			if got := len(d.documents(name)); err != nil || got != count {
				d.Errorf("%s: got %d documents and the error %v, want %d", name, got, err, count)
			}
		}
	}
	inserts := properties{"writemodel.strategy": writeModel + "InsertOneDefaultStrategy"}
	_, err := d.put(inserts, values("{n: 1, _id: 1}", "{n: 1, _id: 1}", "{n: 2, _id: 1}")...)
	wantError(d, err, "at offset 2", "duplicate key")
}

func capturedTablesAreCopied(d *database) {
	day := &connect.Schema{Type: connect.TypeInt32, Name: "io.debezium.time.Date"}
	numeric := cdc.Struct("io.debezium.data.VariableScaleDecimal",
		cdc.Required("scale", connect.TypeInt32), cdc.Required("value", connect.TypeBytes)).AsOptional()
	key := cdc.Struct("t.Key", connect.Field{Name: "day", Schema: day})
	row := cdc.Struct("t.Value", key.Fields[0], connect.Field{Name: "n", Schema: numeric}).AsOptional()
	envelope := cdc.Struct("t.Envelope",
		cdc.Required("op", connect.TypeString), connect.Field{Name: "after", Schema: row})
	tombstone := func(id int32) connect.Record {
		return connect.Record{Topic: "c", KeySchema: key, Key: connect.NewStruct(key).Set("day", id)}
	}
	insert := func(id int32, n any) connect.Record {
		r := tombstone(id)
		r.ValueSchema = envelope
		after := &connect.Struct{Schema: row, Values: []any{id, n}}
		r.Value = connect.NewStruct(envelope).Set("op", "c").Set("after", after)
		exactvalue.Detach(&r)
		return r
	}
	truncate := connect.Record{Topic: "c", ValueSchema: envelope, Value: connect.NewStruct(envelope).Set("op", "t")}
	records := []connect.Record{
		insert(9, nil),
		truncate,
		insert(0, &connect.Struct{Schema: numeric, Values: []any{int32(2), big.NewInt(1250).Bytes()}}),
		insert(1, exactvalue.Value{Text: "NaN"}),
		insert(2, nil),
		tombstone(2), // compaction has removed the delete event
	}
	d.insert("c", "{_id: 'of another writer'}")
	task := &connecttest.RereadingTask{Log: connecttest.SinkRecords(0, records...)}
	d.check(d.putAs(task, copyConfig(), records...))
	d.expectDocuments("c", `{"_id": "of another writer"}`,
		`{"_id": {"day": {"$date": 0}}, "n": {"$numberDecimal": "12.50"}}`,
		`{"_id": {"day": {"$date": 86400000}}, "n": {"$numberDecimal": "NaN"}}`)
	task.LogStart = 1
	wantError(d, d.putAs(task, copyConfig(), records...), "no longer has the records", dropProperty)
}

func anIDOutsideTheKeyIsRejected(d *database) {
	records := []connect.Record{{Topic: "c", Key: "{order: 1}", Value: "{_id: 'x'}"}, {Topic: "c", Key: "{order: 1}"}}
	const remedy = "document.id.strategy.overwrite.existing"
	_, err := d.put(copyConfig(), records...)
	wantError(d, err, remedy+"=true")
	_, err = d.put(merged(copyConfig(), properties{remedy: "true"}), records...)
	d.check(err)
	d.expectDocuments("c")

	_, err = d.put(copyConfig(), connect.Record{Topic: "c", Key: "a", Value: "{}"},
		connect.Record{Topic: "c", Key: int64(1), Value: "{}"}, connect.Record{Topic: "c", Key: int64(1)})
	d.check(err)
	d.expectDocuments("c", `{"_id": "a"}`)
}
