package matrix_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	ct "ottla.dev/ottla/internal/test/changetest"
	"ottla.dev/ottla/internal/test/wait"
)

// A shape is what the records of a topic mean.
type shape int

const (
	keyless   shape = iota // each record is a row
	keyed                  // a record replaces the row with its key, and a tombstone deletes that row
	events                 // Debezium's change events of a table
	documents              // Debezium's change events of a collection
)

// A writer is a row of the matrix.
type writer struct {
	name        string
	plugins     []string // the classes that it tests, besides the converter of its format
	format      format
	shape       shape
	limitations ct.Limitations
	needsServer bool
	// isText is set if the records are strings of JSON, which sinks read with StringConverter where they can.
	isText bool
	// isEncoded is set if a converter has turned dates and decimals into numbers and bytes.
	isEncoded bool
	write     func(r *recording) error
}

// The steps that writers commonly lack.
var (
	// schemaSteps need a database, since a plain topic has no record for them.
	schemaSteps = []ct.Step{ct.Truncate, ct.Rename}
	// removalSteps also need tombstones.
	removalSteps = []ct.Step{ct.Truncate, ct.Rename, ct.ChangeKey, ct.Delete}
)

// A recording is the topic to which one writer has written one table. All readers share it.
type recording struct {
	*bed
	writer *writer
	table  ct.Table
	name   string   // unique, and valid as the name of a database, a table, a topic or a connector
	extra  settings // of the remedies for the writer
	topic  string
	// sqlTable is the table or view that the writer has declared, if any.
	sqlTable string
	// typed replaces the converters for a sink that needs schemas.
	typed settings
	last  int64 // the offset of the last record
}

func (r *recording) hasEvents() bool { return r.writer.shape == events || r.writer.shape == documents }

// record runs the writer.
func (r *recording) record() error {
	r.topic = r.name
	if err := r.writer.write(r); err != nil {
		return err
	}
	records, err := r.records(r.topic)
	if len(records) == 0 {
		return errors.Join(errors.New("the topic has no records"), err)
	}
	r.last = records[len(records)-1].Offset
	return err
}

// play makes the changes of the table from the one with the index first, and waits for their records.
func (r *recording) play(first int, apply func(i int) error) error {
	repeatFrom := -1
	for i := first; i < len(r.table.Changes); i++ {
		step := r.table.Changes[i].Step
		// A repair after a truncation or a new name must have ended. Otherwise it could correct a later step.
		if step == ct.Truncate || step == ct.Rename || step == ct.Replay || step == ct.Update && repeatFrom < 0 {
			if err := r.settle(i); err != nil {
				return err
			}
			records, err := r.records(r.topic)
			switch {
			case err != nil:
				return err
			case step == ct.Replay:
				return r.repeat(records[repeatFrom:])
			case step == ct.Update:
				repeatFrom = len(records)
			}
		}
		if err := apply(i); err != nil {
			return err
		}
	}
	return r.settle(len(r.table.Changes))
}

func (r *recording) repeat(records []*kgo.Record) error {
	var copies []*kgo.Record
	for _, old := range records {
		copies = append(copies, &kgo.Record{Topic: r.topic, Key: old.Key, Value: old.Value, Headers: old.Headers})
	}
	return r.client.ProduceSync(r.Context(), copies...).FirstErr()
}

// settle waits until the topic has the first n changes. It looks only at the IDs and at two plain columns of the
// history, because the readers judge the values.
func (r *recording) settle(n int) error {
	want := r.table.After(n)
	want.Columns = slices.DeleteFunc(want.Columns, func(c ct.Column) bool {
		return c.Name != "stock" && c.Name != ct.NewName
	})
	return r.await(func() error {
		if err := r.rejection(r.name); err != nil {
			return wait.Stop(err)
		}
		log, err := r.consume()
		if found := judge(want, fold(log, r.hasEvents()), notation{}); err == nil && len(found) > 0 {
			return fmt.Errorf("the topic lacks a change of the first %d: %v", n, found)
		}
		return err
	})
}

// effect returns the ID that a change removes and the row that it writes. Either can be missing.
func (r *recording) effect(i int) (removed string, written ct.Row) {
	change := r.table.Changes[i]
	rows := r.table.After(i + 1).Rows
	if _, stays := rows[change.ID]; !stays {
		removed = change.ID
	}
	if id, has := change.Row[ct.ID]; has {
		return removed, rows[id]
	}
	return removed, rows[change.ID]
}

// playRecords is play for a writer of plain records. The row of a tombstone is nil.
func (r *recording) playRecords(send func(id string, row ct.Row) error) error {
	return r.play(0, func(i int) error {
		removed, written := r.effect(i)
		if removed != "" {
			if err := send(removed, nil); err != nil || written == nil {
				return err
			}
		}
		return send(written[ct.ID], written)
	})
}

// rows returns the final rows in the order of their IDs.
func (r *recording) rows() (rows []ct.Row) {
	final := r.table.Final().Rows
	for _, id := range slices.Sorted(maps.Keys(final)) {
		rows = append(rows, final[id])
	}
	return rows
}

// startSource starts the writer's connector. The caller deletes it.
func (r *recording) startSource(config settings) error {
	return r.startConnector(r.name, settings{"connector.class": r.writer.plugins[0]}, r.converters(r.writer.format),
		config, r.extra)
}

// inFormats returns a writer for each format.
func inFormats(w writer, formats ...format) (all []*writer) {
	for _, f := range formats {
		variant := w
		variant.name += "/" + f.name
		variant.format = f
		if f == protobuf && w.isEncoded { // the converter rejects an array with a null, for which Protobuf has no form
			variant.limitations.Value = func(kind ct.Kind, text string, isNull bool) bool {
				return kind == ct.Texts && strings.Contains(text, "null") ||
					w.limitations.Value != nil && w.limitations.Value(kind, text, isNull)
			}
		}
		all = append(all, &variant)
	}
	return all
}

func writers() []*writer {
	return slices.Concat(databaseWriters(), mongoWriters(), sourceWriters(), archiveWriters(), clientWriters())
}
