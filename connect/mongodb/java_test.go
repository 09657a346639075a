package mongodb

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/testbed/mongobed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/ottlatest"
)

const (
	stringConverter = "org.apache.kafka.connect.storage.StringConverter"
	jsonConverter   = "org.apache.kafka.connect.json.JsonConverter"
	formatter       = "com.mongodb.kafka.connect.source.json.formatter."

	allTypes = `s: "é\u0301ʰ😀\u007f\u2028\u00a0</\"\\\t", i: 1, l: NumberLong(2), big: 1e21, small: 1.5e-7, half: 0.5,
		at: ISODate("2024-02-29T12:00:00.120Z"), old: new Date(-5), whole: new Date(0), d: NumberDecimal("-1.50"),
		bytes: BinData(128, "AQI="), u: UUID("00112233-4455-6677-8899-aabbccddeeff"), ts: Timestamp(7, 8), r: /a.b/i,
		o: ObjectId("596e275826f08b2730779e1f"), n: null, yes: true, code: {$code: "f()"}, low: MinKey, empty: {}, none: [],
		mixed: [1, "a", {b: 2}], docs: [{a: 1, z: null}, {z: {y: [1]}, _id: 2}], nested: {_id: {k: 1}, b: {c: [[1], []]}}`
)

// comparison runs each connector on Kafka Connect with MongoDB's connector, and on Ottla.
type comparison struct {
	*database
	bootstrap string
	workers   map[string]testbed.REST
}

func TestSameAsJava(t *testing.T) {
	c := &comparison{database: &database{T: t, server: mongobed.Start(t, 1), name: "db"}}
	c.bootstrap = ottlatest.NewCluster(t).Bootstrap()[0]
	c.workers = map[string]testbed.REST{
		"java":  testbed.StartJavaConnect(t, testbed.WorkerProperties(c.bootstrap, "java"), mongobed.Connector).REST,
		"ottla": workertest.Start(t, testbed.WorkerProperties(c.bootstrap, "ottla"), Plugins()).REST,
	}
	c.sources()
	c.offsets()
	c.sinks()
}

func (c *comparison) sources() {
	schemas := properties{"output.format.key": "schema", "output.format.value": "schema"}
	configs := map[string]properties{
		"strict":   {"change.stream.full.document": "updateLookup"},
		"extended": {"output.json.formatter": formatter + "ExtendedJson", "output.format.key": "bson"},
		"default":  schemas,
		"inferred": merged(schemas, mirrorConfig(), properties{
			"output.json.formatter":     formatter + "SimplifiedJson",
			"output.schema.infer.value": "true",
			"output.schema.key": `{"type": "record", "name": "k", "namespace": "x", "fields": [
				{"name": "documentKey._id", "type": "string"}, {"name": "more", "type": "long", "default": 3}]}`,
		}),
		"piped": {
			"pipeline":              `[{$match: {'ns.coll': {$regex: /^c$/}}}, {$project: {'fullDocument.s': 0}}]`,
			"output.format.value":   "json",
			"output.json.formatter": formatter + "SimplifiedJson",

			"change.stream.document.key.as.key": "false",
		},
	}
	c.insert("c", "{_id: 1, "+allTypes+"}", "{_id: 2, a: 1, b: 1}")
	for runtime, worker := range c.workers {
		for name, config := range configs {
			worker.Put(name, c.sourceConfig(config, properties{
				"connector.class":     sourceClass,
				"collection":          "c",
				"startup.mode":        "copy_existing",
				"topic.prefix":        runtime,
				"topic.suffix":        name,
				"topic.separator":     "-",
				"topic.namespace.map": `{"/d.\..*": "x{sep_coll_sep}{db}"}`,
			}))
		}
	}
	compare := func(records int) {
		for name := range configs {
			java := testbed.Consume(c, c.bootstrap, "java-x-c-db-"+name, records)
			for i, got := range testbed.Consume(c, c.bootstrap, "ottla-x-c-db-"+name, records) {
				c.same(name+" key", got.Key, java[i].Key)
				c.same(name+" value", got.Value, java[i].Value)
			}
		}
	}
	compare(2)
	c.insert("c", "{_id: {k: 1e10}, "+allTypes+"}")
	c.update("c", 2, "{$set: {a: NumberLong(5)}, $unset: {b: 1}}")
	c.delete("c", 1)
	compare(5)
}

func (c *comparison) same(what string, got, java []byte) {
	c.Helper()
	if !bytes.Equal(got, java) {
		at := 0
		for at < min(len(got), len(java)) && got[at] == java[at] {
			at++
		}
		from := max(0, at-80)
		c.Errorf("%s differs at byte %d:\nOttla: %.300s\nJava:  %.300s", what, at, got[from:], java[from:])
	}
}

