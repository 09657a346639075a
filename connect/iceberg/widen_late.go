package iceberg

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/datafile"
	"ottla.dev/ottla/internal/iceberg/maintain"
)

// When a schemaless field gets its first fraction, the sink replaces its long column by a double with a new field ID (a
// "widening"; see widen.go). A writer that does not know of widenings, such as another program, may still have {"n":1}
// in its buffer, and commits it under the old field ID. Readers then see null instead of 1.
//
// So a table property lists the replaced field IDs. After each commit and while idle, the sink looks in new snapshots
// for "late files" with these IDs, and converts them.

const widenedProperty = "ottla.widened"

// widened is the value of widenedProperty. docs/formats/iceberg-offsets.md describes it.
type widened struct {
	Fields   []int `json:"fields"`   // the field IDs of the replaced longs
	Sequence int64 `json:"sequence"` // up to which the snapshots have been checked
}

// update returns the value that m stores. It keeps the sequence number of w if this task has checked further.
func (w widened) update(m *iceberg.Metadata) (stored widened, _ error) {
	text, found := m.Properties[widenedProperty]
	if !found {
		return stored, nil
	}
	if err := json.Unmarshal([]byte(text), &stored); err != nil {
		return stored, fmt.Errorf("invalid table property %s: %w", widenedProperty, err)
	}
	stored.Sequence = max(stored.Sequence, w.Sequence)
	return stored, nil
}

func (w widened) with(fields ...int) widened {
	w.Fields = slices.Concat(w.Fields, fields)
	return w
}

// properties returns the table properties which record that all snapshots of m have been checked.
func (w widened) properties(m *iceberg.Metadata) map[string]string {
	w.Sequence = m.LastSequenceNumber
	text, _ := json.Marshal(w) // it has only integers
	return map[string]string{widenedProperty: string(text)}
}

// convertLateFiles converts the late files of the loaded table, or marks it as incomplete.
func (t *table) convertLateFiles(ctx context.Context) error {
	// The caller has just loaded or committed the table, so only a retry loads it again.
	stale := false
	return t.retry(ctx, func() error {
		if stale {
			if err := t.loadOnce(ctx); err != nil {
				return err
			}
		}
		stale = true
		return t.convertLateFilesOnce(ctx)
	})
}

func (t *table) convertLateFilesOnce(ctx context.Context) error {
	if len(t.widened.Fields) == 0 {
		return nil
	}
	m := t.meta.Metadata
	late, err := t.lateFiles(ctx)
	if err != nil {
		return err
	}
	if len(late) == 0 {
		// Remembering this in memory saves a commit. A new task only repeats the check.
		t.widened.Sequence = m.LastSequenceNumber
		return nil
	}
	defer t.report() // removes the conversion's progress from the status
	checked := t.widened.properties(m)
	removed, err := t.anyRemoved(ctx, late)
	if err != nil {
		return err
	}
	// A compaction reads only the current columns, so the values of a late file that it has merged cannot be recovered.
	if removed {
		checked[iceberg.IncompleteProperty(lossWidened, t.writerName())] = lostDoubles("their file has been replaced")
	}
	conversion := t.newConversion(*t.layout.schema, func(path string) *iceberg.Schema { return late[path] })
	conversion.Properties = checked
	updated, err := conversion.Commit(ctx, t.meta)
	// Another attempt would fail in the same way, so mark the table as incomplete and move on.
	if isBadRecord(err) || errors.Is(err, maintain.ErrForeignFile) {
		checked[iceberg.IncompleteProperty(lossWidened, t.writerName())] = lostDoubles(err.Error())
		return t.setProperties(ctx, checked)
	}
	if err != nil {
		return fmt.Errorf("cannot convert the rows that another writer has committed with a long: %w", err)
	}
	return t.adopt(updated)
}

func lostDoubles(reason string) string {
	return "rows that another writer committed while a column changed from long to double have null in it: " + reason
}

// lateFiles returns the schemas of the late files that unchecked snapshots have added, by their paths.
func (t *table) lateFiles(ctx context.Context) (map[string]*iceberg.Schema, error) {
	m := t.meta.Metadata
	late := map[string]*iceberg.Schema{}
	snapshot := m.Base(t.settings.branch)
	for snapshot != nil && snapshot.SequenceNumber > t.widened.Sequence {
		var parent *iceberg.Snapshot
		if snapshot.ParentID != nil {
			parent = m.SnapshotByID(*snapshot.ParentID)
		}
		manifests, err := t.meta.Manifests(ctx, snapshot)
		if err != nil {
			return nil, err
		}
		// Read only the manifests that this snapshot has added. If its parent has expired, read all of them, to cover
		// the files of the expired snapshots.
		if parent != nil {
			manifests = slices.DeleteFunc(manifests, func(f iceberg.Manifest) bool {
				return f.AddedSnapshotID != snapshot.ID
			})
		}
		for entry, err := range t.meta.LiveEntries(ctx, manifests...) {
			if err != nil {
				return nil, err
			}
			ids, err := t.columnsOf(ctx, entry.File)
			if err != nil {
				return nil, err
			}
			if schema := t.lateSchema(ids); schema != nil {
				late[entry.File.Path] = schema
			}
		}
		snapshot = parent
	}
	return late, nil
}

// columnsOf returns the field IDs of a data file. Its statistics show them, unless some columns have none, as in a
// wide table.
func (t *table) columnsOf(ctx context.Context, file iceberg.DataFile) ([]int, error) {
	// Only the footer of a Parquet data file can be read. For other files, the statistics have to do.
	isOurs := file.Content == iceberg.Data && strings.EqualFold(file.Format, "parquet")
	if !isOurs || len(file.ColumnSizes) >= countPrimitives(t.layout.schema.Fields) {
		return slices.Collect(maps.Keys(file.ColumnSizes)), nil
	}
	return datafile.ColumnIDs(t.meta.IO.ReaderAt(ctx, file.Path), file.SizeBytes)
}

func countPrimitives(fields []iceberg.Field) (n int) {
	for _, f := range fields {
		n += max(1, countPrimitives(f.Type.Children()))
	}
	return n
}

// lateSchema returns the last schema that has the replaced longs among a file's columns, or nil if there are none.
func (t *table) lateSchema(columns []int) *iceberg.Schema {
	longs := slices.DeleteFunc(columns, func(id int) bool { return !slices.Contains(t.widened.Fields, id) })
	if len(longs) == 0 {
		return nil
	}
	for _, schema := range slices.Backward(t.meta.Metadata.Schemas) {
		lacks := func(id int) bool {
			_, found := schema.FieldByID(id)
			return !found
		}
		if !slices.ContainsFunc(longs, lacks) {
			return &schema
		}
	}
	return nil
}

// anyRemoved reports whether one of the files is no longer in the table, so that a compaction may have lost its values.
func (t *table) anyRemoved(ctx context.Context, files map[string]*iceberg.Schema) (bool, error) {
	live := 0
	for entry, err := range t.meta.LiveFiles(ctx, t.meta.Metadata.Base(t.settings.branch)) {
		if err != nil {
			return false, err
		}
		if files[entry.File.Path] != nil {
			live++
		}
	}
	return live < len(files), nil
}
