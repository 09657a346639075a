package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"sort"
	"sync/atomic"

	"ottla.dev/ottla/internal/kafka/model"
)

// This file reads and writes a segment's indexes. Without them, a fetch from the middle of a 1 GB segment would have to
// read every batch header before that point. The indexes are sparse: they get an entry for about every
// index.interval.bytes. A lookup returns the last entry at or before its target, and the caller scans the segment from
// there (read_position.go, read_timestamp.go).

// A table is an index file of fixed-size entries in ascending order. Its last entries may exist
// only in memory. They are written in blocks, because an index write per append would double the
// number of system calls.
//
//	NNN.index      8 bytes per entry: relativeOffset int32 | position int32
//	NNN.timeindex 12 bytes per entry: timestamp int64 | relativeOffset int32
//	NNN.txnindex  34 bytes per entry: see txnindex.go
//
// relativeOffset is the offset minus NNN, the segment's base offset. An .index entry holds the last
// offset of a batch and the batch's file position. A .timeindex entry means that no record up to
// that offset has a larger timestamp.
//
// Kafka preallocates the active segment's indexes as sparse files. Ottla's index files are always
// exactly as long as their entries, which Kafka can also read. After a crash, they are rebuilt for
// every segment that may have unsynced data.
type table struct {
	slot atomic.Pointer[handle] // the open file, if any

	// count is the number of entries in the index file, or -1 if it has not been read yet.
	count int32

	// stale means that the file has unsynced entries and is in Log.aux (invariant D2).
	stale bool

	// tail holds the entries not yet written to the file. Owned by the writer, guarded by Log.mu.
	tail []byte
}

const (
	// spillBytes is the size at which the index entries buffered in memory are written to the file.
	spillBytes = 4 << 10

	// searchBytes is how much of the file a search reads at once.
	searchBytes = 1 << 10
)

// entries returns the number of index entries, both in the file and buffered in memory.
func (t *table) entries(size int) int { return max(int(t.count), 0) + len(t.tail)/size }

// searchTail finds the last index entry buffered in memory whose key is at most target.
func (t *table) searchTail(size int, key func([]byte) int64, target int64) ([]byte, bool) {
	n := sort.Search(len(t.tail)/size, func(i int) bool { return key(t.tail[i*size:]) > target })
	if n == 0 {
		return nil, false
	}
	return t.tail[(n-1)*size:][:size], true
}

// searchFile finds the last of a file's first n entries whose key is at most target. It copies that
// entry to entry and returns its index, or -1 if there is none. page is a buffer for reading many
// entries at once, which is cheaper than more system calls.
//
// The first page read is centered on entry near. Positions, offsets and timestamps usually grow
// evenly, so the search interpolates, and falls back to binary search after a few misses.
func searchFile(f io.ReaderAt, n, near int, key func([]byte) int64, target int64, entry, page []byte) (int, error) {
	size := len(entry)
	// Entries before low have keys of at most target. Entries from high on have larger keys.
	low := 0
	high := n
	for guesses := 3; low < high; guesses-- {
		count := min(high-low, len(page)/size)
		from := max(low, min(near-count/2, high-count))
		if _, err := f.ReadAt(page[:count*size], int64(from)*int64(size)); err != nil {
			return -1, err
		}
		i := sort.Search(count, func(i int) bool { return key(page[i*size:]) > target })
		if i > 0 {
			low = from + i
			copy(entry, page[(i-1)*size:])
		}
		if i < count {
			high = from + i
		}
		// Estimate the target's place from how fast the keys grow within this page, or else bisect.
		near = low + (high-low)/2
		if first, last := float64(key(page)), float64(key(page[(count-1)*size:])); guesses > 0 && first < last {
			steps := (float64(target) - first) / (last - first) * float64(count-1)
			near = int(max(0, min(float64(from)+steps, float64(n))))
		}
	}
	return low - 1, nil
}

