package datafile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"

	"github.com/parquet-go/parquet-go"

	"ottla.dev/ottla/internal/iceberg"
)

const (
	// A read may be a request to an object store, so a small file is read at once, and a large one
	// through buffers that share readBufferBytes.
	wholeFileBytes     = 1 << 20
	readBufferBytes    = 8 << 20
	minReadBufferBytes = 16 << 10
	maxReadBufferBytes = 1 << 20

	valuesPerRead = 256
)

// ReadOptions describe what a file does not say about its own columns.
type ReadOptions struct {
	// NameMapping is the table property schema.name-mapping.default. It identifies the columns of
	// an imported file that has no field IDs.
	NameMapping string
	// Constants are the values, by field ID, of columns that the file may lack because it is in an
	// identity partition.
	Constants map[int]any
	// SkipRowGroup, if set, is called with the size of each row group when it is next, and can leave it out.
	SkipRowGroup func(rows int64) bool
}

// Rows reads a Parquet file, and yields its rows in order, encoded for schema. A field that the file
// lacks is null, and the file's other columns are not read. A row is valid until the next one. An
// error ends the sequence.
func Rows(r io.ReaderAt, size int64, schema *iceberg.Schema, options ReadOptions) iter.Seq2[Row, error] {
	return func(yield func(Row, error) bool) {
		file, root, err := open(r, size, schema, options)
		if err != nil {
			yield(nil, fmt.Errorf("cannot read the Parquet file: %w", err))
			return
		}
		defer func() {
			for _, c := range root.cursors {
				c.close()
			}
		}()
		var row Row
		for _, group := range file.RowGroups() {
			if options.SkipRowGroup != nil && options.SkipRowGroup(group.NumRows()) {
				continue
			}
			for _, c := range root.cursors {
				c.open(group)
			}
			for range group.NumRows() {
				row, err = root.assembleStruct(row[:0])
				if err != nil {
					yield(nil, fmt.Errorf("cannot read the Parquet file: %w", err))
					return
				}
				if !yield(row, nil) {
					return
				}
			}
		}
	}
}

func open(r io.ReaderAt, size int64, schema *iceberg.Schema, options ReadOptions) (*parquet.File, *assembler, error) {
	bufferBytes := readBufferBytes / max(1, schema.HighestFieldID())
	bufferBytes = min(max(bufferBytes, minReadBufferBytes), maxReadBufferBytes)
	if size <= wholeFileBytes {
		data := make([]byte, max(size, 0))
		if _, err := io.ReadFull(io.NewSectionReader(r, 0, size), data); err != nil {
			return nil, nil, err
		}
		r = bytes.NewReader(data)
		bufferBytes = minReadBufferBytes
	}
	file, err := parquet.OpenFile(r, size,
		parquet.SkipPageIndex(true), parquet.SkipBloomFilters(true), parquet.ReadBufferSize(bufferBytes))
	if err != nil {
		return nil, nil, err
	}
	p := projector{constants: options.Constants}
	var mapping []mappedField
	if !hasFieldIDs(file.Root()) {
		if options.NameMapping == "" {
			return nil, nil, errors.New("it has no field IDs, and the table has no schema.name-mapping.default")
		}
		if err := json.Unmarshal([]byte(options.NameMapping), &mapping); err != nil {
			return nil, nil, fmt.Errorf("invalid schema.name-mapping.default: %w", err)
		}
		p.byName = true
	}
	root, err := p.project(rootField(schema), file.Root(), mapping)
	return file, root, err
}

// ColumnIDs returns the field IDs of a file's primitive columns.
func ColumnIDs(r io.ReaderAt, size int64) (ids []int, _ error) {
	file, err := parquet.OpenFile(r, size, parquet.SkipPageIndex(true), parquet.SkipBloomFilters(true))
	if err != nil {
		return nil, fmt.Errorf("cannot read the Parquet file: %w", err)
	}
	for columns := []*parquet.Column{file.Root()}; len(columns) > 0; columns = columns[1:] {
		if columns[0].Leaf() {
			ids = append(ids, columns[0].ID())
		}
		columns = append(columns, columns[0].Columns()...)
	}
	return ids, nil
}

func hasFieldIDs(c *parquet.Column) bool {
	for _, child := range c.Columns() {
		if child.ID() != 0 || hasFieldIDs(child) {
			return true
		}
	}
	return false
}

// A cursor is a position in a column of one row group.
type cursor struct {
	column *parquet.Column
	pages  parquet.Pages
	page   parquet.Page
	reader parquet.ValueReader // of page
	buffer []parquet.Value
	values []parquet.Value // the unread part of buffer
	err    error           // io.EOF at the end of the row group
}

func (c *cursor) open(group parquet.RowGroup) {
	c.close()
	if c.buffer == nil {
		c.buffer = make([]parquet.Value, valuesPerRead)
	}
	c.pages = group.ColumnChunks()[c.column.Index()].Pages()
	c.values = nil
	c.err = nil
}

func (c *cursor) close() {
	c.releasePage()
	if c.pages != nil {
		_ = c.pages.Close() // it only returns buffers to a pool
		c.pages = nil
	}
}

func (c *cursor) releasePage() {
	if c.page != nil {
		parquet.Release(c.page)
	}
	c.page = nil
	c.reader = nil
}

// peek returns the next value, whose bytes are valid until the cursor is used again.
func (c *cursor) peek() (*parquet.Value, error) {
	for len(c.values) == 0 && c.err == nil {
		c.err = c.fill()
	}
	if len(c.values) == 0 {
		return nil, c.err
	}
	return &c.values[0], nil
}

func (c *cursor) fill() error {
	if c.page == nil {
		page, err := c.pages.ReadPage()
		if err != nil {
			return err
		}
		c.page = page
		c.reader = page.Values()
	}
	n, err := c.reader.ReadValues(c.buffer)
	c.values = c.buffer[:n]
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if n == 0 {
		c.releasePage()
	}
	return nil
}

// next consumes a value that must exist.
func (c *cursor) next() (*parquet.Value, error) {
	v, err := c.peek()
	if err != nil {
		return nil, c.failure(err)
	}
	c.values = c.values[1:]
	return v, nil
}

// defined reports whether the next value, which must exist, reaches a definition level.
func (c *cursor) defined(level int) (bool, error) {
	v, err := c.peek()
	if err != nil {
		return false, c.failure(err)
	}
	return v.DefinitionLevel() >= level, nil
}

// repeats reports whether there is a next value, and it continues a list at or below a repetition level.
func (c *cursor) repeats(level int) (bool, error) {
	v, err := c.peek()
	if err == io.EOF {
		return false, nil
	} else if err != nil {
		return false, c.failure(err)
	}
	return v.RepetitionLevel() >= level, nil
}

func (c *cursor) failure(err error) error {
	if err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	return fmt.Errorf("column %s: %w", c.column.Name(), err)
}
