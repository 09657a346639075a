package mongodb

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/bsondoc"
	"ottla.dev/ottla/connect/mongodb/internal/reader"
	"ottla.dev/ottla/internal/test/testbed/mongobed"
	"ottla.dev/ottla/internal/test/wait"
)

// This is the short scenario for the default tier of ./test.
func TestSnapshotAndStream(t *testing.T) {
	d := &database{T: t, server: mongobed.Start(t, 1), name: "shop"}
	d.insert("orders", `{_id: 1, item: "tea", n: NumberLong(2)}`, `{_id: 2, at: ISODate("2024-02-29T12:00:00Z")}`)
	source := d.start(captureClass, d.captureConfig(), nil)
	d.expect(source,
		`orders 1 r {"_id": 1,"item": "tea","n": {"$numberLong": "2"}}`,
		`orders 2 r {"_id": 2,"at": {"$date": 1709208000000}} last`)

	d.update("orders", 1, `{$set: {item: "Käse", m: NumberLong(3)}, $unset: {n: 1}}`)
	d.expect(source, `orders 1 u {"_id": 1,"item": "Käse","m": {"$numberLong": "3"}} `+
		`Struct{removedFields=[n],updatedFields={"item": "Käse", "m": 3}}`)
	d.delete("orders", 2)
	d.expect(source, "orders 2 d")

	// A task that stops between a delete event and its tombstone writes both again.
	offsets := source.Stop()
	d.insert("orders", `{_id: ObjectId("596e275826f08b2730779e1f")}`)
	d.expect(d.start(captureClass, d.captureConfig(), offsets), "orders 2 d", "orders 2 tombstone",
		`orders {"$oid": "596e275826f08b2730779e1f"} c {"_id": {"$oid": "596e275826f08b2730779e1f"}}`)
}

func TestCapture(t *testing.T) {
	scenarios(t, mongobed.Start(t, 1), map[string]func(*database){
		"envelope":       envelope,
		"resumed":        resumedSnapshot,
		"filters":        filters,
		"added":          addedCollectionIsCopied,
		"fields":         excludedFields,
		"drop":           dropStopsTheTask,
		"rename":         renamedCollectionIsCopied,
		"temporary":      temporaryCollectionsHaveNoTopic,
		"killed":         copySurvivesADrop,
		"shared":         idleCollectionsWithOneTopic,
		"invalidate":     streamContinuesAfterInvalidate,
		"large":          largeDocuments,
		"former_offsets": formerOffsets,
		"time_series":    timeSeriesWarning,
		"later_series":   laterTimeSeriesWarning,
		"chunks":         chunksFollowTheOrderOfIDs,
		"corrected":      streamCorrectsChunks,
		"oversized":      oversizedEventIsRepaired,
	})
}

func envelope(d *database) {
	source := d.start(captureClass, d.captureConfig(properties{"snapshot.mode": "no_data"}), nil)
	d.check(d.server.Client.UseSession(d.Context(), func(ctx context.Context) error {
		_, err := mongo.SessionFromContext(ctx).WithTransaction(ctx, func(ctx context.Context) (any, error) {
			return d.collection("c").InsertOne(ctx, d.parse("{_id: 'a'}"))
		})
		return err
	}))
	r := source.Next()
	key, err := convert.AppendJSON(nil, r.KeySchema, r.Key)
	if want := `{"id":"\"a\""}`; err != nil || string(key) != want || r.KeySchema.Name != "p.envelope.c.Key" {
		d.Errorf("got the key %s of %s (%v), want %s", key, r.KeySchema.Name, err, want)
	}
	_, err = convert.AppendJSON(nil, r.ValueSchema, r.Value) // it checks the value against the schema
	d.check(err)
	block := r.Value.(*connect.Struct).Get("source").(*connect.Struct)
	session, _ := block.Get("lsid").(string)
	if block.Get("ts_ms") != block.Get("wallTime") || block.Get("collection") != "c" || block.Get("txnNumber") == nil ||
		!strings.HasPrefix(session, `{"id": {"$binary": "`) || len(r.Headers) != 4 {
		d.Errorf("got the source block %s and the headers %v", convert.ToString(block), r.Headers)
	}
}

