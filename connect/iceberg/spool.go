package iceberg

import (
	"encoding/binary"
	"fmt"
	"os"
	"slices"

	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/iceberg/datafile"
	"ottla.dev/ottla/internal/sys/vfs"
)

// extentBytes is the size from which a stream moves its entries to the file.
const extentBytes = 128 << 10

// A rowSpool holds the encoded rows of a table until they are committed. The zero value is empty.
//
// Between two commits, a task can receive hundreds of megabytes for 1,000 table partitions in any order, and each
// partition needs its own Parquet file. To avoid 1,000 open writers, the spool groups the rows into a stream per
// partition. A stream collects rows in memory, and moves them in blocks (extents) to one temporary file that all
// streams share. The commit then reads one stream at a time. The spool need not survive a crash, because the records
// are then read from Kafka again.
type rowSpool struct {
	streams []*stream // in the order of their first rows
	byKey   map[streamKey]*stream
	last    *stream

	file     *os.File // nil until the first spill
	fileSize int64
	size     int64 // of all entries
	memory   int   // the capacity of all tails
}

// A streamKey includes the layout, the schema and partition spec with which a row was encoded, because the table can
// evolve between two commits and a Parquet file has only one schema.
type streamKey struct {
	layout    *layout
	partition string
}

// A stream is the entries for one schema and table partition: its extents in the file, then its tail.
// An entry is the varints source, offset, epoch, tag length and row length, then the tag and the row.
// No entry spans extents.
type stream struct {
	layout    *layout
	partition iceberg.Partition
	extents   []extent
	tail      []byte
}

type extent struct {
	offset int64
	size   int
}

// add appends a row. The tag, which may be nil, is stored with the row for the caller. After an error the row is not
// added.
// at is the record's place in Kafka, by which a commit leaves out the rows that another task has written meanwhile.
func (sp *rowSpool) add(l *layout, row datafile.Row, at position, tag []byte) error {
	st := sp.streamFor(l, l.partitionOf(row))
	// Spilling before the append ensures that a failure leaves the row out.
	if len(st.tail) >= extentBytes {
		if err := sp.spill(st); err != nil {
			return err
		}
	}
	tail := binary.AppendUvarint(st.tail, uint64(at.source))
	tail = binary.AppendUvarint(tail, uint64(at.offset))
	tail = binary.AppendUvarint(tail, uint64(at.epoch))
	tail = binary.AppendUvarint(tail, uint64(len(tag)))
	tail = binary.AppendUvarint(tail, uint64(len(row)))
	tail = append(tail, tag...)
	tail = append(tail, row...)
	sp.size += int64(len(tail) - len(st.tail))
	sp.memory += cap(tail) - cap(st.tail)
	st.tail = tail
	return nil
}

func (sp *rowSpool) streamFor(l *layout, partition iceberg.Partition) *stream {
	// An unpartitioned table needs no lookup.
	if sp.last != nil && sp.last.layout == l && len(partition) == 0 {
		return sp.last
	}
	key := streamKey{layout: l, partition: partition.Key()}
	sp.last = sp.byKey[key]
	if sp.last == nil {
		if sp.byKey == nil {
			sp.byKey = map[streamKey]*stream{}
		}
		sp.last = &stream{layout: l, partition: partition}
		sp.byKey[key] = sp.last
		sp.streams = append(sp.streams, sp.last)
	}
	return sp.last
}

// createTemp returns a temporary file without a name, so that nothing remains after a crash.
func createTemp() (*os.File, error) {
	file, err := vfs.CreateUnnamed("ottla-iceberg-")
	if err != nil {
		return nil, fmt.Errorf("cannot create a temporary file; set TMPDIR to a writable directory: %w", err)
	}
	return file, nil
}

// spill moves the tail of a stream to the file. After an error the stream is unchanged.
func (sp *rowSpool) spill(st *stream) error {
	if len(st.tail) == 0 {
		return nil
	}
	if sp.file == nil {
		file, err := createTemp()
		if err != nil {
			return err
		}
		sp.file = file
	}
	if _, err := sp.file.WriteAt(st.tail, sp.fileSize); err != nil {
		return fmt.Errorf("cannot spool rows: %w", err)
	}
	st.extents = append(st.extents, extent{offset: sp.fileSize, size: len(st.tail)})
	sp.fileSize += int64(len(st.tail))
	// Keep the buffer for the stream's next rows. Only spillAll releases it.
	st.tail = st.tail[:0]
	return nil
}

// spillAll releases the memory of all streams.
func (sp *rowSpool) spillAll() error {
	for _, st := range sp.streams {
		if err := sp.spill(st); err != nil {
			return err
		}
		sp.memory -= cap(st.tail)
		st.tail = nil
	}
	return nil
}

// A visitor receives an entry, whose tag and row are valid only during the call.
type visitor func(at position, tag []byte, row datafile.Row) error

// each visits the entries of a stream in order.
func (sp *rowSpool) each(st *stream, visit visitor) error {
	var buffer []byte
	for _, e := range st.extents {
		buffer = slices.Grow(buffer[:0], e.size)[:e.size]
		if _, err := sp.file.ReadAt(buffer, e.offset); err != nil {
			return fmt.Errorf("cannot read spooled rows: %w", err)
		}
		if err := eachEntry(buffer, visit); err != nil {
			return err
		}
	}
	return eachEntry(st.tail, visit)
}

func eachEntry(data []byte, visit visitor) error {
	next := func() uint64 {
		n, size := binary.Uvarint(data)
		data = data[size:]
		return n
	}
	for len(data) > 0 {
		var at position
		at.source = int(next())
		at.offset = int64(next())
		at.epoch = int32(next())
		tagEnd := next()
		rowEnd := tagEnd + next()
		if err := visit(at, data[:tagEnd], data[tagEnd:rowEnd]); err != nil {
			return err
		}
		data = data[rowEnd:]
	}
	return nil
}

// reset drops all rows and releases the file.
func (sp *rowSpool) reset() {
	if sp.file != nil {
		sp.file.Close()
	}
	*sp = rowSpool{}
}
