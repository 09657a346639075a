package keyindex

import (
	"context"
	"fmt"
	"iter"
	"strings"

	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/datafile"
)

// A Reader reads the rows of a data file by their positions, in one forward pass. The Iceberg sink uses it to fetch
// values of rows that the index has located, such as a large value that an update has left out. If it needs only rows 5
// and 900,000, the Parquet row groups between them are skipped. A Reader applies no deletes.
type Reader struct {
	file iceberg.DataFile
	next func() (datafile.Row, error, bool)
	stop func()

	row    datafile.Row
	unread int64 // the position of the next row
	wanted int64 // the position that At is looking for
}

// NewReader returns a reader that encodes rows for a schema. The file is not opened until the first call of At.
func NewReader(ctx context.Context, table *iceberg.Table, file iceberg.DataFile, schema *iceberg.Schema) *Reader {
	r := &Reader{file: file}
	// skip is called with the size of each row group, and skips a group that ends before the wanted row.
	skip := func(rows int64) bool {
		if r.unread+rows > r.wanted {
			return false
		}
		r.unread += rows
		return true
	}
	r.next, r.stop = iter.Pull2(rowsOf(ctx, table, file, schema, skip))
	return r
}

// At returns a row, which is valid until the next call. Positions must not descend.
func (r *Reader) At(position int64) (datafile.Row, error) {
	r.wanted = position
	for r.unread <= position {
		row, err, more := r.next()
		if !more {
			err = fmt.Errorf("it has no row at position %d", position)
		}
		if err != nil {
			return nil, fmt.Errorf("data file %s: %w", r.file.Path, err)
		}
		r.row = row
		r.unread++
	}
	return r.row, nil
}

// Close releases the reader's buffers.
func (r *Reader) Close() { r.stop() }

func rowsOf(
	ctx context.Context, table *iceberg.Table, file iceberg.DataFile, schema *iceberg.Schema,
	skip func(rows int64) bool,
) iter.Seq2[datafile.Row, error] {
	if err := checkFormat(file); err != nil {
		return func(yield func(datafile.Row, error) bool) { yield(nil, err) }
	}
	return datafile.Rows(table.IO.ReaderAt(ctx, file.Path), file.SizeBytes, schema, datafile.ReadOptions{
		NameMapping:  table.Metadata.Properties[iceberg.PropertyNameMapping],
		Constants:    identityValues(table.Metadata, file),
		SkipRowGroup: skip,
	})
}

// identityValues returns the values of a file's identity partition columns, by field ID. The file itself may lack these
// columns, as files imported from Hive do.
func identityValues(m *iceberg.Metadata, file iceberg.DataFile) map[int]any {
	values := map[int]any{}
	spec, _ := m.SpecByID(file.SpecID)
	for i, field := range spec.Fields {
		if field.Transform == "identity" && i < len(file.Partition) {
			values[field.SourceID] = file.Partition[i]
		}
	}
	return values
}

func checkFormat(file iceberg.DataFile) error {
	if strings.EqualFold(file.Format, iceberg.FormatParquet) {
		return nil
	}
	return fmt.Errorf("unsupported format %s of file %s: upserts need Parquet files; rewrite the table's files",
		file.Format, file.Path)
}
