package keyindex

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/datafile"
)

// Verifying a table needs its rows as a query would see them: a row that an update has replaced is still in its data
// file, and only a position delete hides it. LiveRows does such a scan with the index's code for reading files, but
// without building an index.

// ErrEqualityDeletes is returned by LiveRows for a table to which another engine has written equality deletes.
var ErrEqualityDeletes = errors.New("it has equality deletes; rewrite its data files first")

// LiveRows calls each for the rows of a snapshot that no position delete has removed, encoded for a schema. each must
// not retain a row.
func LiveRows(
	ctx context.Context, table *iceberg.Table, snapshot *iceberg.Snapshot, schema *iceberg.Schema,
	each func(datafile.Row) error,
) error {
	tasks, err := table.Plan(ctx, snapshot)
	if err != nil {
		return err
	}
	files := make([]*File, len(tasks))
	isEquality := func(d iceberg.Entry) bool { return d.File.Content == iceberg.EqualityDeletes }
	for i, task := range tasks {
		// This package cannot apply equality deletes. Fail before the first row, rather than report deleted rows as
		// live.
		if slices.ContainsFunc(task.Deletes, isEquality) {
			return ErrEqualityDeletes
		}
		files[i] = &File{ScanTask: task}
	}
	reader := keyReader{table: table}
	return reader.withDeletes(ctx, files, func(f *File, deleted bitmap) error {
		position := int64(-1)
		for row, err := range rowsOf(ctx, table, f.File, schema, nil) {
			if err != nil {
				return fmt.Errorf("data file %s: %w", f.File.Path, err)
			}
			position++
			if deleted.has(position) {
				continue
			}
			if err := each(row); err != nil {
				return err
			}
		}
		return ctx.Err()
	})
}