// offsets gives each runtime the offset of the other.
func (c *comparison) offsets() {
	stored := map[string]json.RawMessage{}
	for runtime, worker := range c.workers {
		worker.Do("PUT", "/connectors/strict/stop", nil, nil)
		wait.For(c, "the connector has stopped", func() error {
			var status struct{ Tasks []any }
			if err := worker.Try(
				"GET", "/connectors/strict/status", nil, &status,
			); err != nil || len(status.Tasks) > 0 {
				return fmt.Errorf("it has the tasks %v (%v)", status.Tasks, err)
			}
			return nil
		})
		var offsets json.RawMessage
		worker.Do("GET", "/connectors/strict/offsets", nil, &offsets)
		stored[runtime] = offsets
	}
	c.insert("c", "{_id: 'after the move'}")
	for runtime, other := range map[string]string{"java": "ottla", "ottla": "java"} {
		worker := c.workers[runtime]
		config := c.sourceConfig(mirrorConfig(), properties{
			"connector.class": sourceClass,
			"collection":      "c",
			"topic.prefix":    "moved-to-" + runtime,
		})
		worker.Do("POST", "/connectors", map[string]any{"name": "moved", "config": config, "initial_state": "STOPPED"},
			nil)
		wait.For(c, "the offsets are set", func() error {
			return worker.Try("PATCH", "/connectors/moved/offsets", stored[other], nil)
		})
		worker.Do("PUT", "/connectors/moved/resume", nil, nil)
		if first := testbed.Consume(
			c, c.bootstrap, "moved-to-"+runtime+".db.c", 1,
		)[0]; !bytes.Contains(first.Key, []byte("after the move")) {
			c.Errorf("%s starts at %s with the offsets %s", runtime, first.Key, stored[other])
		}
	}
}

// sinkCase is a topic, whose records have the form KEY=>VALUE.
type sinkCase struct {
	overrides properties
	records   []string
}

func sinkCases() map[string]sinkCase {
	const (
		processor = sinkPackage + "processor."
		deep      = `{_id: 1, a: {b: 1, c: {d: 2}, e: null}, list: [{x: 1, y: 2}, 3], top: 1, tip: {z: 1}, "old name": 4}`
	)
	chain := func(classes string, more properties) sinkCase {
		list := processor + strings.ReplaceAll(classes, ",", ","+processor)
		return sinkCase{merged(more, properties{"post.processor.chain": list}), []string{"{}=>" + deep}}
	}
	id := func(class string) properties { return properties{"document.id.strategy": idStrategy + class} }
	handler := func(class string) properties { return properties{handlerSetting: sinkPackage + "cdc." + class} }
	return map[string]sinkCase{
		"types": {
			nil, []string{"{}=>{_id: 1, " + allTypes + "}", `{}=>{"_id": {"$numberLong": "2"}, "d": {"$date": 5}}`},
		},
		"position": {id("KafkaMetaDataStrategy"), []string{"plain=>{a: 1}", "plain=>{a: 2}"}},
		"uuid":     {id("UuidProvidedInValueStrategy"), []string{"{}=>{_id: '00112233445566778899aabbccddeeff'}"}},
		"deletes": {
			merged(id("FullKeyStrategy"), properties{"delete.on.null.values": "true"}),
			[]string{"{k: 1}=>{a: 1}", "{k: 2}=>{a: 2}", "{k: 1}=>", "{k: 2}=>{b: 3}"},
		},
		"updates": {
			merged(id("ProvidedInKeyStrategy"), properties{
				"writemodel.strategy": writeModel + "UpdateOneDefaultStrategy",
			}),
			[]string{"{_id: 1}=>{a: 1, b: 1}", "{_id: 1}=>{b: 2, c: 2}"},
		},
		"partial": {
			merged(id("PartialValueStrategy"), properties{
				"document.id.strategy.overwrite.existing":            "true",
				"document.id.strategy.partial.value.projection.type": "AllowList",
				"document.id.strategy.partial.value.projection.list": "a.b,top",
			}),
			[]string{"{}=>" + deep},
		},
		"allow": chain("AllowListValueProjector", properties{"value.projection.list": "_id,a.*,list.x,ti*"}),
		"below": chain("AllowListValueProjector", properties{"value.projection.list": "_id,a.**,tip"}),
		"block": chain("BlockListValueProjector,NullFieldValueRemover",
			properties{"value.projection.list": "a.c.*,list.y,to*"}),
		"rename": chain("field.renaming.RenameByMapping,field.renaming.RenameByRegExp", properties{
			"field.renamer.mapping": `[{"oldName": "value.a", "newName": "n"}, {"oldName": "value.n.b", "newName": "m"}]`,
			"field.renamer.regexp":  `[{"regexp": "^value\\..* .*$", "pattern": "(\\w+) ", "replace": "$1_"}]`,
		}),
		"rows": {handler("debezium.rdbms.postgres.PostgresHandler"), []string{
			"{id: 1}=>{op: 'r', after: {id: 1, a: 1}}", "{id: 2}=>{op: 'c', after: {id: 2, a: 2}}",
			"{id: 1}=>{op: 'd'}", "{id: 1}=>", "{id: 2}=>{op: 'u', after: {id: 2, a: 3}}",
		}},
		"documents": {handler("debezium.mongodb.ChangeStreamHandler"), []string{
			`{id: '1'}=>{op: 'c', after: '{"_id": 1}'}`, `{id: '"x"'}=>{op: 'r', after: '{"_id": "x"}'}`,
			`{id: '"x"'}=>{op: 'd'}`, `{id: '1'}=>{op: 'u', after: '{"_id": 1, "a": {"$numberLong": "2"}}'}`,
		}},
		"events": {handler("mongodb.ChangeStreamHandler"), []string{
			"{}=>{operationType: 'insert', documentKey: {_id: 1}, fullDocument: {_id: 1, a: 1, b: {c: 1}}}",
			"{}=>{operationType: 'update', documentKey: {_id: 1}, " +
				"updateDescription: {updatedFields: {'b.c': 2}, removedFields: ['a']}}",
		}},
	}
}