// The IDs have several types, and a document that was already written is deleted during the interruption.
func resumedSnapshot(d *database) {
	d.insert("a", "{_id: 0}")
	d.insert("b", "{_id: 'x'}", "{_id: 2}", "{_id: 1}", "{_id: {k: 1}}", "{_id: true}")
	d.command("{create: 'view', viewOn: 'b', pipeline: []}")
	source := d.start(captureClass, d.captureConfig(), nil)
	d.expect(source, `a 0 r {"_id": 0}`, `b 1 r {"_id": 1}`, `b 2 r {"_id": 2}`)
	offsets := source.Stop()
	if text := offsets[`{"server_id":"p"}`]; !strings.Contains(text, `"initsync":true`) {
		d.Errorf("Debezium would not see the incomplete snapshot in %s", text)
	}
	d.delete("b", 1)
	d.expect(d.start(captureClass, d.captureConfig(), offsets),
		`b "x" r {"_id": "x"}`,
		`b {"k": 1} r {"_id": {"k": 1}}`,
		`b true r {"_id": true} last`,
		"b 1 d",
		"b 1 tombstone")
}

func filters(d *database) {
	d.insert("one", "{_id: 1, keep: true}", "{_id: 2}")
	d.insert("one_more", "{_id: 1}")
	source := d.start(captureClass, d.captureConfig(properties{
		"collection.include.list":                          `FILTERS\.one, filters.t[w]o`,
		"snapshot.collection.filter.overrides":             "filters.one",
		"snapshot.collection.filter.overrides.filters.one": "{keep: true}",
		"cursor.pipeline":                                  "[{$match: {'fullDocument.hidden': {$ne: true}}}]",
		"skipped.operations":                               "u",
	}), nil)
	d.expect(source, `one 1 r {"_id": 1,"keep": true} last`)
	d.insert("one_more", "{_id: 2}")
	d.check(d.collection("one_more").Drop(d.Context()))
	d.update("one", 1, "{$set: {a: 1}}")
	d.insert("two", "{_id: 1, hidden: true}", "{_id: 2}")
	last := source.Next()

	// The stream resumes at an event that the new filters leave out.
	text, err := json.Marshal(last.Position.Offset)
	d.check(err)
	source.Stop()
	d.insert("three", "{_id: 3}")
	literal := properties{"filters.match.mode": "literal", "collection.include.list": "filters.three"}
	source = d.start(captureClass, d.captureConfig(literal), connecttest.Offsets{last.Position.Partition: string(text)})
	if got := d.summary(last.Record); got != `two 2 c {"_id": 2}` {
		d.Errorf("got the record %s", got)
	}
	d.expect(source, `three 3 r {"_id": 3} last`, `three 3 c {"_id": 3}`)
}

// Only the collection that the filters add is read, also after an interruption.
func addedCollectionIsCopied(d *database) {
	d.insert("a", "{_id: 1}", "{_id: 2}")
	d.insert("b", "{_id: 1}")
	source := d.start(captureClass, d.captureConfig(properties{"collection.include.list": "added.b"}), nil)
	d.expect(source, `b 1 r {"_id": 1} last`)
	config := d.captureConfig(properties{"collection.include.list": "added.a,added.b"})
	source = d.start(captureClass, config, source.Stop())
	d.expect(source, `a 1 r {"_id": 1}`)
	source = d.start(captureClass, config, source.Stop())
	d.expect(source, `a 2 r {"_id": 2} last`)
	source = d.start(captureClass, config, source.Stop())
	d.insert("b", "{_id: 2}")
	d.expect(source, `b 2 c {"_id": 2}`)
}

func excludedFields(d *database) {
	d.insert("c", "{_id: 1, name: 'n', cards: [{pin: 1, kind: 'a'}, {pin: 2}, [{pin: 3}]], secret: {a: 1}}")
	source := d.start(captureClass, d.captureConfig(properties{
		"field.exclude.list": "*.c.cards.pin, fie*.*.secret, fields.other.name",
		"field.renames":      "fields.c.name:title",
		"capture.mode":       "change_streams",
	}), nil)
	d.expect(source, `c 1 r {"_id": 1,"cards": [{"kind": "a"},{},[{}]],"title": "n"} last`)
	d.update("c", 1,
		"{$set: {'cards.0.pin': 7, 'cards.1': {pin: 8, kind: 'b'}, 'cards.2.0.pin': 9, 'secret.b': 1, name: 'm'}}")
	d.update("c", 1, "{$unset: {secret: 1, name: 1}}")
	d.expect(source,
		`c 1 u Struct{updatedFields={"title": "m", "cards.1": {"kind": "b"}}}`,
		`c 1 u Struct{removedFields=[title],updatedFields={}}`)
}

