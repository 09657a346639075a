package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
)

// This file serves fetches. Read copies no records: it finds a byte range of whole batches in one segment, and returns
// it with the open file, so that the broker can send it with sendfile.
//
// A read holds no lock during its I/O, so the log can change under it. For example, it may find byte 8192 in the index
// just before a truncation puts other batches there. Log.gen, the log's generation, changes whenever segments are
// truncated, removed or replaced. A read notes it at the start, and starts over if it has changed by the end.

// Chunk is a byte range of a segment file that contains only complete batches. The file stays open
// until Close. The zero Chunk is empty.
//
// If the log is truncated before the bytes are read, reads end early. This never happens below the
// high watermark.
type Chunk struct {
	h    *handle
	s    *segment
	src  Source // replaces h and s in a chunk that is not from a log
	off  int64
	n    int64
	next model.Offset // an offset after the chunk's last batch; see OffsetAfter
	gen  uint32       // the log's generation at the time of the read
	more bool         // a larger maxBytes would have returned more data; see More

	competes bool // see Competes
	preloads bool // see Preloads
}

// Source holds the bytes of a chunk that does not come from a Log.
type Source interface {
	io.ReaderAt
	// OSFile returns the file to pass to sendfile, or nil if there is none.
	OSFile() *os.File
	// Release is called once, when the chunk is closed.
	Release()
}

// NewChunk returns a chunk of the n bytes of src at off, which must be complete batches. Of a Log's
// methods, only OffsetAfter takes it. src may be nil if n is 0.
func NewChunk(src Source, off, n int64, more bool) Chunk {
	return Chunk{src: src, off: off, n: n, more: more}
}

// Len returns the size of the chunk in bytes.
func (c *Chunk) Len() int64 { return c.n }

// More reports whether Read would have returned more data with a larger maxBytes. It can be true
// for an empty chunk.
func (c *Chunk) More() bool { return c.more }

// Competes reports whether reading the chunk may delay syncs: its records are old, and the disk has writers.
func (c *Chunk) Competes() bool { return c.competes }

// Preloads reports whether the sender of the chunk should pass each piece of its file to vfs.Preload first: its records
// are old, and the disk has producers.
func (c *Chunk) Preloads() bool { return c.preloads }

// ReadAt reads from position off of the chunk.
func (c *Chunk) ReadAt(p []byte, off int64) (int, error) {
	if off < 0 || off >= c.n {
		return 0, io.EOF
	}
	short := int64(len(p)) > c.n-off
	if short {
		p = p[:c.n-off]
	}
	var n int
	var err error
	if c.h != nil {
		n, err = c.h.f.ReadAt(p, c.off+off)
	} else {
		n, err = c.src.ReadAt(p, c.off+off)
	}
	if err == nil && short {
		err = io.EOF
	}
	return n, err
}

// File returns the file and position to pass to sendfile. f is nil if the chunk is empty, is not
// backed by an OS file, or ends in the segment's tail in memory. It must not be used after Close.
func (c *Chunk) File() (f *os.File, off int64) {
	switch {
	case c.h != nil && c.h.f.IsWritten(c.off+c.n):
		return c.h.f.OSFile(), c.off
	case c.src != nil:
		return c.src.OSFile(), c.off
	}
	return nil, 0
}

// Close releases the file. It is a no-op on a closed or zero Chunk.
func (c *Chunk) Close() {
	switch {
	case c.h != nil:
		c.h.unpin()
	case c.src != nil:
		c.src.Release()
	default:
		return
	}
	*c = Chunk{}
}

// hint caches a file position: the batch with this offset, or the first batch after it, starts at
// pos in the segment. Hints let sequential reads, and read limits at the end of recent writes, skip
// the index lookup.
type hint struct {
	offset model.Offset
	pos    int64
	s      *segment

	// last means that offset is the batch's last offset, taken from the offset index. The batch's
	// base offset is unknown.
	last bool
}

// hints is a ring buffer of the most recent hints.
type hints struct {
	at   [16]hint
	next int
}

func (l *Log) hintLocked(h hint) {
	if l.hints == nil {
		l.hints = &hints{}
	}
	l.hints.at[l.hints.next] = h
	l.hints.next = (l.hints.next + 1) % len(l.hints.at)
}