// lookup finds the last entry whose key is at most target in one of the indexes of s. The caller
// must not hold l.mu, which is taken only to search the tail.
func (l *Log) lookup(
	s *segment, t *table, suffix string, size int, key func([]byte) int64, target int64, entry []byte,
) (bool, error) {
	l.mu.Lock()
	if e, ok := t.searchTail(size, key, target); ok {
		copy(entry, e)
		l.mu.Unlock()
		return true, nil
	}
	n := t.count
	l.mu.Unlock()
	if n < 0 { // stat instead of opening: the index of a small segment is empty
		info, err := l.disk.fs.Stat(l.name(s.base, suffix))
		// Without an index, the caller scans from the start of the segment.
		if errors.Is(err, fs.ErrNotExist) {
			return false, nil
		}
		if err != nil {
			return false, l.disk.readError(err)
		}
		n = l.counted(t, info.Size(), size)
	}
	if n == 0 {
		return false, nil
	}
	h, err := l.acquire(&t.slot, s.base, suffix, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, l.disk.readError(err)
	}
	defer h.unpin()
	page := l.disk.bufs.Get().(*[]byte)
	defer l.disk.bufs.Put(page)
	at, err := searchFile(h.f, int(n), int(h.found.Load()), key, target, entry, (*page)[:searchBytes])
	if err != nil {
		return false, l.disk.readError(fmt.Errorf("reading %s: %w", h.f.Name(), err))
	}
	// Readers mostly move forward, so the next search probably ends on the same page.
	h.found.Store(int32(at))
	return at >= 0, nil
}

// count returns the number of entries in the file, looking it up if unknown. The count is unknown
// only for segments that have not been written to since the log was opened.
func (l *Log) count(t *table, h *handle, size int) (int32, error) {
	bytes, err := h.f.Size()
	if err != nil {
		return 0, l.disk.readError(err)
	}
	return l.counted(t, bytes, size), nil
}

// counted sets the table's entry count, if unknown, from the file size and the entry size, and
// returns the count.
func (l *Log) counted(t *table, bytes int64, size int) int32 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if t.count < 0 {
		t.count = int32(bytes / int64(size))
	}
	return t.count
}

// spill writes the index entries buffered in memory to the index file, creating it if necessary.
// The file is synced later (invariant D2). It is called by the log's writer.
func (l *Log) spill(s *segment, t *table, suffix string, size int) error {
	h, err := l.acquire(&t.slot, s.base, suffix, os.O_CREATE)
	if err != nil {
		return err
	}
	defer h.unpin()
	n, err := l.count(t, h, size)
	if err != nil {
		return err
	}
	if len(t.tail) == 0 {
		return nil
	}
	if _, err := h.f.WriteAt(t.tail, int64(n)*int64(size)); err != nil {
		return err
	}
	l.mu.Lock()
	t.count = n + int32(len(t.tail)/size)
	t.tail = t.tail[:0]
	l.auxLocked(t, h)
	l.mu.Unlock()
	return nil
}

// auxLocked records that an index or snapshot file must be synced before the recovery point passes
// its segment. It pins the file to keep it open until then.
func (l *Log) auxLocked(t *table, h *handle) {
	if t != nil {
		if t.stale { // the file is already in l.aux
			return
		}
		t.stale = true
	}
	l.aux = append(l.aux, auxFile{h.share(), t})
}

// addIndexLocked adds index entries for the batch with this last offset, position and size, if more
// than interval bytes were appended since the previous entry.
func (s *segment) addIndexLocked(last model.Offset, pos, size, interval int64) {
	if s.since > interval {
		if rel, ok := s.relative(last); ok {
			s.index.tail = binary.BigEndian.AppendUint32(s.index.tail, uint32(rel))
			s.index.tail = binary.BigEndian.AppendUint32(s.index.tail, uint32(pos))
		}
		s.addTimeLocked()
		s.since = 0
	}
	s.since += size
}

// addTimeLocked adds a time index entry for the largest timestamp so far, unless the index already has that timestamp.
func (s *segment) addTimeLocked() {
	rel, ok := s.relative(s.maxOffset)
	if s.maxTime <= s.lastTime || !ok {
		return
	}
	s.times.tail = binary.BigEndian.AppendUint64(s.times.tail, uint64(s.maxTime))
	s.times.tail = binary.BigEndian.AppendUint32(s.times.tail, uint32(rel))
	s.lastTime = s.maxTime
}

// noteTime updates the segment's first and largest timestamps with a batch's largest timestamp.
func (s *segment) noteTime(ts int64, last model.Offset) {
	if s.firstTime == noTime && s.size == 0 {
		s.firstTime = ts
	}
	if ts > s.maxTime {
		s.maxTime = ts
		s.maxOffset = last
	}
}