func (c *comparison) sinks() {
	plain := properties{"key.converter": stringConverter, "value.converter": stringConverter, "topics.regex": "in\\..*"}
	topics := []string{"structs"}
	var records []*kgo.Record
	for name, test := range sinkCases() {
		topics = append(topics, "in."+name)
		for property, value := range test.overrides {
			plain["topic.override.in."+name+"."+property] = value
		}
		for _, text := range test.records {
			key, value, _ := strings.Cut(text, "=>")
			records = append(records, &kgo.Record{Topic: "in." + name, Key: []byte(key)})
			if value != "" {
				records[len(records)-1].Value = []byte(value)
			}
		}
	}
	const logical = `"version": 1, "name": "org.apache.kafka.connect.data.`
	records = append(records, &kgo.Record{Topic: "structs", Value: []byte(`{"schema": {"type": "struct", "fields": [
		{"field": "_id", "type": "int8"}, {"field": "f", "type": "float"}, {"field": "b", "type": "bytes"},
		{"field": "d", "type": "bytes", "parameters": {"scale": "2"}, ` + logical + `Decimal"},
		{"field": "day", "type": "int32", ` + logical + `Date"}, {"field": "n", "type": "string", "optional": true},
		{"field": "m", "type": "map", "keys": {"type": "string"}, "values": {"type": "array", "items": {"type": "int64"}}}]},
		"payload": {"_id": 1, "f": 0.1, "b": "AQ==", "d": "EtaH", "day": 3, "n": null, "m": {"z": [1], "a": []}}}`)})
	testbed.Produce(c, c.bootstrap, records...)
	for runtime, worker := range c.workers {
		common := properties{"connector.class": sinkClass, "connection.uri": c.server.URI, "database": runtime}
		worker.Put(runtime+"-plain", merged(common, plain))
		worker.Put(runtime+"-structs", merged(common, properties{
			"topics": "structs", "value.converter": jsonConverter,
		}))
	}
	for runtime := range c.workers {
		c.awaitCommits(runtime, len(records))
	}
	for _, topic := range topics {
		texts := func(runtime string) []byte {
			return []byte(strings.Join((&database{T: c.T, server: c.server, name: runtime}).texts(topic), "\n"))
		}
		c.same(topic, texts("ottla"), texts("java"))
		if len(texts("java")) == 0 {
			c.Errorf("%s has no documents", topic)
		}
	}
}

func (c *comparison) awaitCommits(runtime string, records int) {
	wait.For(c, "the sinks have committed all records", func() error {
		committed := 0
		for _, name := range []string{"plain", "structs"} {
			var stored struct {
				Offsets []struct{ Offset map[string]int }
			}
			c.workers[runtime].Do("GET", "/connectors/"+runtime+"-"+name+"/offsets", nil, &stored)
			for _, partition := range stored.Offsets {
				committed += partition.Offset["kafka_offset"]
			}
		}
		if committed < records {
			return fmt.Errorf("%d of %d", committed, records)
		}
		return nil
	})
}