// findHintLocked returns the hint for exactly this offset, or else the nearest hint whose batch may
// contain it.
func (l *Log) findHintLocked(s *segment, offset model.Offset) (near hint, ok bool) {
	if l.hints == nil {
		return hint{}, false
	}
	for i := range l.hints.at {
		switch h := &l.hints.at[i]; {
		case h.s != s:
		case !h.last && h.offset == offset:
			return *h, true
		case h.last && h.offset >= offset && (!ok || h.offset < near.offset):
			near = *h
			ok = true
		}
	}
	return near, ok
}

// errMoved means that segments were truncated, removed or replaced during an operation, so its result is invalid.
var errMoved = errors.New("log was truncated during the read")

// Read returns up to maxBytes of complete batches, starting with the batch that contains from and
// ending at or before limit. If minOne is set, the first batch is returned even if it exceeds
// maxBytes. Unlike Kafka, Read does not fill maxBytes with a partial batch, which clients would
// discard and fetch again.
//
// A chunk never spans segments, so it may be shorter than the available data. A long chunk may also
// omit small batches that would just fit (see chunkEnd). The chunk is empty if from >= limit or
// limit is inside the first batch, and, without minOne, while file descriptors are scarce. A chunk
// ends before lost records.
//
// Read returns a *RangeError if from is outside [start, end], and ErrCorrupt if the first record from
// there on is lost or its segment is corrupt.
func (l *Log) Read(from, limit model.Offset, maxBytes int64, minOne bool) (Chunk, error) {
	for range maxRetries {
		c, err := l.read(from, limit, maxBytes, minOne)
		// After a move to another log directory or a repair, a new Log has the records.
		if next := l.next.Load(); next != nil && err != nil {
			return next.Read(from, limit, maxBytes, minOne)
		}
		if !errors.Is(err, errMoved) && !errors.Is(err, fs.ErrNotExist) {
			return c, err
		}
		l.waitTruncation()
	}
	return Chunk{}, fmt.Errorf("reading %s at %d: %w", l.dir, from, errMoved)
}

// OffsetAfter returns the offset at which to continue after a chunk that Read returned for the offset from. If
// a batch of the chunk is unreadable, the result is at or before that batch.
func (l *Log) OffsetAfter(c *Chunk, from model.Offset) model.Offset {
	if !c.more && c.src == nil {
		return c.next
	}
	// c.next is unknown or not exact here. The chunk may end at an index entry, whose offset can belong to a much later
	// batch: the followers of older versions of Apache Kafka wrote one entry for a whole fetch response (KAFKA-806). So
	// take the offset from the chunk's own headers.
	buf := l.disk.bufs.Get().(*[]byte)
	defer l.disk.bufs.Put(buf)
	headers := sequential{f: c.src, buf: *buf}
	if c.h != nil {
		headers.f = c.h.f
	}
	_ = headers.scan(c.off, c.off+c.n, func(b batch.Batch, _ int64) bool {
		from = b.NextOffset()
		return true
	})
	return from
}

// maxRetries limits the attempts of a read that races with truncations.
const maxRetries = 8

// read makes one attempt of Read.
func (l *Log) read(from, limit model.Offset, maxBytes int64, minOne bool) (Chunk, error) {
	if !l.alive.Load() {
		return Chunk{}, ErrClosed
	}
	l.mu.Lock()
	gen := l.gen
	start := model.Offset(l.start.Load())
	end := model.Offset(l.end.Load())
	if from < start || from > end {
		l.mu.Unlock()
		return Chunk{}, &RangeError{Offset: from, Start: start, End: end}
	}
	limit = min(limit, end)
	i := l.findLocked(from)
	l.mu.Unlock()
	loss := l.loss.Load()
	if loss == nil {
		return l.readFrom(gen, i, from, limit, maxBytes, minOne)
	}

	// The log has lost records to corruption (lost_offsets.go). Stop before the empty batches that stand in for them.
	intact, err := loss.readable(from, limit)
	if err != nil {
		return Chunk{}, err
	}
	c, err := l.readFrom(gen, i, from, intact, maxBytes, minOne)
	// There may be no batch between from and the lost records. An empty chunk would make the reader ask for the same
	// offset for ever, so report the loss.
	if foundNothing := err == nil && c.n == 0 && !c.more; foundNothing && intact < limit {
		c.Close()
		_, err = loss.readable(intact, limit)
		return Chunk{}, err
	}
	return c, err
}

