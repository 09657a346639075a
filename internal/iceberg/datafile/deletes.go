package datafile

import (
	"cmp"
	"fmt"
	"io"
	"iter"

	"github.com/parquet-go/parquet-go"

	"ottla.dev/ottla/internal/data/columnar"
	"ottla.dev/ottla/internal/iceberg"
)

// Position identifies a row of a data file.
type Position struct {
	Path string
	Row  int64
}

// Compare orders positions as a position delete file must.
func (p Position) Compare(other Position) int {
	return cmp.Or(cmp.Compare(p.Path, other.Path), cmp.Compare(p.Row, other.Row))
}

// A DeleteWriter writes one position delete file.
type DeleteWriter struct {
	file      *Writer
	row       Row
	firstPath string
	last      Position
}

// NewDeleteWriter starts a position delete file.
func NewDeleteWriter(w io.Writer, properties map[string]string) (*DeleteWriter, error) {
	schema := iceberg.PositionDeleteSchema()
	var builder schemaBuilder
	built, root, err := builder.build(rootField(&schema), "", 0)
	if err != nil {
		return nil, err
	}
	// A few long paths repeat in every row, and pyiceberg reads them as a dictionary.
	fields := built.Fields()
	node := columnar.NewGroup()
	node.Add(fields[0].Name(), parquet.Encoded(fields[0], &parquet.RLEDictionary))
	node.Add(fields[1].Name(), fields[1])
	file, err := newWriter(w, node, root, properties)
	if err != nil {
		return nil, err
	}
	// Readers match a delete file with its data files by the bounds of the paths.
	file.modes = []metricsMode{fullBounds, fullBounds}
	return &DeleteWriter{file: file}, nil
}

// Write appends a position. Positions must be in ascending order.
func (w *DeleteWriter) Write(p Position) error {
	if w.file.Rows() == 0 {
		w.firstPath = p.Path
	} else if p.Compare(w.last) < 0 {
		return fmt.Errorf("position deletes are not sorted: %v follows %v", p, w.last)
	}
	w.last = p
	w.row = w.row[:0].AppendString(p.Path).AppendLong(p.Row)
	return w.file.Write(w.row)
}

// Close ends the file and describes it. The caller sets the path, the partition and the spec ID.
func (w *DeleteWriter) Close() (iceberg.DataFile, error) {
	file, err := w.file.Close()
	file.Content = iceberg.PositionDeletes
	if w.firstPath == w.last.Path {
		file.ReferencedDataFile = w.firstPath
	}
	return file, err
}

// Positions reads a position delete file. An error ends the sequence.
func Positions(r io.ReaderAt, size int64) iter.Seq2[Position, error] {
	return func(yield func(Position, error) bool) {
		schema := iceberg.PositionDeleteSchema()
		var p Position
		for row, err := range Rows(r, size, &schema, ReadOptions{}) {
			if err != nil {
				yield(Position{}, err)
				return
			}
			path, rest := row.cut(0)
			if string(path) != p.Path {
				p.Path = string(path)
			}
			p.Row = rest.int64()
			if !yield(p, nil) {
				return
			}
		}
	}
}
