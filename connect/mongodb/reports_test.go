package mongodb

import (
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/debezium"
	"ottla.dev/ottla/internal/test/testbed/mongobed"
)

// These are situations in which Debezium's connector or MongoDB's has failed for its users.
func TestReportedFailures(t *testing.T) {
	scenarios(t, mongobed.Start(t, 1), map[string]func(*database){
		"shapes":     unusualDocuments,
		"ids":        unusualIDs,
		"deleted":    updateOfDeletedDocument,
		"pre_images": updateWithoutLookup,
		"missing":    copyOfMissingDatabase,
		"operations": resumeWithFilteredOperations,
	})
}

// expectUnwrapped compares the next records, after ExtractNewDocumentState, as JSON.
func (d *database) expectUnwrapped(source *connecttest.Source, config properties, documents ...string) {
	d.Helper()
	var transform connect.Transform
	for _, p := range debezium.Plugins().Transforms {
		if strings.HasSuffix(p.Class, ".ExtractNewDocumentState") {
			transform = connecttest.New(d, p, config)
		}
	}
	for _, want := range documents {
		r := source.Next().Record
		_, err := transform.Apply(&r, nil)
		d.check(err)
		got, err := convert.AppendJSON(nil, r.ValueSchema, r.Value)
		d.check(err)
		if string(got) != want {
			d.Fatalf("got the document\n%s\nwant\n%s", got, want)
		}
	}
}

// Debezium's transform has failed on each of these, and on a header for a field that the event lacks.
func unusualDocuments(d *database) {
	cases := []struct{ stored, want string }{
		{`{_id: 1, matrix: [[1, 2], [3]]}`, `{"_id":1,"matrix":[[1,2],[3]]}`},
		{`{_id: 2, l: [{tags: []}, {tags: [{n: 1}]}]}`, `{"_id":2,"l":[{"tags":[]},{"tags":[{"n":1}]}]}`},
		{`{_id: 3, l: [{a: 1}, {a: 2, b: "x"}]}`, `{"_id":3,"l":[{"a":1,"b":null},{"a":2,"b":"x"}]}`},
		{
			`{_id: 4, s: {$symbol: "x"}, range: [{$minKey: 1}, {$maxKey: 1}]}`,
			`{"_id":4,"s":"x","range":["MinKey","MaxKey"]}`,
		},
		{`{_id: 5, f: {$code: "n", $scope: {n: 1}}}`, `{"_id":5,"f":{"code":"n","scope":{"n":1}}}`},
	}
	// A snapshot could also see the first insert.
	source := d.start(captureClass, d.captureConfig(properties{"snapshot.mode": "no_data"}), nil)
	for _, c := range cases {
		d.insert("c", c.stored)
		d.expectUnwrapped(source, properties{"add.headers": "op,source.unknown"}, c.want)
	}
}

// The snapshot, an insert, an update and a delete must give a document the same key, whatever its _id is.
func unusualIDs(d *database) {
	ids := []string{
		`null`, `NumberLong(1)`, `"1"`, `2.5`, `{tenant: "a", n: NumberLong(1)}`, `ISODate("2024-02-29T12:00:00Z")`,
		`ObjectId("596e275826f08b2730779e1f")`, `{$binary: {base64: "c//SZESzTGmQ6OfR38A11A==", subType: "04"}}`,
	}
	for _, id := range ids {
		d.insert("c", "{_id: "+id+"}")
	}
	source := d.start(captureClass, d.captureConfig(), nil)
	nextKey := func() string { return convert.ToString(source.Next().Key) }
	copied := map[string]bool{}
	for range ids {
		copied[nextKey()] = true
	}
	if len(copied) != len(ids) {
		d.Fatalf("the snapshot has the keys %v", copied)
	}
	for _, id := range ids {
		filter := d.parse("{_id: " + id + "}")
		_, err := d.collection("c").UpdateOne(d.Context(), filter, d.parse("{$set: {a: 1}}"))
		d.check(err)
		d.delete("c", filter[0].Value)
		d.insert("c", "{_id: "+id+"}")
		keys := []string{nextKey(), nextKey(), nextKey(), nextKey()} // with the tombstone
		for _, key := range keys {
			if !copied[key] || key != keys[0] {
				d.Errorf("%s has the keys %q, and the snapshot has %v", id, keys, copied)
			}
		}
	}
}

// The server finds no document for an update if it has been deleted since.
func updateOfDeletedDocument(d *database) {
	offsets := d.start(captureClass, d.captureConfig(), nil).Stop()
	d.insert("c", "{_id: 1, a: 1}")
	d.update("c", 1, "{$set: {a: 2}}")
	d.delete("c", 1)
	source := d.start(captureClass, d.captureConfig(), offsets)
	d.expectUnwrapped(source, nil, `{"_id":1,"a":1}`, `{"a":2,"_id":1}`, "null")
}

// Without a lookup, the document follows from its former version and the update.
func updateWithoutLookup(d *database) {
	d.command("{create: 'c', changeStreamPreAndPostImages: {enabled: true}}")
	source := d.start(captureClass, d.captureConfig(properties{
		"capture.mode":  "change_streams_with_pre_image",
		"snapshot.mode": "no_data", // a snapshot could also see the insert
	}), nil)
	text := strings.Repeat("x", 200) // so that the server describes the update, and does not replace the document
	d.insert("c", `{_id: 1, text: "`+text+`", o: {a: 1, b: 1}, l: [1, 2, 3]}`)
	source.Next()
	for _, c := range []struct{ update, want string }{
		{`{$set: {"o.a": 2, "l.4": 5}, $unset: {"o.b": 1}}`, `"o":{"a":2},"l":[1,2,3,null,5]`},
		{`[{$set: {l: [1, 2]}}]`, `"o":{"a":2},"l":[1,2]`},
		{`{$unset: {o: 1}, $set: {"p.q": true}}`, `"l":[1,2],"p":{"q":true}`},
	} {
		d.update("c", 1, c.update)
		d.expectUnwrapped(source, nil, `{"_id":1,"text":"`+text+`",`+c.want+`}`)
	}
}

func copyOfMissingDatabase(d *database) {
	source := d.start(sourceClass, d.sourceConfig(mirrorConfig(), properties{"collection": "c"}), nil)
	d.insert("c", "{_id: 1}")
	d.expectPlain(source, `missing.c {"_id": 1} {"_id": 1}`)
}

// The pipeline also leaves out the invalidate event, with which the server ends the stream.
func resumeWithFilteredOperations(d *database) {
	config := d.sourceConfig(mirrorConfig(), properties{
		"collection": "c",
		"pipeline":   `[{"$match": {"operationType": "insert"}}]`,
	})
	d.insert("c", "{_id: 1}")
	source := d.start(sourceClass, config, nil)
	d.expectPlain(source, `operations.c {"_id": 1} {"_id": 1}`)
	d.command("{drop: 'c'}")
	d.insert("c", "{_id: 2}")
	d.expectPlain(source, `operations.c {"_id": 2} {"_id": 2}`)
	offsets := source.Stop()
	d.command("{drop: 'c'}")
	d.insert("c", "{_id: 3}")
	d.expectPlain(d.start(sourceClass, config, offsets), `operations.c {"_id": 3} {"_id": 3}`)
}