// readFrom reads from the i-th segment of generation gen. If that segment has no batch at or after from, it continues
// with the next segments.
func (l *Log) readFrom(gen uint32, i int, from, limit model.Offset, maxBytes int64, minOne bool) (Chunk, error) {
	// Each chunk keeps a file open until it is sent. When descriptors run low, a fetch of many partitions gets data
	// only for the first of them, so that writers can still open their files.
	if !minOne && (maxBytes <= 0 || l.disk.files.few()) {
		return Chunk{more: from < limit}, nil
	}
	for from < limit {
		v, ok := l.viewAt(gen, i)
		if !ok {
			return Chunk{}, errMoved
		}
		c, err := l.readSegment(v, from, limit, maxBytes, minOne)
		if err != nil {
			l.waitTruncation() // the error may come from a concurrent truncation
		}
		switch {
		case err != nil && l.changedSince(gen):
			return Chunk{}, errMoved
		case err != nil:
			return Chunk{}, l.readError(v.s, fmt.Errorf("reading %s at %d: %w", l.dir, from, err))
		case l.changedSince(gen):
			c.Close()
			return Chunk{}, errMoved
		case c.n > 0 || c.more || v.next >= limit:
			return c, nil
		}
		i++ // compaction removed this offset and the rest of the segment
	}
	return Chunk{}, nil
}

// changedSince reports whether the log's generation is no longer gen.
func (l *Log) changedSince(gen uint32) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.gen != gen
}

// view is a point-in-time snapshot of a segment's bounds.
type view struct {
	s    *segment
	size int64
	next model.Offset // base of the next segment, or the log's end
	gen  uint32       // the log's generation when the view was taken
}

// viewAt returns a view of the i-th segment. ok is false if there is no such segment or the segment
// list has changed since generation gen.
func (l *Log) viewAt(gen uint32, i int) (v view, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.gen != gen || i >= len(l.segments) {
		return view{}, false
	}
	v = view{s: l.segments[i], size: l.segments[i].size, next: model.Offset(l.end.Load()), gen: gen}
	if i+1 < len(l.segments) {
		v.next = l.segments[i+1].base
	}
	return v, true
}

// readSegment implements Read for a single segment.
func (l *Log) readSegment(v view, from, limit model.Offset, maxBytes int64, minOne bool) (c Chunk, err error) {
	h, err := l.acquire(&v.s.file, v.s.base, format.LogSuffix, 0)
	if err != nil {
		return Chunk{}, err
	}
	// A chunk that is returned takes over the pin, and releases it in Close.
	defer func() {
		if c.h == nil {
			h.unpin()
		}
	}()
	preloads := l.chooseReadAhead(h, from)
	pos, err := l.locate(v, h, from)
	if err != nil {
		return Chunk{}, err
	}

	// The chunk ends at the end of the segment, at limit or after maxBytes, whichever comes first.
	end := hint{offset: min(limit, v.next), pos: v.size, s: v.s}
	if limit < v.next {
		if end.pos, err = l.locate(v, h, limit); err != nil {
			return Chunk{}, err
		}
	}
	more := end.pos-pos > max(0, maxBytes)
	if more {
		if end, err = l.chunkEnd(v.s, h, pos, end.pos, maxBytes, minOne); err != nil {
			return Chunk{}, err
		}
	}
	if end.pos <= pos {
		return Chunk{more: more}, nil
	}
	l.mu.Lock()         // cache the position for the reader's next fetch
	if l.gen == v.gen { // otherwise the hint may point to truncated data
		l.hintLocked(end)
	}
	l.mu.Unlock()
	c = Chunk{h: h, s: v.s, off: pos, n: end.pos - pos, next: end.offset, gen: v.gen, more: more}
	c.competes = l.competes(from)
	c.preloads = preloads
	return c, nil
}

