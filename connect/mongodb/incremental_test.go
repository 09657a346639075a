package mongodb

import (
	"fmt"
	"strings"

	"ottla.dev/ottla/connect/connecttest"
)

func (d *database) signalConfig(more ...properties) properties {
	return d.captureConfig(properties{
		"snapshot.mode":                   "no_data",
		"collection.include.list":         d.name + ".c",
		"signal.data.collection":          d.name + ".signals",
		"incremental.snapshot.chunk.size": "2",
	}, merged(more...))
}

// signal requests an incremental snapshot of the collection c.
func (d *database) signal(more string) {
	const format = "{type: 'execute-snapshot', data: {'data-collections': ['%s.c']%s}}"
	d.insert("signals", fmt.Sprintf(format, d.name, more))
}

// The task stops after each document, so each ID is once the bound of a query.
func chunksFollowTheOrderOfIDs(d *database) {
	d.command("{create: 'c', collation: {locale: 'en', strength: 2}}")
	ids := []string{`null`, `1`, `2.5`, `3`, `"a"`, `"B"`, `"c"`, `{"k": "a"}`, `{"k": "B"}`, `true`}
	for _, id := range ids {
		d.insert("c", "{_id: "+id+"}")
	}
	source := d.start(captureClass, d.signalConfig(), nil)
	d.signal("")
	for _, id := range ids {
		d.expect(source, fmt.Sprintf(`c %s r {"_id": %[1]s}`, id))
		source = d.start(captureClass, d.signalConfig(), source.Stop())
	}
	d.signal(", 'additional-conditions': [{'data-collection': 'chunks.c', filter: '{_id: 3}'}]")
	d.expect(source, `c 3 r {"_id": 3}`)

	// The collection is larger than one window.
	d.command("{drop: 'c'}")
	const n = 150
	var docs []string
	for i := range n {
		docs = append(docs, fmt.Sprintf("{_id: %d}", i))
	}
	d.command("{insert: 'c', documents: [" + strings.Join(docs, ",") + "]}")
	source = d.start(captureClass, d.signalConfig(), nil)
	d.signal("")
	for i := range n {
		d.expect(source, fmt.Sprintf(`c %d r {"_id": %[1]d}`, i))
	}
	d.insert("c", "{_id: 'end'}")
	d.expect(source, `c "end" c {"_id": "end"}`)
}

// The chunks are read while the stream is behind, so they must wait for the events that precede their query.
func streamCorrectsChunks(d *database) {
	d.insert("c", "{_id: 1}", "{_id: 2}", "{_id: 3}", "{_id: 4}")
	config := d.signalConfig(properties{"capture.mode": "change_streams", "tombstones.on.delete": "false"})
	offsets := d.start(captureClass, config, nil).Stop()
	d.signal("")
	d.insert("c", "{_id: 5}", "{_id: 6}")
	source := d.start(captureClass, config, offsets)
	d.expect(source, `c 5 c {"_id": 5}`) // the task now waits within the response that had the signal
	d.update("c", 1, "{$set: {n: 1}}")
	d.delete("c", 2)
	d.delete("c", 3)
	d.insert("c", "{_id: 3, again: true}", "{_id: 7}", "{_id: 8}")
	d.expect(source, `c 6 c {"_id": 6}`,
		`c 1 u Struct{updatedFields={"n": 1}}`, "c 2 d", "c 3 d", `c 3 c {"_id": 3,"again": true}`,
		`c 7 c {"_id": 7}`, `c 8 c {"_id": 8}`,
		`c 1 r {"_id": 1,"n": 1}`, `c 3 r {"_id": 3,"again": true}`, `c 4 r {"_id": 4}`)
}

// Each updated field has its whole path in the event, so a small document has an event of 20 MB.
func oversizedEventIsRepaired(d *database) {
	parent := strings.Repeat("p", 10_000)
	nested := func(value int) string {
		var fields []string
		for i := range 2000 {
			fields = append(fields, fmt.Sprintf("f%d: {$literal: %d}", i, value))
		}
		return "[{$set: {" + parent + ": {" + strings.Join(fields, ",") + "}}}]"
	}
	d.insert("c", "{_id: 1, "+parent+": {padding: '"+strings.Repeat("x", 100_000)+"'}}")
	d.update("c", 1, nested(1))
	config := d.captureConfig(properties{"ottla.repair.mode": "auto"})
	source := d.start(captureClass, config, nil)
	source.Next()
	offsets := source.Stop()
	d.insert("other", "{_id: 1}")
	d.update("c", 1, nested(2))
	d.insert("other", "{_id: 2}")

	source = d.start(captureClass, config, offsets)
	d.expect(source, `other 1 c {"_id": 1}`, `other 2 c {"_id": 2}`)
	if got := d.summary(source.Next().Record); !strings.HasPrefix(got, "c 1 r") || !strings.Contains(got, `"f0": 2`) {
		d.Errorf("got the record %.100s, want the updated document", got)
	}
	for _, property := range []string{"cursor.oversize.handling.mode", "ottla.divergence.handling.mode"} {
		c := connector(captureClass)
		env := connecttest.Env(d, c.Config, merged(config, properties{property: "fail"}))
		_, err := connecttest.StartSource(d, c, env, offsets).Wait()
		wantError(d, err, "larger than 16 MiB")
	}
}
