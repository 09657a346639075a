package jdbc

import (
	"encoding/base64"
	"fmt"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/test/wait"
)

// announcing gives a record the header that says what the old rows have in a column of integers.
func announcing(r connect.Record, column, value string) connect.Record {
	const format = `{"schema":{"type":"struct","fields":[{"field":%[1]q,"type":"int64","optional":true}]},` +
		`"payload":{%[1]q:%[2]s}}`
	text := base64.StdEncoding.EncodeToString(fmt.Appendf(nil, format, column, value))
	r.Headers = []connect.Header{{Name: cdc.OldValuesHeader, Value: text}}
	return r
}

// wantWarning expects one warning with a text, or none if that is empty.
func (w *writer) wantWarning(text string) {
	w.Helper()
	got := w.host.Progress().Warnings
	if len(got) != min(len(text), 1) || !strings.Contains(strings.Join(got, ""), text) {
		w.Errorf("got the warnings %q, want %q", got, text)
	}
}

func oldRows(d *db) {
	id := field("id", connect.TypeInt64)
	level := connect.Field{Name: "level", Schema: &connect.Schema{Type: connect.TypeInt64, Default: int64(2)}}
	start := func(name string) *writer {
		w := d.sink(debeziumSink, replica())
		w.put(newTopic(name, id).event("r", 1))
		return w
	}

	// The column was added with the default 1, which then became 2. One old row is in the same batch.
	w := start("known")
	w.put(newTopic("known", id).event("c", 2), announcing(newTopic("known", id, level).event("c", 3, 2), "level", "1"))
	d.want("SELECT id, level FROM known ORDER BY id", "1|1 2|1 3|2")
	w.wantWarning("")

	w = start("volatile")
	w.put(announcing(newTopic("volatile", id, level).event("c", 2, 2), "level", "null"))
	w.wantWarning(`"level": the source does not know`)

	// The column got its default after it was added, and so the source has seen no need for a repair.
	w = start("defaulted")
	nullable := connect.Field{Name: "level", Schema: level.Schema.Clone()}
	nullable.Schema.Optional = true
	late := announcing(newTopic("defaulted", id, nullable).event("c", 2, 2), "level", "null")
	late.Headers = append(late.Headers, connect.Header{Name: change.AutoRepairHeader})
	w.put(late)
	d.want("SELECT id FROM defaulted WHERE level IS NULL", "1")
	w.wantWarning("")

	w = start("overtaken")
	t := newTopic("overtaken", id, level)
	w.put(t.event("c", 2, 2), announcing(t.event("c", 3, 2), "level", "1"))
	w.wantWarning(`"level": they got the column's default`)

	// The same in two tasks, and a repetition of the record, which is harmless.
	w = start("shared")
	t = newTopic("shared", id, level)
	w.put(t.event("c", 2, 2))
	w = d.sink(debeziumSink, replica())
	w.put(announcing(t.event("c", 3, 2), "level", "null")) // as after each restart of the source
	w.wantWarning("")
	w = d.sink(debeziumSink, replica(), props{"tasks.max": "2"})
	w.put(announcing(t.event("c", 3, 2), "level", "1"))
	w.wantWarning(`"level": they got the column's default`)
	repeated := announcing(newTopic("repeated", id, level).event("c", 2, 3), "level", "1")
	start("repeated").put(repeated)
	w = d.sink(debeziumSink, replica(), props{"tasks.max": "2"})
	w.put(repeated)
	w.wantWarning("")

	w = start("repaired")
	first := announcing(newTopic("repaired", id, level).event("c", 2, 2), "level", "null")
	first.Headers = append(first.Headers, connect.Header{Name: change.RepairHeader})
	w.put(first)
	w.wantWarning("")

	renamed := func(name string) topic { return newTopic(name, id, field("title", connect.TypeString)) }
	w = d.sink(debeziumSink, replica())
	w.put(people("renamed").event("r", 1, "a"), renamed("renamed").event("c", 2, "b"))
	w.wantWarning(`"title": it may be the renamed column "name"`)

	w = d.sink(debeziumSink, replica())
	added := renamed("dropped").event("c", 2, "b")
	added.Headers = []connect.Header{{Name: change.AutoRepairHeader}}
	w.put(people("dropped").event("r", 1, "a"), added)
	w.wantWarning("")

	d.sink(debeziumSink, replica()).put(people("restarted").event("r", 1, "a"))
	w = d.sink(debeziumSink, replica())
	w.put(renamed("restarted").event("c", 2, "b"))
	w.wantWarning(`the renamed column "name"`)

	w = d.sink(debeziumSink, replica())
	w.put(people("apart").event("r", 1, "a"), newTopic("apart", id).event("c", 2), renamed("apart").event("c", 3, "b"))
	w.wantWarning("")
}