// longChunk is the chunk size from which the end of a chunk is found with the index alone. The
// kernel treats a header read that far ahead as random access and disables readahead, which reduced
// the throughput of reads outside the page cache to 60%.
const longChunk = 128 << 10

// chunkEnd returns the end of the batches in [pos, size) that fit into most bytes. With minOne, the
// first batch always counts as fitting. A long chunk ends at an index entry, which omits at most
// about index.interval.bytes.
func (l *Log) chunkEnd(s *segment, h *handle, pos, size, most int64, minOne bool) (hint, error) {
	end, err := l.lookupBatch(s, format.IndexPos, pos+most)
	if err != nil || end.pos-pos >= max(longChunk, most/2) {
		return end, err
	}
	// The index entry alone would give a short chunk, so read the headers from there to find the exact end.
	err = l.scan(h, max(pos, end.pos), size, func(b batch.Batch, at int64) bool {
		after := at + batch.LengthEnd + int64(b.Length())
		fits := after-pos <= most
		if fits || minOne && at == pos {
			end = hint{offset: b.NextOffset(), pos: after, s: s}
		} else {
			end = hint{offset: b.BaseOffset(), pos: at, s: s}
		}
		return fits
	})
	return end, err
}

// lookupBatch returns the last entry of a segment's offset index whose key is at most target. Its
// position is 0 if there is no such entry.
func (l *Log) lookupBatch(s *segment, key func([]byte) int64, target int64) (hint, error) {
	buf := l.disk.bufs.Get().(*[]byte)
	defer l.disk.bufs.Put(buf)
	e := (*buf)[:format.IndexEntrySize]
	ok, err := l.lookup(s, &s.index, format.IndexSuffix, format.IndexEntrySize, key, target, e)
	if err != nil || !ok {
		return hint{}, err
	}
	return hint{offset: s.base + model.Offset(format.IndexOffset(e)), pos: format.IndexPos(e), s: s, last: true}, nil
}

// scan calls f for each batch in [pos, size) until f returns false. The Batch passed to f contains
// only the header.
func (l *Log) scan(h *handle, pos, size int64, f func(b batch.Batch, pos int64) (more bool)) error {
	buf := l.disk.bufs.Get().(*[]byte)
	defer l.disk.bufs.Put(buf)
	r := sequential{f: h.f, buf: *buf}
	return r.scan(pos, size, f)
}

// scan implements Log.scan and keeps its buffer for the next call. It reads ahead only after a
// small batch, because copying the records of large batches costs more than another system call.
func (r *sequential) scan(pos, size int64, f func(b batch.Batch, pos int64) (more bool)) error {
	// glance is the number of bytes to read for one header. After a batch of less than small bytes, a whole buffer is
	// read, because it probably holds several more headers.
	const (
		glance = 256
		small  = 4 << 10
	)
	for ahead := int64(glance); pos < size; {
		head, err := r.at(pos, batch.HeaderSize, min(size, pos+ahead))
		if err != nil {
			return err
		}
		n, err := batch.Peek(head)
		if err != nil {
			return err
		}
		if int64(n) > size-pos {
			return fmt.Errorf("%w: batch of %d bytes at position %d does not fit a segment of %d bytes",
				format.ErrCorrupt, n, pos, size)
		}
		if !f(batch.Batch(head), pos) {
			return nil
		}
		pos = pos + int64(n)
		ahead = glance
		if n < small {
			ahead = scanBuffer
		}
	}
	return nil
}

// readBatch reads the whole batch at pos.
func (l *Log) readBatch(h *handle, pos, size int64) (batch.Batch, error) {
	var head [batch.LengthEnd]byte
	if _, err := h.f.ReadAt(head[:], pos); err != nil {
		return nil, err
	}
	n := int64(int32(binary.BigEndian.Uint32(head[8:]))) + batch.LengthEnd
	if n < batch.HeaderSize || n > size-pos {
		return nil, fmt.Errorf("%w: batch of %d bytes at position %d does not fit a segment of %d bytes",
			format.ErrCorrupt, n, pos, size)
	}
	b := make([]byte, n)
	_, err := h.f.ReadAt(b, pos)
	return b, err
}
