package keyindex

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/datafile"
)

// ErrEqualityDeletes is the error of LiveRows for a table that another engine has written such deletes to.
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
