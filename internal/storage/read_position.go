package storage

import (
	"fmt"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
)

// This file finds the byte position of an offset in a segment, for Log.Read. A consumer that continues where its last
// fetch ended is served from a small cache of recent positions, called hints. Otherwise the sparse offset index gives a
// position a little before the offset, and the batch headers are read from there.
//
// No checksum covers the index or a batch's base offset. If a flipped bit turned the base offset 100 into 612, a search
// for offset 150 could stop at that batch, which is too early. The search therefore checks that the offsets which it
// reads ascend, and reports corruption if they do not.

// locate returns the position of the batch that contains offset, or of the first batch after it. If
// there is none, it returns the segment's size.
func (l *Log) locate(v view, h *handle, offset model.Offset) (int64, error) {
	if offset <= v.s.base {
		return 0, nil
	}
	if pos, ok := l.hinted(v, h, offset); ok {
		return pos, nil
	}
	pos, err := l.indexed(v, offset)
	if err != nil {
		return 0, err
	}
	at := v.size
	skips := false
	err = l.scanInOrder(v, h, pos, func(b batch.Batch, p int64) bool {
		if b.LastOffset() < offset {
			return true
		}
		at = p
		// The index promised a batch that ends at or before offset. If the very first batch starts after offset, the
		// entry is wrong, and the reader would skip records.
		skips = p == pos && pos > 0 && b.BaseOffset() > offset
		return false
	})
	if skips {
		return 0, fmt.Errorf("%w: index of segment %d points past offset %d", format.ErrCorrupt, v.s.base, offset)
	}
	return at, err
}

// scanInOrder is like scan, for a search that relies on the offsets in the headers, which it reads
// without verifying a CRC. It returns an error if a batch that it passed to f overlaps one of its
// neighbours, so it reads one more header after f has returned false.
func (l *Log) scanInOrder(v view, h *handle, pos int64, f func(b batch.Batch, pos int64) (more bool)) error {
	end := v.s.base
	successor := v.next
	more := true
	err := l.scan(h, pos, v.size, func(b batch.Batch, at int64) bool {
		if !more || b.BaseOffset() < end {
			successor = b.BaseOffset()
			return false
		}
		end = b.NextOffset()
		more = f(b, at)
		return true
	})
	if err == nil && successor < end {
		return fmt.Errorf("%w: offset %d follows offset %d in segment %d",
			format.ErrCorrupt, successor, end-1, v.s.base)
	}
	return err
}

// hinted is like locate, but uses only the cached hints.
func (l *Log) hinted(v view, h *handle, offset model.Offset) (pos int64, ok bool) {
	l.mu.Lock()
	near, found := l.findHintLocked(v.s, offset)
	l.mu.Unlock()
	if !found || !near.last {
		return near.pos, found && near.pos <= v.size
	}
	// This hint knows only the last offset of its batch, so read the header to see whether the batch contains offset.
	err := l.scan(h, near.pos, v.size, func(b batch.Batch, _ int64) bool {
		ok = b.BaseOffset() <= offset && offset <= b.LastOffset()
		return false
	})
	return near.pos, ok && err == nil // ignore read errors: the hint may point outside the requested range
}

// indexed uses the offset index to return a position from which to scan for offset. It is the position of a batch that
// ends at or before offset, or 0 if the index has no such batch.
func (l *Log) indexed(v view, offset model.Offset) (int64, error) {
	entry, err := l.lookupBatch(v.s, format.IndexOffset, int64(offset-v.s.base))
	pos := entry.pos
	if err != nil || pos >= 0 && pos <= v.size {
		return pos, err
	}
	l.mu.Lock()
	size := v.s.size
	l.mu.Unlock()
	if pos >= 0 && pos <= size { // the segment grew since the view was taken
		return v.size, nil
	}
	return 0, fmt.Errorf("%w: index of segment %d points to byte %d of %d", format.ErrCorrupt, v.s.base, pos, size)
}
