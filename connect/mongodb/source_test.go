package mongodb

import (
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/internal/test/testbed/mongobed"
)

func (d *database) sourceConfig(more ...properties) properties {
	return merged(properties{"connection.uri": d.server.URI, "database": d.name, "poll.await.time.ms": "50"},
		merged(more...))
}

// mirrorConfig makes the topics of MongoDB's source stand for the collections.
func mirrorConfig() properties {
	return properties{
		"startup.mode":                                   "copy_existing",
		"publish.full.document.only":                     "true",
		"publish.full.document.only.tombstone.on.delete": "true",
	}
}

// expectPlain compares the topics, keys and values of the next records.
func (d *database) expectPlain(source *connecttest.Source, records ...string) {
	d.Helper()
	for _, want := range records {
		r := source.Next()
		if got := fmt.Sprint(r.Topic, " ", convert.ToString(r.Key), " ", convert.ToString(r.Value)); got != want {
			d.Fatalf("got the record\n%.600s\nwant\n%.600s", got, want)
		}
	}
}

func TestSource(t *testing.T) {
	scenarios(t, mongobed.Start(t, 1), map[string]func(*database){
		"mirror":    mirroredCollection,
		"changed":   lookupChangesTheMatch,
		"events":    eventsAcrossInvalidate,
		"misfit":    deadLettersOfTheSource,
		"timestamp": startAtATime,
		"out":       resultOfOutIsInItsTopic,
		"big":       largeCopy,
	})
}

func resultOfOutIsInItsTopic(d *database) {
	d.insert("orders", "{_id: 1}")
	source := d.start(sourceClass, d.sourceConfig(properties{"startup.mode": "copy_existing"}), nil)
	source.Next()
	d.command("{aggregate: 'orders', pipeline: [{$out: 'report'}], cursor: {}}")
	for _, operation := range []string{"rename", "insert"} {
		r := source.Next()
		if text, _ := r.Value.(string); r.Topic != "out.report" || !strings.Contains(text, operation) {
			d.Fatalf("got %v in the topic %s, want a %s event in out.report", r.Value, r.Topic, operation)
		}
	}
}

func mirroredCollection(d *database) {
	config := d.sourceConfig(mirrorConfig(), properties{"collection": "c"})
	d.insert("c", "{_id: 1}", "{_id: 2}", "{_id: 3}")
	source := d.start(sourceClass, config, nil)
	d.expectPlain(source, `mirror.c {"_id": 1} {"_id": 1}`)
	offsets := source.Stop()
	d.update("c", 1, "{$set: {a: 1}}")
	d.delete("c", 1)
	d.insert("next", "{_id: 4}")
	source = d.start(sourceClass, config, offsets)
	d.expectPlain(source, `mirror.c {"_id": 2} {"_id": 2}`,
		`mirror.c {"_id": 3} {"_id": 3}`, `mirror.c {"_id": 1} null`)

	d.check(d.rename("next", "c"))
	_, err := source.Wait()
	wantError(d, err, "mirror.c was replaced by mirror.next")
	config[dropProperty] = "warn"
	source = d.start(sourceClass, config, source.Offsets())
	d.expectPlain(source, `mirror.c {"_id": 4} {"_id": 4}`)
	d.insert("c", "{_id: 5}")
	d.expectPlain(source, `mirror.c {"_id": 5} {"_id": 5}`)
}

// The event of the offset no longer passes the pipeline when the task resumes.
func lookupChangesTheMatch(d *database) {
	config := d.sourceConfig(properties{
		"publish.full.document.only": "true",
		"pipeline":                   "[{$match: {'fullDocument.open': true}}]",
	})
	d.insert("c", "{_id: 1}")
	source := d.start(sourceClass, config, nil)
	d.update("c", 1, "{$set: {open: true}}")
	d.expectPlain(source, `changed.c {"_id": 1} {"_id": 1, "open": true}`)
	offsets := source.Stop()
	d.update("c", 1, "{$set: {open: false}}")
	d.insert("c", "{_id: 2, open: true}")
	d.expectPlain(d.start(sourceClass, config, offsets), `changed.c {"_id": 2} {"_id": 2, "open": true}`)
}

func eventsAcrossInvalidate(d *database) {
	config := d.sourceConfig(properties{"heartbeat.interval.ms": "3600000"})
	source := d.start(sourceClass, config, nil)
	if r := source.Next(); r.Topic != "__mongodb_heartbeats" || !strings.HasPrefix(r.Key.(string), `{"_data": "82`) {
		d.Fatalf("got %+v, want a heartbeat", r.Record)
	}
	offsets := source.Stop()
	d.insert("c", "{_id: 1}")
	d.command("{dropDatabase: 1}")
	d.insert("c", "{_id: 2}")
	for _, want := range []string{"insert", "drop", "dropDatabase", "insert"} {
		source = d.start(sourceClass, d.sourceConfig(), offsets)
		if value := source.Next().Value.(string); !strings.Contains(value, `"operationType": "`+want+`"`) {
			d.Fatalf("got the event %s, want %s", value, want)
		}
		offsets = source.Stop()
	}
}

func deadLettersOfTheSource(d *database) {
	config := d.sourceConfig(mirrorConfig(), properties{
		"output.format.value": "schema",
		"output.schema.value": `{"type": "record", "name": "r", "fields": [{"name": "n", "type": "int"}]}`,
	})
	d.insert("c", "{_id: 1, n: 4294967297}", "{_id: 2, n: 2.0}")
	_, err := d.start(sourceClass, config, nil).Wait()
	wantError(d, err, `document {"_id": 1} of misfit.c`, `field "n"`)
	config["mongo.errors.tolerance"] = "all"
	config["errors.deadletterqueue.topic.name"] = "dead"
	d.expectPlain(d.start(sourceClass, config, nil),
		`dead {"_id": 1} {"_id": 1, "n": 4294967297}`, `misfit.c {"_id": 2} Struct{n=2}`)
}

func startAtATime(d *database) {
	d.insert("c", "{_id: 1}")
	c := connector(sourceClass)
	config := d.sourceConfig(properties{
		"publish.full.document.only":                     "true",
		"startup.mode":                                   "timestamp",
		"startup.mode.timestamp.start.at.operation.time": "1970-01-01T00:00:00Z",
	})
	source := connecttest.StartSource(d, c, connecttest.Env(d, c.Config, config), nil)
	d.expectPlain(source, `timestamp.c {"_id": 1} {"_id": 1}`)
}

// The event that wraps this document is above 16 MiB.
func largeCopy(d *database) {
	text := strings.Repeat("a", 16<<20-30)
	d.insert("c", "{_id: 1, s: '"+text+"'}")
	source := d.start(sourceClass, d.sourceConfig(mirrorConfig()), nil)
	d.expectPlain(source, `big.c {"_id": 1} {"_id": 1, "s": "`+text+`"}`)
	d.insert("c", "{_id: 2, s: '"+text+"'}")
	d.expectPlain(source, `big.c {"_id": 2} {"_id": 2, "s": "`+text+`"}`)
}
