package mongodb

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/internal/bsondoc"
	"ottla.dev/ottla/internal/test/testbed/mongobed"
)

const (
	sinkClass      = "com.mongodb.kafka.connect.MongoSinkConnector"
	sinkPackage    = "com.mongodb.kafka.connect.sink."
	idStrategy     = sinkPackage + "processor.id.strategy."
	writeModel     = sinkPackage + "writemodel.strategy."
	handlerSetting = "change.data.capture.handler"
)

// put gives records to a new sink task, which tolerates errors as the configuration specifies.
func (d *database) put(config properties, records ...connect.Record) (*connecttest.SinkTask, error) {
	d.Helper()
	task := &connecttest.SinkTask{Tolerate: config["errors.tolerance"] == "all"}
	return task, d.putAs(task, config, records...)
}

func (d *database) putAs(task connect.SinkTask, config properties, records ...connect.Record) error {
	d.Helper()
	c := connector(sinkClass)
	config = merged(properties{"connection.uri": d.server.URI, "database": d.name}, config)
	sink, err := c.Sink(d.Context(), connecttest.Env(d, c.Config, config), task)
	d.check(err)
	defer sink.Close()
	return sink.Put(d.Context(), connecttest.SinkRecords(0, records...))
}

// values returns records of the topic c.
func values(all ...string) (records []connect.Record) {
	for _, value := range all {
		records = append(records, connect.Record{Topic: "c", Value: value})
	}
	return records
}

func (d *database) texts(collection string) (texts []string) {
	d.Helper()
	for _, doc := range d.documents(collection) {
		texts = append(texts, bsondoc.Format{Mode: bsondoc.Strict}.Document(doc))
	}
	return texts
}

