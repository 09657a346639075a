package s3

import (
	"bytes"
	"io"
	"os"

	"ottla.dev/ottla/internal/sys/vfs"
)

// A spool is a temporary file for the records of one Kafka partition that do not fit in memory. It
// has no name, so nothing remains after a crash. The zero value is empty.
type spool struct {
	file *os.File
	size int64
}

// A stream is the encoded records of one object: its extents in the spool, followed by its tail.
type stream struct {
	format   *fileFormat
	layout   *layout
	skip     bool // the object exists already
	hasCells bool // see encoded
	size     int64
	extents  []extent
	tail     [][]byte // in chunks, so that growth does not copy a large buffer
	memory   int      // the capacity of tail
}

const chunkBytes = 32 << 10

// append returns by how many bytes the stream's memory has grown.
func (st *stream) append(data []byte) (grown int) {
	last := len(st.tail) - 1
	if last < 0 {
		// most of many open files stay small
		st.tail = append(st.tail, nil)
		last = 0
	} else if len(st.tail[last]) > 0 && len(st.tail[last])+len(data) > chunkBytes {
		st.tail = append(st.tail, make([]byte, 0, max(chunkBytes, len(data))))
		last = last + 1
		grown = cap(st.tail[last])
	}
	before := cap(st.tail[last])
	st.tail[last] = append(st.tail[last], data...)
	grown += cap(st.tail[last]) - before
	st.size = st.size + int64(len(data))
	st.memory = st.memory + grown
	return grown
}

type extent struct{ offset, size int64 }

// extentBytes is the memory of an extent, with the spare capacity of its slice.
const extentBytes = 32

// spill moves the tail of a stream to the spool. After an error the stream is unchanged.
func (sp *spool) spill(st *stream) error {
	if sp.file == nil {
		file, err := vfs.CreateUnnamed("ottla-s3-")
		if err != nil {
			return err
		}
		sp.file = file
	}
	end := sp.size
	for _, chunk := range st.tail {
		if _, err := sp.file.WriteAt(chunk, end); err != nil {
			return err
		}
		end += int64(len(chunk))
	}
	st.extents = append(st.extents, extent{sp.size, end - sp.size})
	sp.size = end
	st.tail = nil
	st.memory = 0
	return nil
}

func (sp *spool) reader(st *stream) io.Reader {
	readers := make([]io.Reader, 0, len(st.extents)+len(st.tail))
	for _, e := range st.extents {
		readers = append(readers, io.NewSectionReader(sp.file, e.offset, e.size))
	}
	for _, chunk := range st.tail {
		readers = append(readers, bytes.NewReader(chunk))
	}
	return io.MultiReader(readers...)
}

func (sp *spool) close() {
	if sp.file != nil {
		sp.file.Close()
	}
	*sp = spool{}
}