// Only the config can let a table keep the rows that its source has lost.
func skippedEvents(d *db) {
	t := people("t")
	upserts := props{"insert.mode": "upsert", "primary.key.mode": "record_key", "schema.evolution": "basic"}
	w := d.sink(debeziumSink, upserts)
	w.put(t.event("r", 1, "a"))
	d.wantError(w.try(t.event("d", 1, "a")), "offset 1", "delete.enabled=true")
	d.wantError(w.try(t.event("t", nil, nil)), "offset 2", "truncate.enabled")
	w = d.sink(debeziumSink, upserts, props{"truncate.enabled": "false", "delete.enabled": "false"})
	w.put(t.event("d", 1, "a"), t.event("t", nil, nil))
	w.wantLoss("", "")
	d.want("SELECT id FROM t", "1")
}

// The warning about the old rows of a column outlasts the task, until the user deletes it or the rows are right.
func lastingWarnings(d *db) {
	id := required("id", connect.TypeInt64)
	coded := newTopic("t", id, required("code", connect.TypeInt64))
	rename := func(w *writer, table string) {
		renamed := newTopic(table, field("id", connect.TypeInt64), field("title", connect.TypeString))
		w.put(people(table).event("r", 1, "a"), renamed.event("c", 2, "b"))
	}
	w := d.sink(debeziumSink, replica())
	w.put(newTopic("t", id).row(1), coded.row(2, 20))
	rename(w, "u")
	w = w.restart()
	w.wantWarnings(`column "code" is required`, "the renamed column")
	d.sink(debeziumSink, replica()).wantWarnings() // another connector

	w.put(coded.row(1, 10))
	w.wantWarnings("delete this warning from the table ottla_sink_warnings")
	d.exec("DELETE FROM ottla_sink_warnings")
	w.restart().wantWarnings()

	d.exec("ALTER TABLE ottla_sink_warnings DROP COLUMN connector")
	w = d.sink(debeziumSink, replica())
	rename(w, "v")
	w.wantWarnings()
	if !strings.Contains(w.Losses["v-0 oldrows"], "the renamed column") {
		w.Errorf("got the losses %q, want the one that the database has not taken", w.Losses)
	}

	// The worker's warning ends when the last of the columns is filled.
	d.exec("DROP TABLE t")
	twice := newTopic("t", id, required("code", connect.TypeInt64), required("rank", connect.TypeInt64))
	w = d.sink(debeziumSink, replica())
	w.put(newTopic("t", id).row(1), twice.row(2, 20, 2))
	w.wantLoss("unfilled", "is required")
	await := func(what string, record connect.Record, done func() bool) {
		wait.Until(w, what, func() bool { // the sink checks a column only from time to time
			w.put(record)
			return done()
		})
	}
	await("the other column", coded.row(1, 10), func() bool {
		return strings.Contains(w.Losses["t-0 unfilled"], `"rank"`)
	})
	await("the end of the warning", twice.row(1, 10, 1), func() bool { return len(w.Losses) == 0 })
}

func documentEvents(d *db) {
	t := newTopic("t", field("id", connect.TypeString))
	source := &connect.Schema{Type: connect.TypeStruct, Fields: []connect.Field{field("connector", connect.TypeString)}}
	envelope := &connect.Schema{Type: connect.TypeStruct, Name: "t.Envelope", Fields: []connect.Field{
		field("after", connect.TypeString), named("source", source), field("op", connect.TypeString),
	}}
	event := func(op, id string, document any) connect.Record {
		r := t.tombstone(id)
		r.ValueSchema = envelope
		origin := connect.NewStruct(envelope.Fields[1].Schema).Set("connector", "mongodb")
		r.Value = &connect.Struct{Schema: envelope, Values: []any{document, origin, op}}
		return r
	}
	w := d.sink(debeziumSink, replica())
	w.put(event("c", "1", `{"a": 1}`), event("c", "2", `{"a": 2}`), event("u", "1", `{"b": 1}`), event("u", "2", nil))
	if !strings.Contains(w.Losses["t-0 patch"], "updates without their documents") {
		w.Errorf("got the losses %q, want the skipped update", w.Losses)
	}
	w.put(event("d", "2", nil))
	if len(w.Losses) > 0 {
		w.Errorf("got the losses %q after the delete", w.Losses)
	}
	d.want("SELECT id, document FROM t", `1|{"b": 1}`)
}