func (d *database) expectDocuments(collection string, want ...string) {
	d.Helper()
	if got := d.texts(collection); !slices.Equal(got, want) {
		d.Fatalf("%s has\n%s\nwant\n%s", collection, strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func deadLetters() properties {
	return properties{"errors.tolerance": "all", "errors.deadletterqueue.topic.name": "dead"}
}

func TestSink(t *testing.T) {
	scenarios(t, mongobed.Start(t, 1, "--setParameter=enableTestCommands=1"), map[string]func(*database){
		"dead_letters": badRecordsAreSkipped,
		"indexes":      documentsThatAnIndexRejectsAreSkipped,
		"outage":       serverErrorsAreNeverSkipped,
		"operators":    recordsCannotSelectOtherDocuments,
		"namespaces":   namespacesFromRecords,
		"copy":         changeEventsReproduceACollection,
		"unchanged":    unchangedValuesAreKept,
		"truncate":     truncateEmptiesOnlyIfAsked,
	})
}

func badRecordsAreSkipped(d *database) {
	d.command("{createIndexes: 'c', indexes: [{key: {u: 1}, name: 'u', unique: true}]}")
	records := values("{_id: 1, u: 1}", "{_id: 2, u: 1}", "not JSON", "{_id: 3, u: 3}", "{_id: 4, u: 3}", "{_id: [5]}",
		"{$set: 1}", "{s: '"+strings.Repeat("x", 16<<20)+"'}", "{_id: 6, u: 6}")
	_, err := d.put(nil, records...)
	wantError(d, err, "c-0 at offset 1", "duplicate key")
	if partial, _ := errors.AsType[connect.PartialError](err); partial.Written != 1 {
		d.Errorf("the sink reports %d written records, want 1", partial.Written)
	}
	_, err = d.put(merged(deadLetters(), properties{"topic.override.c.mongo.errors.tolerance": "none"}), records...)
	wantError(d, err, "c-0 at offset 1")

	for _, ordered := range []string{"true", "false"} {
		task, err := d.put(merged(deadLetters(), properties{"bulk.write.ordered": ordered}), records...)
		d.check(err)
		var offsets []int64
		for _, r := range task.Rejected {
			offsets = append(offsets, r.Origin.Offset)
		}
		if want := []int64{1, 2, 4, 5, 6, 7}; !slices.Equal(offsets, want) {
			d.Errorf("ordered=%s: the dead letters have the offsets %v, want %v", ordered, offsets, want)
		}
		d.expectDocuments("c", `{"_id": 1, "u": 1}`, `{"_id": 3, "u": 3}`, `{"_id": 6, "u": 6}`)
	}
}

func documentsThatAnIndexRejectsAreSkipped(d *database) {
	for _, c := range []struct{ name, key, bad string }{
		{name: "language", key: "{a: 'text'}", bad: "{a: 'x', language: 'ja'}"},
		{name: "language_type", key: "{a: 'text'}", bad: "{a: 'x', language: 1}"},
		{name: "text_prefix", key: "{b: 1, a: 'text'}", bad: "{a: 'x', b: [1]}"},
		{name: "hashed", key: "{a: 'hashed'}", bad: "{a: [1]}"},
		{name: "plane", key: "{a: '2d'}", bad: "{a: [1000, 0]}"},
		{name: "plane_format", key: "{a: '2d'}", bad: "{a: ['x', 'y']}"},
		{name: "sphere", key: "{a: '2dsphere'}", bad: "{a: [1000, 0]}"},
		{name: "ambiguous", key: "{'a.0': 1}", bad: "{a: [{'0': 1}]}"},
		{name: "wildcard", key: "{b: 1, 'a.$**': 1}", bad: "{a: {x: 1}, b: [1]}"},
	} {
		d.command("{createIndexes: '" + c.name + "', indexes: [{key: " + c.key + ", name: 'i'}]}")
		config := merged(deadLetters(), properties{"collection": c.name})
		task, err := d.put(config, values("{}", c.bad, "{}")...)
		if written := len(d.documents(c.name)); err != nil || len(task.Rejected) != 1 || written != 2 {
			d.Errorf("%s: got %d documents, %d dead letters and the error %v", c.name, written, len(task.Rejected), err)
		}
	}
}

func serverErrorsAreNeverSkipped(d *database) {
	for _, failure := range []string{"errorCode: 13", "writeConcernError: {code: 64, errmsg: 'timeout'}"} {
		command := "{configureFailPoint: 'failCommand', mode: {times: 1}, data: {failCommands: ['update'], " +
			failure + "}}"
		d.check(d.server.Client.Database("admin").RunCommand(d.Context(), d.parse(command)).Err())
		task, err := d.put(deadLetters(), values("{_id: 1}")...)
		wantError(d, err, "cannot write to outage.c")
		if len(task.Rejected) > 0 {
			d.Errorf("%s: a record became a dead letter", failure)
		}
	}
}

func recordsCannotSelectOtherDocuments(d *database) {
	d.insert("c", "{_id: 'a', k: 'a'}")
	deletes := properties{"delete.on.null.values": "true", "document.id.strategy": idStrategy + "ProvidedInKeyStrategy"}
	_, err := d.put(merged(deadLetters(), deletes),
		connect.Record{Topic: "c", Key: "{_id: {$ne: null}}"}, connect.Record{Topic: "c", Key: "{_id: /a/}"})
	d.check(err)
	_, err = d.put(
		merged(deadLetters(), properties{"writemodel.strategy": writeModel + "DeleteOneBusinessKeyStrategy"}),
		values("{_id: {k: {$gt: ''}}}", "{_id: {}}", "{_id: {$expr: true}}")...,
	)
	d.check(err)
	d.expectDocuments("c", `{"_id": "a", "k": "a"}`)
}

func namespacesFromRecords(d *database) {
	task, err := d.put(merged(deadLetters(), properties{
		"namespace.mapper":                        sinkPackage + "namespace.mapping.FieldPathNamespaceMapper",
		"namespace.mapper.value.collection.field": "to.coll",
		"namespace.mapper.value.database.field":   "db",
	}), values("{_id: 1, to: {coll: 'a'}}", "{_id: 2}", "{to: {coll: 'system.js'}}", "{db: 'admin'}", "{db: 'a b'}")...)
	d.check(err)
	d.expectDocuments("a", `{"_id": 1, "to": {"coll": "a"}}`)
	d.expectDocuments("c", `{"_id": 2}`)
	if len(task.Rejected) != 3 {
		d.Errorf("got %d dead letters, want 3", len(task.Rejected))
	}
}

func unchangedValuesAreKept(d *database) {
	const unchanged = "'__debezium_unavailable_value'"
	const binary = "{$binary: {base64: 'X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==', subType: '00'}}"
	event := func(id, op, columns string) connect.Record {
		value := "{op: '" + op + "', after: {" + columns + "}}"
		return connect.Record{Topic: "c", Key: "{id: " + id + "}", Value: value}
	}
	handler := properties{handlerSetting: sinkPackage + "cdc.debezium.rdbms.postgres.PostgresHandler"}
	task, err := d.put(merged(handler, deadLetters()),
		event("1", "c", "'a.b': 'text', n: '', tags: ['x'], raw: 'bytes', dropped: 1"),
		event("1", "u", "'a.b': "+unchanged+", n: '$tags', tags: ["+unchanged+"], raw: "+binary),
		event("2", "c", "n: 'old'"),
		event("2", "c", "n: "+unchanged),
		event("3", "u", "n: "+unchanged),
		event("2", "u", "other: "+unchanged),
		event("5", "c", "n: 5"),
	)
	if err != nil || len(task.Rejected) != 2 {
		d.Fatalf("got the error %v and %d dead letters, want the two with unknown values", err, len(task.Rejected))
	}
	if !strings.Contains(task.Losses["c-0 unchanged"], "unchanged large value") {
		d.Errorf("got the losses %q, want the unknown values", task.Losses)
	}
	d.expectDocuments("c",
		`{"_id": {"id": 1}, "a.b": "text", "n": "$tags", "tags": ["x"], "raw": "bytes"}`,
		`{"_id": {"id": 2}, "n": "__debezium_unavailable_value"}`,
		`{"_id": {"id": 5}, "n": 5}`,
	)
	task, err = d.put(handler, event("6", "u", "n: "+unchanged), event("6", "r", "n: 'again'"))
	if err != nil || len(task.Losses) > 0 {
		d.Errorf("got the error %v and the losses %q, although the row was read again", err, task.Losses)
	}
	moved := event("4", "c", "body: "+unchanged)
	moved.Headers = []connect.Header{{Name: "__debezium.oldkey"}}
	_, err = d.put(handler, moved)
	wantError(d, err, `"body"`, "REPLICA IDENTITY FULL")

	for _, model := range []string{"ReplaceOneDefaultStrategy", "UpdateOneDefaultStrategy"} {
		config := properties{
			"collection": model, "writemodel.strategy": writeModel + model, "bulk.write.ordered": "false",
		}
		_, err = d.put(config, values(
			"{_id: 1, body: 'text', n: 1}",
			"{_id: 2, body: "+unchanged+", n: 2}",
			"{_id: 1, body: "+unchanged+", n: 2}",
		)...)
		d.check(err)
		d.expectDocuments(model, `{"_id": 1, "body": "text", "n": 2}`)
	}

	// With generated IDs, the collection is a log of the records.
	_, err = d.put(properties{"collection": "log"}, values("{body: "+unchanged+"}")...)
	if n := len(d.documents("log")); err != nil || n != 1 {
		d.Errorf("got the error %v and %d documents, want one", err, n)
	}
}

// The updates have no whole documents, and one of them shortens an array.
func changeEventsReproduceACollection(d *database) {
	capture := d.start(captureClass, d.captureConfig(properties{
		"snapshot.mode":           "no_data",
		"capture.mode":            "change_streams",
		"collection.include.list": "copy.c",
		"tombstones.on.delete":    "false",
		dropProperty:              "truncate",
	}), nil)
	stream := d.start(sourceClass, d.sourceConfig(properties{"collection": "c"}), nil)
	long := "'" + strings.Repeat("x", 100) + "'"
	d.insert("c", "{_id: 1, gone: 1, list: ["+long+", "+long+", 3, 4], nested: {n: 1}}", "{_id: 2}")
	d.update("c", 1, "[{$set: {list: ["+long+", "+long+", 5]}}]")
	d.update("c", 1, "{$unset: {gone: 1}, $inc: {'nested.n': 1}}")
	d.delete("c", 2)
	want := d.texts("c")
	d.check(d.collection("c").Drop(d.Context()))

	for handler, source := range map[string]*connecttest.Source{"debezium.mongodb": capture, "mongodb": stream} {
		var records []connect.Record
		for range 6 {
			records = append(records, source.Next().Record)
		}
		config := merged(deadLetters(), properties{
			"collection":   handler,
			handlerSetting: sinkPackage + "cdc." + handler + ".ChangeStreamHandler",
		})
		_, err := d.put(config, records...)
		wantError(d, err, "at offset 5", "does not drop", dropProperty)
		d.expectDocuments(handler, want...)
		task, err := d.put(merged(config, properties{dropProperty: "warn"}), records[5])
		if err != nil || len(task.Losses) != 1 {
			d.Errorf("got the error %v and the losses %q, want the drop as a loss", err, task.Losses)
		}
	}
}

func truncateEmptiesOnlyIfAsked(d *database) {
	insert := func(id string) connect.Record {
		return connect.Record{Topic: "c", Key: "{id: " + id + "}", Value: "{op: 'c', after: {n: 1}}"}
	}
	truncate := connect.Record{Topic: "c", Value: "{op: 't'}"}
	handler := properties{handlerSetting: sinkPackage + "cdc.debezium.rdbms.RdbmsHandler"}
	truncating := merged(handler, properties{dropProperty: "truncate"})
	_, err := d.put(truncating, insert("1"), truncate, insert("2"))
	d.check(err)
	d.expectDocuments("c", `{"_id": {"id": 2}, "n": 1}`)
	for _, more := range []properties{nil, {"collection": "c", "topics": "c"}} {
		_, err := d.put(merged(handler, more), truncate)
		wantError(d, err, "got a truncate event")
	}
	wantError(d, d.putAs(&connecttest.SinkTask{Partitions: 2}, truncating, truncate), "several partitions")
	truncate.Headers = []connect.Header{{Name: connect.PartitionsHeader}}
	_, err = d.put(truncating, truncate)
	wantError(d, err, "several partitions")
	d.expectDocuments("c", `{"_id": {"id": 2}, "n": 1}`)
}

// These are rejected before anything is contacted.
func TestInvalidProperties(t *testing.T) {
	const uri = "mongodb://db.invalid:1"
	base := map[string]properties{
		captureClass: {"mongodb.connection.string": uri, "topic.prefix": "p"},
		sourceClass:  {"connection.uri": uri},
		sinkClass:    {"connection.uri": uri, "database": "d"},
	}
	for class, settings := range map[string]properties{
		captureClass: {
			"field.exclude.list":           "password",
			"cursor.pipeline":              "{}",
			"provide.transaction.metadata": "true",
			"database.include.list":        "(",
		},
		sourceClass: {
			"collection":          "c",
			"pipeline":            "[{$match: }]",
			"topic.namespace.map": `{"/.*": "{table}"}`,
			"topic.mapper":        "com.example.Mapper",
		},
		sinkClass: {
			"csfle.enabled":                        "true",
			"delete.on.null.values":                "true",
			"document.id.strategy":                 idStrategy + "PartialKeyStrategy",
			"post.processor.chain":                 "com.example.Mask",
			"topic.override.a.b.connection.uri":    uri,
			"topic.override.a.writemodel.strategy": "com.example.Model",
			handlerSetting:                         sinkPackage + "cdc.qlik.rdbms.RdbmsHandler",
		},
	} {
		c := connector(class)
		for name, value := range settings {
			cfg, problems := c.Config.Parse(merged(base[class], properties{name: value}))
			if len(problems) == 0 {
				problems = c.Validate(t.Context(), connect.Env{Config: cfg})
			}
			if len(problems) == 0 || problems[0].Property != name {
				t.Errorf("%s=%s: got the problems %v", name, value, problems)
			}
		}
	}
}
