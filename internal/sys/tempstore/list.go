package tempstore

import (
	"encoding/binary"
	"path/filepath"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	// extentBytes is the size at which a list writes its buffer.
	extentBytes = 128 << 10
	// listBufferBytes limits the buffers of all lists of a store.
	listBufferBytes = 2 << 20
)

// A List is a sequence of items in a store. It costs far less than a Map, which sorts and merges its files.
type List struct {
	store   *Store
	extents []extent
	buffer  []byte // the items after the last extent, each preceded by its length
}

// An extent is a part of the file that has whole items of one list.
type extent struct {
	offset int64
	size   int
}

// listFile is the file that the lists of a store share.
type listFile struct {
	file     vfs.File // nil until it is needed
	size     int64
	lists    []*List
	buffered int // the capacity of their buffers
}

// NewList returns an empty list.
func (s *Store) NewList() *List {
	l := &List{store: s}
	s.shared.lists = append(s.shared.lists, l)
	return l
}

// Append copies an item to the end of the list.
func (l *List) Append(item []byte) error {
	shared := &l.store.shared
	shared.buffered -= cap(l.buffer)
	l.buffer = append(binary.AppendUvarint(l.buffer, uint64(len(item))), item...)
	shared.buffered += cap(l.buffer)
	switch {
	case shared.buffered > listBufferBytes:
		return shared.releaseBuffers()
	case len(l.buffer) >= extentBytes:
		return l.write()
	}
	return nil
}

func (f *listFile) releaseBuffers() error {
	for _, l := range f.lists {
		if err := l.write(); err != nil {
			return err
		}
		f.buffered -= cap(l.buffer)
		l.buffer = nil
	}
	return nil
}

// write moves the items of the buffer to the file.
func (l *List) write() (err error) {
	s := l.store
	if len(l.buffer) == 0 {
		return nil
	}
	if s.shared.file == nil {
		s.shared.file, err = s.disk.FS.OpenReadWrite(filepath.Join(s.dir, "lists"), vfs.WriteCategoryUnspecified)
	}
	if err == nil {
		_, err = s.shared.file.WriteAt(l.buffer, s.shared.size)
	}
	if err != nil {
		s.disk.Fail(err)
		return s.explain(err)
	}
	l.extents = append(l.extents, extent{s.shared.size, len(l.buffer)})
	s.shared.size += int64(len(l.buffer))
	l.buffer = l.buffer[:0]
	return s.explain(nil)
}

// Scan calls f for each item, in order. f must neither change this list nor retain the item.
func (l *List) Scan(f func(item []byte) error) error {
	if err := l.write(); err != nil {
		return err
	}
	var data []byte
	for _, e := range l.extents {
		data = slices.Grow(data[:0], e.size)[:e.size]
		if n, err := l.store.shared.file.ReadAt(data, e.offset); n < e.size {
			return l.store.explain(err)
		}
		for rest := data; len(rest) > 0; {
			size, start := binary.Uvarint(rest)
			end := start + int(size)
			if err := f(rest[start:end:end]); err != nil {
				return err
			}
			rest = rest[end:]
		}
	}
	return nil
}

// Clear removes all items. Their space on the disk is freed when the store is closed.
func (l *List) Clear() {
	l.extents = nil
	l.buffer = l.buffer[:0]
}