func dropStopsTheTask(d *database) {
	d.insert("c", "{_id: 1}")
	strict := d.captureConfig(properties{dropProperty: "fail"})
	source := d.start(captureClass, strict, nil)
	d.expect(source, `c 1 r {"_id": 1} last`)
	d.command("{dropDatabase: 1}")
	d.insert("c", "{_id: 2}")
	for range 2 { // a restart does not get past it
		records, err := source.Wait()
		wantError(d, err, "drop.c was dropped", dropProperty+"=warn")
		if len(records) > 0 {
			d.Fatalf("got %d records after the drop", len(records))
		}
		source = d.start(captureClass, strict, source.Offsets())
	}

	// By default the task goes on. A later one has the warning from the offset.
	c := connector(captureClass)
	d.insert("c", "{_id: 3}")
	offsets := source.Offsets()
	for _, want := range []string{`c 2 c {"_id": 2}`, `c 3 c {"_id": 3}`} {
		source = d.start(captureClass, d.captureConfig(), offsets)
		d.expect(source, want)
		offsets = source.Stop()
	}
	env := connecttest.Env(d, c.Config, d.captureConfig())
	connecttest.StartSource(d, c, env, offsets)
	d.awaitWarning(env, "drop.c was dropped")
}

func (d *database) awaitWarning(env connect.Env, text string) {
	wait.For(d, "the status has a warning", func() error {
		if warnings := env.Host.(*connecttest.Host).Progress().Warnings; !strings.Contains(fmt.Sprint(warnings), text) {
			return fmt.Errorf("its warnings are %q", warnings)
		}
		return nil
	})
}

func renamedCollectionIsCopied(d *database) {
	config := d.captureConfig(properties{"collection.include.list": "rename.live", dropProperty: "fail"})
	source := d.start(captureClass, config, nil)
	d.insert("staging", "{_id: 1}", "{_id: 2}")
	d.check(d.rename("staging", "live"))
	d.expect(source, `live 1 r {"_id": 1}`)
	source = d.start(captureClass, config, source.Stop())
	d.expect(source, `live 2 r {"_id": 2} last`)

	d.insert("staging", "{_id: 3}")
	d.command("{aggregate: 'staging', pipeline: [{$out: 'live'}], cursor: {}}")
	_, err := source.Wait()
	wantError(d, err, "rename.live was replaced by")
	config[dropProperty] = "truncate"
	d.expect(d.start(captureClass, config, source.Offsets()), "live <nil> t", `live 3 r {"_id": 3} last`)
}

func temporaryCollectionsHaveNoTopic(d *database) {
	const out = "{aggregate: 'orders', pipeline: [{$out: 'report'}], cursor: {}}"
	d.insert("orders", "{_id: 1}")
	d.insert("tmp.agg_out.8319db41-43c0-4f77-a8ef-3ec378f9ea70", "{_id: 1}") // as during a $out
	c := connector(captureClass)
	env := connecttest.Env(d, c.Config, d.captureConfig())
	source := connecttest.StartSource(d, c, env, nil)
	d.expect(source, `orders 1 r {"_id": 1} last`)
	for range 3 {
		d.command(out)
		d.expect(source, `report 1 r {"_id": 1} last`)
	}

	(&database{T: d.T, server: d.server, name: "elsewhere"}).insert("c", "{_id: 2}")
	move := d.parse("{renameCollection: 'elsewhere.c', to: 'temporary.moved'}")
	d.check(d.server.Client.Database("admin").RunCommand(d.Context(), move).Err())
	d.expect(source, `moved 2 r {"_id": 2} last`)
	d.insert("tmp.agg_out.mine", "{_id: 3}")
	d.expect(source, `tmp.agg_out.mine 3 c {"_id": 3}`)
	d.awaitWarning(env, "temporary.report was replaced")
	if warnings := env.Host.(*connecttest.Host).Progress().Warnings; len(warnings) != 1 {
		d.Errorf("got the warnings %q, want one for all runs", warnings)
	}

	d.command("{convertToCapped: 'moved', size: 4096}")
	d.expect(source, `moved 2 r {"_id": 2} last`)
}

