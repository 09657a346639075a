package file

import (
	"bytes"
	"compress/gzip"
	"errors"
	"hash/crc32"
	"io"
	"math"
	"os"
	"slices"
	"time"
)

const (
	readSize = 64 << 10
	headSize = 1024 // the bytes at the start of a file that identify it
)

// A mark is a position in a file, with a checksum that identifies the file under any name.
type mark struct {
	Position int64 `json:"position"`
	// Head is the CRC-32 of the file's first bytes, up to headSize or Position. It is 0 if unknown.
	Head uint32 `json:"head_crc32,omitempty"`
}

// A tail is the unread part of one file: the one that has the configured name, or a rotated one.
type tail struct {
	mark              // of the first byte of pending
	file     *os.File // nil for a stream
	info     os.FileInfo
	unzipped io.Reader // set if the file is compressed, and positioned after pending
	pending  []byte    // read, but not yet a complete line
	skipping bool      // within a rejected line
	lastRead time.Time // when the file was opened, or last had new bytes
}

func newTail(f *os.File, info os.FileInfo) *tail {
	return &tail{file: f, info: info, lastRead: time.Now()}
}

func (t *tail) close() {
	if t != nil && t.file != nil {
		_ = t.file.Close() // it was only read
	}
}

// readMore appends the file's next bytes to pending, and returns their number.
func (t *tail) readMore() (n int, err error) {
	held := len(t.pending)
	t.pending = slices.Grow(t.pending, readSize)
	space := t.pending[held : held+readSize]
	if t.unzipped != nil {
		n, err = io.ReadAtLeast(t.unzipped, space, 1)
	} else {
		n, err = t.file.ReadAt(space, t.Position+int64(held))
	}
	t.pending = t.pending[:held+n]
	if n > 0 {
		t.lastRead = time.Now()
	}
	if errors.Is(err, io.EOF) {
		return n, nil
	}
	return n, err
}

// seek moves to a mark, and reports whether the file has the content up to it. The zero mark fits every file.
func (t *tail) seek(to mark, compressed bool) bool {
	var content io.Reader = io.NewSectionReader(t.file, 0, math.MaxInt64)
	if compressed {
		var err error
		if content, err = gzip.NewReader(content); err != nil {
			return false
		}
		t.unzipped = content
	}
	head := make([]byte, min(max(to.Position, 0), headSize))
	if _, err := io.ReadFull(content, head); err != nil || crc32.ChecksumIEEE(head) != to.Head {
		return false
	}
	t.mark = to
	if !compressed {
		return t.info.Size() >= to.Position
	}
	_, err := io.CopyN(io.Discard, content, to.Position-int64(len(head)))
	return err == nil
}

// isIntact reports whether the file still starts with the content that has been read.
func (t *tail) isIntact() bool {
	if t.unzipped != nil {
		return true
	}
	sum, err := headSum(t.file, t.Position)
	return err == nil && sum == t.Head
}

// headSum returns the mark.Head of a file that has been read up to a position.
func headSum(f *os.File, position int64) (uint32, error) {
	head := make([]byte, min(max(position, 0), headSize))
	if _, err := f.ReadAt(head, 0); err != nil && !errors.Is(err, io.EOF) {
		return 0, err
	}
	return crc32.ChecksumIEEE(head), nil
}

func (t *tail) consume(b []byte) {
	if missing := headSize - t.Position; missing > 0 {
		t.Head = crc32.Update(t.Head, crc32.IEEETable, b[:min(int64(len(b)), missing)])
	}
	t.Position += int64(len(b))
}

// splitLine returns the length of the first line and the start of the next, which is 0 if the line
// is not complete.
func splitLine(b []byte, final bool) (length, next int) {
	length = bytes.IndexAny(b, "\r\n")
	switch {
	case length < 0:
		length = len(b)
	case b[length] == '\n':
		return length, length + 1
	case length+1 < len(b) && b[length+1] == '\n':
		return length, length + 2
	case length+1 < len(b):
		return length, length + 1
	}
	if final {
		return length, len(b)
	}
	return length, 0
}
