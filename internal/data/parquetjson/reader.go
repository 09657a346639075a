// Package parquetjson reads the rows of any Parquet file as JSON objects, for `ottla produce`.
//
// A column becomes a member, in the file's order. Lists become arrays, and structs and maps become objects. Integers
// and decimals keep all their digits. Dates, times, timestamps and intervals become ISO 8601 text, and only a timestamp
// that is adjusted to UTC ends in Z. JSON has no numbers for NaN and the infinities, so they become text, and bytes
// become base64. A VARIANT becomes the value that it holds.
//
// To run the main tests of this package:
//
//	go test ./internal/data/parquetjson ./internal/cli/services
package parquetjson

import (
	"errors"
	"fmt"
	"io"

	"github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/format"
)

// batchRows is how many rows are decoded at once.
const batchRows = 64

// A Reader returns the rows of one file. It holds a page of each column in memory, not a whole row group.
type Reader struct {
	in      io.ReaderAt
	footer  *format.FileMetaData
	root    *node
	binary  []string
	groups  []parquet.RowGroup // that have not been started
	current parquet.Rows       // nil between row groups
	left    int64              // the rows of the current group that have not been decoded
	batch   []parquet.Row      // decoded, but not returned yet
	buffer  [batchRows]parquet.Row
	values  columnValues
}

// Open reads the footer of a file.
func Open(in io.ReaderAt, size int64) (_ *Reader, err error) {
	defer describeFailure(&err)
	file, err := parquet.OpenFile(in, size, parquet.SkipPageIndex(true), parquet.SkipBloomFilters(true),
		tolerateEmptyPages())
	if err != nil {
		return nil, err
	}
	b := builder{elements: file.Metadata().Schema}
	root, err := b.build(file.Root(), 0)
	return &Reader{
		in: in, footer: file.Metadata(), root: root, binary: b.binary, groups: file.RowGroups(),
		values: make(columnValues, b.leaves),
	}, err
}

// describeFailure names the format in an error. The library can panic at a corrupt page, which becomes an error too.
func describeFailure(err *error) {
	if cause := recover(); cause != nil {
		*err = fmt.Errorf("the file is corrupt: %v", cause)
	}
	if *err != nil && *err != io.EOF { // a wrapped io.EOF stands for a file that ends too early
		*err = fmt.Errorf("cannot read the input as Parquet: %s", (*err).Error())
	}
}

// BinaryColumns returns the paths of the columns whose values become base64.
func (r *Reader) BinaryColumns() []string { return r.binary }

// Next returns the next row, or io.EOF. The caller may keep the row.
func (r *Reader) Next() (row []byte, err error) {
	if _, err := r.NextColumns(); err != nil {
		return nil, err
	}
	defer describeFailure(&err)
	return r.root.appendPresent(nil, r.values)
}

// Footer returns the metadata of the file.
func (r *Reader) Footer() *format.FileMetaData { return r.footer }

// NextColumns is Next for a caller that assembles rows itself. It returns the row's values for each leaf of the
// schema, which are valid until the next call.
func (r *Reader) NextColumns() (_ [][]parquet.Value, err error) {
	defer describeFailure(&err)
	for len(r.batch) == 0 {
		if err := r.decode(); err != nil {
			return nil, err
		}
	}
	clear(r.values)
	r.batch[0].Range(func(column int, values []parquet.Value) bool {
		r.values[column] = values
		return true
	})
	r.batch = r.batch[1:]
	return r.values, nil
}

// decode fills the batch, or moves on to the next row group.
func (r *Reader) decode() error {
	if r.left > 0 {
		n, err := r.current.ReadRows(r.buffer[:min(batchRows, r.left)])
		r.batch = r.buffer[:n]
		r.left -= int64(n)
		if n == 0 && (err == nil || errors.Is(err, io.EOF)) {
			return fmt.Errorf("a row group ends %d rows too early", r.left)
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		return err
	}
	// The values of a batch refer to the pages of their row group, so the group is closed only after its last batch.
	if r.current != nil {
		_ = r.current.Close() // it only releases buffers
		r.current = nil
	}
	if len(r.groups) == 0 {
		return io.EOF
	}
	group := &r.footer.RowGroups[len(r.footer.RowGroups)-len(r.groups)]
	if err := checkDictionaries(r.in, group, omitsDictionaryHeader(r.footer.CreatedBy)); err != nil {
		return err
	}
	r.current = r.groups[0].Rows()
	r.left = r.groups[0].NumRows()
	r.groups = r.groups[1:]
	return nil
}