// The collection has more documents than one response, so its cursor is still open at the drop.
func copySurvivesADrop(d *database) {
	docs := make([]any, reader.DefaultBatchSize+1)
	for i := range docs {
		docs[i] = bsondoc.Of("_id", i)
	}
	_, err := d.collection("a").InsertMany(d.Context(), docs)
	d.check(err)
	d.insert("b", "{_id: 1}")
	source := d.start(captureClass, d.captureConfig(properties{dropProperty: "truncate"}), nil)
	source.Next()
	d.check(d.collection("a").Drop(d.Context()))
	for range reader.DefaultBatchSize - 1 {
		source.Next()
	}
	d.expect(source, `b 1 r {"_id": 1} last`)
	if r := source.Next(); d.summary(r.Record) != "a <nil> t" || !r.AllPartitions {
		d.Errorf("got the record %s, want a truncate event for all partitions", d.summary(r.Record))
	}
}

func idleCollectionsWithOneTopic(d *database) {
	d.insert("订单", "{_id: 1}")
	d.insert("客户", "{_id: 1}")
	c := connector(captureClass)
	env := connecttest.Env(d, c.Config, d.captureConfig(properties{"snapshot.mode": "no_data"}))
	connecttest.StartSource(d, c, env, nil)
	d.awaitWarning(env, "shared.客户 and shared.订单 both have the topic p.shared.__")
}

func streamContinuesAfterInvalidate(d *database) {
	config := d.captureConfig(properties{
		"capture.scope":  "collection",
		"capture.target": "invalidate.a.b",
		dropProperty:     "truncate",
	})
	// The second pipeline hides the invalidate event.
	for _, pipeline := range []string{"[]", "[{$match: {operationType: {$ne: 'invalidate'}}}]"} {
		config["cursor.pipeline"] = pipeline
		d.check(d.collection("a.b").Drop(d.Context()))
		source := d.start(captureClass, config, nil)
		d.insert("a.b", "{_id: 1}")
		first := source.Next() // it may be in the snapshot too
		d.check(d.collection("a.b").Drop(d.Context()))
		d.insert("a.b", "{_id: 2}")
		if strings.HasSuffix(d.summary(first.Record), "last") {
			d.expect(source, `a.b 1 c {"_id": 1}`)
		}
		d.expect(source, "a.b <nil> t", `a.b 2 c {"_id": 2}`)
		source.Stop()
	}
}

// An event with two images of such a document is far above the server's limit.
func largeDocuments(d *database) {
	const size = 16<<20 - 100
	d.command("{create: 'c', changeStreamPreAndPostImages: {enabled: true}}")
	before := strings.Repeat("a", size)
	after := strings.Repeat("b", size)
	d.insert("c", "{_id: 1, s: '"+before+"'}")
	config := d.captureConfig(properties{"capture.mode": "change_streams_update_full_with_pre_image"})
	source := d.start(captureClass, config, nil)
	d.expect(source, `c 1 r {"_id": 1,"s": "`+before+`"} last`)
	d.update("c", 1, "{$set: {s: '"+after+"'}}")
	d.expect(source, `c 1 u {"_id": 1,"s": "`+before+`"} {"_id": 1,"s": "`+after+`"} `+
		`Struct{updatedFields={"s": "`+after+`"}}`)

	// After the document has gone, the event is no longer split as it was.
	offsets := source.Stop()
	d.delete("c", 1)
	source = d.start(captureClass, d.captureConfig(properties{"capture.mode": "change_streams"}), offsets)
	for !strings.HasSuffix(d.summary(source.Next().Record), "tombstone") {
		d.Log("a record before the tombstone")
	}
}

