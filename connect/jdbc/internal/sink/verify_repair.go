package sink

import (
	"context"
	"fmt"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/verify"
	rowchange "ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/text/human"
)

// `ottla connect verify --repair` corrects the keys of a table that differ from its topics. It makes a record from each
// key's latest version, or a tombstone for an extra row, and writes these records with a second sink.
//
// The task keeps running meanwhile. Say the repair reads version 1 of a row, the task writes version 2, and the repair
// then overwrites it with version 1. To undo that, the repair reads the topics to their ends after each batch, and
// writes the rows that have changed again, until no row has changed.

const (
	repairBatchKeys = 500
	// maxRepairRounds ends the repetition for a row that keeps changing, which the task then keeps writing anyway.
	maxRepairRounds = 10
)

// A repairedKey is a key that differs.
type repairedKey struct {
	key     []byte
	id      verify.Row      // nil if the table has no row
	written *verify.Version // the version that the repair has last written, or nil
}

// A repairer repairs one table. It is also the connect.SinkTask of the second sink.
type repairer struct {
	*verification
	copy     *verifiedTable
	writer   *sink
	schemas  []*connect.Schema
	rejected int64
	cause    error // of the first rejected row
}

// Reject counts a row that cannot be written, and lets the repair continue.
func (r *repairer) Reject(_ context.Context, _ *connect.SinkRecord, cause error) error {
	if r.rejected == 0 {
		r.cause = cause
	}
	r.rejected++
	return nil
}

func (v *verification) repair(ctx context.Context, c *verifiedTable, result *connect.Comparison) error {
	r := &repairer{verification: v, copy: c}
	// The repair's records already have the selected fields and the complete key, so turn off the settings that would
	// select or convert fields again.
	cfg := *v.settings
	cfg.keyMode = keyKey
	cfg.keyFields = nil
	cfg.includes = func(string, string) bool { return true }
	cfg.timestampFields = nil
	cfg.tableFormat = c.format
	cfg.deletes = true
	// The keys of extra rows are read from the table as text, and must not make the sink alter their columns.
	cfg.evolve = false
	cfg.checkTables = false
	r.writer = newSink(&cfg, v.env, r)
	defer r.writer.Close()

	var batch []*repairedKey
	err := c.comparer.Differences(func(key []byte, id verify.Row) error {
		batch = append(batch, &repairedKey{key: key, id: id})
		if len(batch) < repairBatchKeys {
			return nil
		}
		defer func() { batch = nil }()
		return r.repairBatch(ctx, batch)
	})
	if err == nil {
		err = r.repairBatch(ctx, batch)
	}
	result.Repaired = true
	if r.rejected > 0 {
		result.Advice = append(result.Advice, fmt.Sprintf("the repair could not write %s at its first attempt: %v",
			human.Count(r.rejected, "row", "rows"), r.cause))
	}
	if result.Extra > 0 && v.keepsDeleted() {
		result.Advice = append(result.Advice, "the repair deletes no rows, because delete.enabled is false")
	}
	return err
}

// repairBatch writes the latest versions of some keys, and repeats that for the keys that get new records meanwhile.
func (r *repairer) repairBatch(ctx context.Context, keys []*repairedKey) error {
	for range maxRepairRounds {
		if err := r.run.CatchUp(ctx, r.worker.Topics, r.adder(ctx)); err != nil {
			return err
		}
		// Latest does not reflect a truncation that has just arrived, so the repair would bring back its rows.
		if r.copy.history.IsTruncating() {
			return fmt.Errorf("topic %s was truncated during the repair; run it again", r.copy.topic)
		}
		r.run.Begin("repairing "+r.copy.id.String(), 0)
		var records []*connect.SinkRecord
		for _, k := range keys {
			latest, err := r.copy.history.Latest(k.key)
			if err != nil {
				return err
			}
			if k.written == nil || k.written.Revision != latest.Revision {
				k.written = latest
				records = append(records, r.recordsFor(k)...)
			}
		}
		if len(records) == 0 {
			return nil
		}
		if err := r.writer.Put(ctx, records); err != nil {
			return err
		}
	}
	return nil
}

// recordsFor returns the record that gives a key the version k.written, or none.
func (r *repairer) recordsFor(k *repairedKey) []*connect.SinkRecord {
	record := connect.Record{Topic: r.copy.topic}
	id := k.written.ID
	if k.written.Op == rowchange.Patch { // a partial update of MongoDB; the topic does not have the whole row
		return nil
	}
	if k.written.Op == rowchange.Upsert {
		// Leave out values that the topic does not show, so that their columns stay as they are.
		known := slices.DeleteFunc(slices.Clone(k.written.Row), func(f verify.Field) bool { return f.Unknown })
		row := r.structOf(slices.Concat(id, known))
		record.Value = row
		record.ValueSchema = row.Schema
	} else if len(id) == 0 {
		// No record has this key, so delete the row by the key that was read from the table.
		id = k.id
	}
	// With an explicit delete.enabled=false, the user wants to keep the rows that the source lacks.
	if len(id) == 0 || (record.Value == nil && r.keepsDeleted()) {
		return nil
	}
	key := r.structOf(id)
	record.Key = key
	record.KeySchema = key.Schema
	return []*connect.SinkRecord{{Record: record}}
}

// structOf returns a row as a struct. Rows with the same fields share its schema, by which the sink finds their shape.
func (r *repairer) structOf(row verify.Row) *connect.Struct {
	// With a name, a row whose columns are op and after is not taken for an envelope.
	s := &connect.Struct{Schema: &connect.Schema{Type: connect.TypeStruct, Name: "row"}}
	for _, f := range row {
		// A key that was read from the table has no schema, and the sink needs a schema for every field.
		if _, isDecimal := f.Value.(connect.Decimal); isDecimal && f.Schema == nil {
			f.Schema = connect.DecimalSchema(0)
		} else if f.Schema == nil {
			// A null has no type, so max gives it the first valid type.
			f.Schema = &connect.Schema{Type: max(convert.TypeOf(f.Value), connect.TypeInt8), Optional: true}
		}
		s.Schema.Fields = append(s.Schema.Fields, connect.Field{Name: f.Name, Schema: f.Schema})
		s.Values = append(s.Values, f.Value)
	}
	if i := slices.IndexFunc(r.schemas, s.Schema.Equal); i >= 0 {
		s.Schema = r.schemas[i]
	} else if len(r.schemas) < maxShapes {
		r.schemas = append(r.schemas, s.Schema)
	}
	return s
}
