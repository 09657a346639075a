package iceberg

import (
	"context"
	"fmt"
	"math/big"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/datafile"
	"ottla.dev/ottla/internal/iceberg/keyindex"
)

// A migration often adds a nullable column, fills it with an UPDATE, and makes it NOT NULL. A source connector that
// lags sees only the final definition, and cannot state which value the existing rows had. The sink normally fails for
// such an unknown value, but here the events of the UPDATE are about to supply it.
//
// Since the column cannot be null in the source, each null in the copy is a row that still lacks its value. So the sink
// continues, and a table property marks the table as incomplete for as long as the column has a null. Each commit
// checks that again.

// mayBeRequired reports whether an added field is NOT NULL, as far as a change shows.
func (u *upserter) mayBeRequired(c *change, f connect.Field) bool {
	// Without a schema, only a null value proves that the column is nullable.
	if f.Schema == u.task.untyped {
		return member(c.row.value, f.Name) != nil
	}
	return !f.Schema.Optional
}

// awaitValues makes the next commit check the old rows of added columns.
func (u *upserter) awaitValues(names []string) {
	u.batch.unfilled = append(u.batch.unfilled, names...)
	u.batch.mustCommit = u.batch.mustCommit || len(names) > 0
}

// unfilledProperty returns the table property that marks a column as unfilled. It has a hash of the field's name,
// because the name may contain dots.
func (u *upserter) unfilledProperty(name string) string {
	return iceberg.IncompleteProperty(fmt.Sprintf("%s-%08x", lossUnfilled, shortHash(name)), u.table.writerName())
}

// markUnfilled makes a prepared commit set or remove the marks of the columns that wait for values.
func (u *upserter) markUnfilled(ctx context.Context, change *iceberg.Change) error {
	t := u.table
	// Most commits end here: the batch adds no such column, and the table has no mark of any kind.
	if len(u.batch.unfilled) == 0 && len(t.incomplete) == 0 {
		return nil
	}
	// Dropped fields are included, so that dropping an unfilled column removes its mark.
	for _, name := range slices.Concat(u.state.Fields, u.state.Dropped) {
		property := u.unfilledProperty(name)
		marked := t.meta.Metadata.Properties[property] != ""
		if !marked && !slices.Contains(u.batch.unfilled, name) {
			continue
		}
		unfilled, err := u.isUnfilled(ctx, name)
		switch {
		case err != nil:
			return fmt.Errorf("cannot check the added column %.200q: %w", name, err)
		case unfilled && !marked:
			change.Properties[property] = fmt.Sprintf("old rows have null in the added column %.200q until the "+
				"source updates them, or until an incremental snapshot of the source table", name)
		case !unfilled && marked:
			change.RemoveProperties = append(change.RemoveProperties, property)
		}
	}
	return nil
}

// isUnfilled reports whether a column that the source still has will have a null after the prepared commit.
func (u *upserter) isUnfilled(ctx context.Context, name string) (bool, error) {
	l := u.table.layout
	i := l.rules.Find(l.schema.Fields, name)
	if i < 0 || !slices.Contains(u.state.Fields, name) {
		return false, nil
	}
	column := l.schema.Fields[i]
	// Search the commit's new files, and then the table's existing files.
	for _, file := range u.prepared.data {
		if found, err := u.hasNull(ctx, column, file, nil); found || err != nil {
			return found, err
		}
	}
	for _, f := range u.index.Files() {
		// The commit deletes all remaining rows of this file.
		if f.Rows == u.prepared.counts[f.Number] {
			continue
		}
		if found, err := u.hasNull(ctx, column, f.File, f); found || err != nil {
			return found, err
		}
	}
	return false, nil
}

// hasNull reports whether a live row of a file has null in a column. committed is the file's entry in the key index,
// which shows its deletes, or nil for a new file.
func (u *upserter) hasNull(
	ctx context.Context, column iceberg.Field, file iceberg.DataFile, committed *keyindex.File,
) (bool, error) {
	deleted, err := u.deletedRows(ctx, committed)
	if err != nil {
		return false, err
	}
	projection := keyindex.Project(u.table.layout.schema, []int{column.ID})
	reader := keyindex.NewReader(ctx, u.table.meta, file, projection)
	defer reader.Close()
	for position := range file.RecordCount {
		if deleted.Bit(int(position)) == 1 {
			continue
		}
		row, err := reader.At(position)
		if err != nil {
			return false, err
		}
		if datafile.Decode(projection, row)[0] == nil {
			return true, nil
		}
	}
	return false, nil
}

// deletedRows returns a bit set of the rows of f that are deleted once the prepared commit succeeds. f may be nil.
func (u *upserter) deletedRows(ctx context.Context, f *keyindex.File) (*big.Int, error) {
	deleted := new(big.Int)
	if f == nil {
		return deleted, nil
	}
	// The bit after the last row keeps SetBit from growing the number again and again.
	deleted.SetBit(deleted, int(f.File.RecordCount), 1)
	for _, d := range f.Deletes {
		if d.File.Content != iceberg.PositionDeletes {
			continue
		}
		for p, err := range datafile.Positions(u.table.meta.IO.ReaderAt(ctx, d.File.Path), d.File.SizeBytes) {
			if err != nil {
				return nil, err
			}
			// A delete file can have the positions of several data files.
			if p.Path == f.File.Path && p.Row >= 0 && p.Row < f.File.RecordCount {
				deleted.SetBit(deleted, int(p.Row), 1)
			}
		}
	}
	return deleted, u.prepared.deletes.Scan(f.Number.Append(nil), func(at, _ []byte) error {
		deleted.SetBit(deleted, int(keyindex.DecodeLocation(at).Row), 1)
		return nil
	})
}