func formerOffsets(d *database) {
	stream, err := d.server.Client.Watch(d.Context(), bson.A{}, options.ChangeStream().SetBatchSize(0))
	d.check(err)
	defer stream.Close(d.Context())
	token := stream.ResumeToken()
	d.insert("c", "{_id: 1}")
	if !stream.Next(d.Context()) {
		d.Fatal(stream.Err())
	}
	seconds, order := stream.Current.Lookup("clusterTime").Timestamp()
	for _, offsets := range []connecttest.Offsets{
		{
			`{"server_id":"p"}`: fmt.Sprintf(`{"sec":-1,"ord":-1,"resume_token":%q}`,
				base64.StdEncoding.EncodeToString(token)),
		},
		{`{"rs":"rs0","server_id":"p"}`: fmt.Sprintf(`{"sec":1,"ord":1,"resume_token":%s}`, token.Lookup("_data"))},
		{`{"server_id":"p"}`: fmt.Sprintf(`{"sec":%d,"ord":%d}`, seconds, order)},
	} {
		d.expect(d.start(captureClass, d.captureConfig(), offsets), `c 1 c {"_id": 1}`)
	}
}

func timeSeriesWarning(d *database) {
	d.command("{create: 'c', timeseries: {timeField: 't'}}")
	d.insert("c", "{_id: 1, t: ISODate('2024-01-01')}")
	c := connector(captureClass)
	env := connecttest.Env(d, c.Config, d.captureConfig())
	connecttest.StartSource(d, c, env, nil).Next()
	d.awaitWarning(env, "time_series.c is a time series collection")
}

func laterTimeSeriesWarning(d *database) {
	d.insert("first", "{_id: 1}")
	c := connector(captureClass)
	env := connecttest.Env(d, c.Config, d.captureConfig())
	connecttest.StartSource(d, c, env, nil).Next()
	d.command("{create: 'c', timeseries: {timeField: 't'}}")
	d.awaitWarning(env, "later_series.c is a time series collection")
}

func TestLostPosition(t *testing.T) {
	d := &database{T: t, server: mongobed.Start(t, 1, "--oplogSize=1", "--syncdelay=1"), name: "lost"}
	config := d.captureConfig(properties{"collection.include.list": "lost.c,lost.gone", "errors.tolerance": "all"})
	d.insert("c", "{_id: 1}", "{_id: 2}")
	d.insert("gone", "{_id: 1}")
	behind := d.start(captureClass, config, nil) // it waits in its snapshot, so its stream starts too late
	d.expect(behind, `c 1 r {"_id": 1}`)
	offsets := behind.Offsets()

	oplog := d.server.Client.Database("local").Collection("oplog.rs")
	d.insert("marker", "{}")
	wait.For(t, "the oplog has lost the position", func() error {
		d.insert("filler", "{s: '"+strings.Repeat("x", 1<<20)+"'}")
		if n, err := oplog.CountDocuments(t.Context(), bsondoc.Of("ns", "lost.marker")); err != nil || n > 0 {
			return fmt.Errorf("it still has it (%v)", err)
		}
		return nil
	})
	_, err := behind.Wait()
	wantError(t, err, "no longer contains", "ChangeStreamHistoryLost", "snapshot.mode=when_needed")
	d.command("{drop: 'gone'}")
	_, err = d.start(captureClass, config, offsets).Wait()
	wantError(t, err, "no longer contains", "the oplog starts at")

	// A snapshot without a stream needs no oplog.
	rest, err := d.start(captureClass, merged(config, properties{"snapshot.mode": "initial_only"}), offsets).Wait()
	if err != nil || len(rest) != 1 {
		t.Errorf("got %d records and the error %v, want the rest of the snapshot", len(rest), err)
	}

	c := connector(captureClass)
	env := connecttest.Env(t, c.Config, merged(config, properties{"snapshot.mode": "when_needed"}))
	d.expect(connecttest.StartSource(t, c, env, offsets), `c 1 r {"_id": 1}`, `c 2 r {"_id": 2} last`)
	d.awaitWarning(env, "deleted meanwhile")
	d.awaitWarning(env, "lost.gone was dropped or renamed")

	// A repair also removes the documents that are gone. Without a worker, it needs a truncate event for that.
	repairing := merged(config, properties{"snapshot.mode": "when_needed", "ottla.repair.mode": "auto"})
	d.expect(d.start(captureClass, repairing, offsets),
		"c <nil> t", `c 1 r {"_id": 1}`, `c 2 r {"_id": 2}`, "gone <nil> t")
}
