package datafile

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"ottla.dev/ottla/internal/iceberg"
)

const (
	// tailBytes is how much of a file's end is read at once. That usually includes the footer and all origins.
	tailBytes = 64 << 10
	// unknownSequence is later than every snapshot. It is for a file whose writer has not recorded when it was added.
	unknownSequence = 1 << 62
)

var errDamagedOrigins = errors.New("the origins of its rows are damaged")

// Origins reads the origins of a data file's rows in one forward pass, either by runs or by rows.
type Origins struct {
	// Spans show which records the file may have, without reading its runs.
	Spans []Span

	load func() ([]byte, error) // returns the encoded runs; nil once it has been called
	runs varints
	last []int64 // by span, the end of its last run

	run      Run   // the last that At has read
	runStart int64 // the position of its first row
	kept     []Origin
	result   []Origin
}

// OpenOrigins reads the spans of a data file. All rows are untraced in a file without origins, such as one that
// another engine or an earlier release has written.
func OpenOrigins(ctx context.Context, table *iceberg.Table, entry iceberg.Entry) (*Origins, error) {
	file := entry.File
	if _, own := table.Metadata.OwnFile(file.Path); own && file.Format == iceberg.FormatParquet {
		origins, err := readOrigins(table.IO.ReaderAt(ctx, file.Path), file.SizeBytes)
		if origins != nil || err != nil {
			return origins, err
		}
	}
	untraced := Run{Origin: Origin{Offset: entry.FileSequenceNumber}, Rows: file.RecordCount}
	if untraced.Offset < 0 {
		untraced.Offset = unknownSequence
	}
	var w originWriter
	w.append(untraced)
	return &Origins{Spans: w.spans, runs: varints{data: w.runs}, last: make([]int64, 1)}, nil
}

// readOrigins returns nil for a file without origins.
func readOrigins(r io.ReaderAt, size int64) (*Origins, error) {
	file := tailReader{file: r, start: size}
	tail, err := file.before(size, min(size, tailBytes))
	if err != nil || len(tail) < fileEndBytes {
		return nil, err
	}
	file.tail = tail
	file.start = size - int64(len(tail))
	end := size - fileEndBytes - int64(binary.LittleEndian.Uint32(tail[len(tail)-fileEndBytes:]))
	if end < int64(trailerBytes) {
		return nil, nil
	}
	trailer, err := file.before(end, int64(trailerBytes))
	if err != nil || string(trailer[trailerBytes-len(originsMagic):]) != originsMagic {
		return nil, err
	}

	const partBytes = 8 // a length and a checksum
	end -= int64(trailerBytes)
	spans, err := file.checked(end, trailer[partBytes:])
	if err != nil {
		return nil, err
	}
	o := &Origins{load: func() ([]byte, error) { return file.checked(end-int64(len(spans)), trailer) }}
	for in := (varints{data: spans}); len(in.data) > 0; {
		o.Spans = append(o.Spans, in.span())
		if in.failed {
			return nil, errDamagedOrigins
		}
	}
	o.last = make([]int64, len(o.Spans))
	return o, nil
}

// A tailReader reads parts of a file, and has its end in memory.
type tailReader struct {
	file  io.ReaderAt
	tail  []byte
	start int64 // of tail
}

// before returns the n bytes before a position.
func (r *tailReader) before(end, n int64) ([]byte, error) {
	switch {
	case n < 0 || n > end:
		return nil, errDamagedOrigins
	case end-n >= r.start:
		return r.tail[end-n-r.start : end-r.start], nil
	}
	data := make([]byte, n)
	if _, err := io.ReadFull(io.NewSectionReader(r.file, end-n, n), data); err != nil {
		return nil, fmt.Errorf("cannot read the origins of its rows: %w", err)
	}
	return data, nil
}

// checked returns the bytes before a position. description starts with their length and their checksum.
func (r *tailReader) checked(end int64, description []byte) ([]byte, error) {
	const lengthBytes = 4
	data, err := r.before(end, int64(binary.LittleEndian.Uint32(description)))
	if err == nil && crc32.ChecksumIEEE(data) != binary.LittleEndian.Uint32(description[lengthBytes:]) {
		return nil, errDamagedOrigins
	}
	return data, err
}

// varints decodes numbers. After an invalid one, failed is set.
type varints struct {
	data   []byte
	failed bool
}

func (v *varints) skip(size int) {
	v.failed = v.failed || size <= 0
	v.data = v.data[max(size, 0):]
}

func (v *varints) unsigned() uint64 {
	n, size := binary.Uvarint(v.data)
	v.skip(size)
	return n
}

func (v *varints) signed() int64 {
	n, size := binary.Varint(v.data)
	v.skip(size)
	return n
}

func (v *varints) span() (s Span) {
	length := min(v.unsigned(), uint64(len(v.data))) // a cut source makes the next number fail
	s.Source = string(v.data[:length])
	v.data = v.data[length:]
	s.Epoch = int32(v.signed())
	s.Column = int(v.signed())
	s.Offset = v.signed()
	s.End = v.signed()
	return s
}

// Next returns the next run, or io.EOF.
func (o *Origins) Next() (Run, error) {
	if o.load != nil {
		data, err := o.load()
		if err != nil {
			return Run{}, err
		}
		o.runs.data = data
		o.load = nil
	}
	if len(o.runs.data) == 0 {
		return Run{}, io.EOF
	}
	head := o.runs.unsigned()
	index := head >> 1
	if index >= uint64(len(o.Spans)) {
		return Run{}, errDamagedOrigins
	}
	run := Run{Origin: o.Spans[index].Origin}
	run.Offset = o.last[index] + o.runs.signed()
	if head&1 != 0 {
		run.Rows = int64(o.runs.unsigned())
	} else if run.Column == 0 {
		run.Rows = 1
	}
	if o.runs.failed {
		return Run{}, errDamagedOrigins
	}
	o.last[index] = run.End()
	return run, nil
}

// At returns the origins of a row, as Writer.WriteFrom takes them. They are valid until the next call. Positions must
// not descend.
func (o *Origins) At(position int64) ([]Origin, error) {
	for position >= o.runStart+o.run.Rows {
		run, err := o.Next()
		if err == io.EOF {
			return nil, fmt.Errorf("it has no origin for row %d", position)
		} else if err != nil {
			return nil, err
		}
		if o.run.Rows > 0 {
			o.kept = o.kept[:0]
		}
		if run.Column != 0 {
			o.kept = append(o.kept, run.Origin)
		}
		o.runStart += o.run.Rows
		o.run = run
	}
	o.result = o.result[:0]
	if position == o.runStart {
		o.result = append(o.result, o.kept...)
	}
	o.result = append(o.result, o.run.at(position-o.runStart))
	return o.result, nil
}
