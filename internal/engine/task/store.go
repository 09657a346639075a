package task

import (
	"bytes"
	"fmt"
	"unsafe"

	"github.com/tidwall/btree"

	"ottla.dev/ottla/internal/engine/topology"
)

// If a task wrote straight to its local database, an aborted transaction would leave a count of 8 on disk while the
// changelog has 7, and the store would have to be rebuilt. So a Store collects the writes of a transaction in memory,
// and reads merge them with the committed entries in a Base. At a commit, log sends the writes to the changelog, and
// only after the commit does Apply pass them to the database. An abort simply discards the Store.

// A Base has the committed entries of a store. They do not change while a cursor is open.
type Base interface {
	// Get returns a value that is valid until the next Get.
	Get(key []byte) (value []byte, time int64, found bool, err error)
	// Cursor returns a cursor before the first entry of [from, to), or the last if reverse is set. An
	// empty to means no bound. Several cursors may be open.
	Cursor(from, to []byte, reverse bool) Cursor
}

// A Cursor iterates over a Base.
type Cursor interface {
	// Next returns the next entry, which is valid until the next call.
	Next() (key, value []byte, time int64, ok bool)
	// Close returns the error that ended the iteration, if any.
	Close() error
}

// A Writer changes the committed entries of a store. It copies the bytes.
type Writer interface {
	// Set sets an entry, or deletes it if value is nil.
	Set(key, value []byte, time int64) error
	// DeleteRange deletes the entries in [from, to). An empty to means no bound.
	DeleteRange(from, to []byte) error
}

// A Store is a topology.Store that keeps the writes since the last commit in memory, over a Base.
type Store struct {
	spec     *topology.StoreSpec
	base     Base
	readOnly bool
	failed   error // the first error of DeleteRange, which fails the next commit

	writes  []write                  // in the order of the first write to each key
	index   btree.Map[string, int32] // into writes; the keys point into the arena
	expired []keyRange               // ranges that have expired since the last commit, but are still in the base
	version int                      // changes with the index, so that a scan notices new keys from its visitor
	arena   arena
}

type write struct {
	key, value []byte // a nil value is a deletion; a nil key means that Expire has dropped the write
	time       int64
}

type keyRange struct{ from, to []byte }

func (r keyRange) contains(key []byte) bool {
	return bytes.Compare(key, r.from) >= 0 && (len(r.to) == 0 || bytes.Compare(key, r.to) < 0)
}

// NewReader returns a store that rejects writes.
func NewReader(name string, base Base) *Store {
	return &Store{spec: &topology.StoreSpec{Name: name}, base: base, readOnly: true}
}

// view returns b as a string without a copy. b must not change while the string is in use.
func view(b []byte) string {
	return unsafe.String(unsafe.SliceData(b), len(b)) //nolint:gosec // the arena is reset only together with the index
}

// hidden reports whether a committed entry has expired since the last commit.
func (s *Store) hidden(key []byte) bool {
	for _, r := range s.expired {
		if r.contains(key) {
			return true
		}
	}
	return false
}

// Get implements topology.Reader.
func (s *Store) Get(key []byte) (value []byte, time int64, found bool, err error) {
	if i, ok := s.index.Get(view(key)); ok {
		if w := &s.writes[i]; w.value != nil {
			return w.value, w.time, true, nil
		}
		return nil, 0, false, nil
	}
	if s.hidden(key) {
		return nil, 0, false, nil
	}
	return s.base.Get(key)
}

// Put implements topology.Store.
func (s *Store) Put(key, value []byte, time int64) error {
	if s.readOnly {
		return s.errReadOnly()
	}
	s.set(key, s.arena.copy(value), time)
	return nil
}

// Delete implements topology.Store.
func (s *Store) Delete(key []byte, time int64) error {
	if s.readOnly {
		return s.errReadOnly()
	}
	s.set(key, nil, time)
	return nil
}

func (s *Store) errReadOnly() error { return fmt.Errorf("store %q is read-only", s.spec.Name) }

func (s *Store) set(key, value []byte, time int64) {
	time = max(time, 0) // a record cannot have a negative timestamp
	// Overwrite an earlier write to the key, so that only its last value reaches the changelog.
	if i, ok := s.index.Get(view(key)); ok {
		s.writes[i].value = value
		s.writes[i].time = time
		return
	}
	key = s.arena.copy(key)
	s.index.Set(view(key), int32(len(s.writes)))
	s.writes = append(s.writes, write{key, value, time})
	s.version++
}

// DeleteRange implements topology.Store.
func (s *Store) DeleteRange(from, to []byte, time int64) error {
	err := s.Scan(from, to, func(key, _ []byte, _ int64) (bool, error) { return true, s.Delete(key, time) })
	// The range may be half deleted, and a caller such as Clear cannot return the error. Prevent the commit.
	if s.failed == nil {
		s.failed = err
	}
	return err
}

// Expire implements topology.Store.
func (s *Store) Expire(from, to []byte) error {
	if s.readOnly {
		return s.errReadOnly()
	}
	if len(to) > 0 && bytes.Compare(from, to) >= 0 {
		return nil
	}
	r := keyRange{s.arena.copy(from), s.arena.copy(to)}
	// Uncommitted writes in the range are dropped, and so never logged.
	for i := s.seek(r, nil, false); i >= 0; i = s.seek(r, nil, false) {
		s.index.Delete(view(s.writes[i].key))
		s.writes[i] = write{}
	}
	s.version++

	for i := range s.expired {
		// Every read checks all ranges, so keep them few. A new range usually repeats or continues an earlier range.
		if old := &s.expired[i]; old.contains(from) || len(old.to) > 0 && bytes.Equal(old.to, from) {
			if len(old.to) > 0 && (len(to) == 0 || bytes.Compare(to, old.to) > 0) {
				old.to = r.to
			}
			return nil
		}
	}
	s.expired = append(s.expired, r)
	return nil
}

// Scan implements topology.Reader.
func (s *Store) Scan(from, to []byte, f topology.Visitor) error { return s.scan(from, to, false, f) }

// ReverseScan implements topology.Reader.
func (s *Store) ReverseScan(from, to []byte, f topology.Visitor) error {
	return s.scan(from, to, true, f)
}

// seek returns the index of the first write in r, in the direction of the scan, or -1. If after is not nil, the search
// starts behind that key.
func (s *Store) seek(r keyRange, after []byte, reverse bool) int32 {
	found := int32(-1)
	pivot := after
	visit := func(key string, i int32) bool {
		// The tree's iteration includes its starting key, but after and r.to are exclusive.
		if after != nil && key == view(after) || reverse && len(r.to) > 0 && key == view(r.to) {
			return true
		}
		if r.contains(s.writes[i].key) {
			found = i
		}
		return false
	}
	switch {
	case !reverse:
		if after == nil {
			pivot = r.from
		}
		s.index.Ascend(view(pivot), visit)
	case after != nil:
		s.index.Descend(view(after), visit)
	case len(r.to) > 0:
		s.index.Descend(view(r.to), visit)
	default:
		s.index.Reverse(visit)
	}
	return found
}

func (s *Store) scan(from, to []byte, reverse bool, f topology.Visitor) (err error) {
	if len(to) > 0 && bytes.Compare(from, to) >= 0 {
		return nil
	}
	// Copy the bounds, because the visitor may reuse the caller's buffers.
	var bounds [128]byte
	both := append(append(bounds[:0], from...), to...)
	r := keyRange{both[:len(from)], both[len(from):]}
	// Start the cursor after an expired range, instead of reading entries only to hide them.
	for _, e := range s.expired {
		if len(e.to) > 0 && e.contains(from) {
			from = e.to
		}
	}
	if len(to) > 0 && bytes.Compare(from, to) > 0 {
		from = to
	}
	c := s.base.Cursor(from, to, reverse)
	// Close the cursor even if the visitor panics, since the caller of an interactive query may recover.
	defer func() {
		closeErr := c.Close()
		if err == nil {
			err = closeErr
		}
	}()
	return s.merge(c, r, reverse, f)
}

// merge visits the entries of the cursor and the writes in r. A write hides the entry with its key. The
// visitor may change the index, so merge holds no iterator on it, and seeks each next write by key.
func (s *Store) merge(c Cursor, r keyRange, reverse bool, f topology.Visitor) error {
	key, value, time, ok := c.Next()
	next := s.seek(r, nil, reverse)
	for ok || next >= 0 {
		// order is negative if the committed entry comes first in the direction of the scan, positive if the write
		// does, and 0 if both have the same key.
		order := -1
		if !ok {
			order = 1
		} else if next >= 0 {
			order = bytes.Compare(key, s.writes[next].key)
			if reverse {
				order = -order
			}
		}
		w := write{key, value, time}
		version := s.version
		if order >= 0 {
			w = s.writes[next]
		}
		// Skip deletions, and committed entries that have expired.
		if w.value != nil && (order >= 0 || !s.hidden(key)) {
			if more, err := f(w.key, w.value, w.time); !more || err != nil {
				return err
			}
		}
		// Find the next write if this write has been used, or if the visitor has added or removed keys.
		if order >= 0 || version != s.version {
			next = s.seek(r, w.key, reverse)
		}
		if order <= 0 {
			key, value, time, ok = c.Next()
		}
	}
	return nil
}

// writeOverhead estimates the bytes of a write and of its entry in the index.
const writeOverhead = 96

// dirtyBytes returns the memory that the uncommitted writes take.
func (s *Store) dirtyBytes() int64 { return s.arena.used + int64(len(s.writes))*writeOverhead }

// Dirty reports whether the store has uncommitted writes.
func (s *Store) Dirty() bool { return len(s.writes)+len(s.expired) > 0 }

// log writes the changelog records of the uncommitted writes.
func (s *Store) log(sink Sink, topic int, partition int32) error {
	var r topology.Record
	buf := make([]byte, 0, 64)
	for _, w := range s.writes {
		if w.key == nil {
			continue
		}
		r.Key = w.key
		r.Value = w.value
		r.Time = w.time
		if s.spec.ChangelogKey != nil {
			buf = s.spec.ChangelogKey(buf[:0], w.key)
			r.Key = buf
		}
		if err := sink.Write(topic, partition, &r); err != nil {
			return err
		}
	}
	return nil
}

// Apply passes the writes to w once they have been committed, and forgets them. They must be in the base before the
// store is next read.
func (s *Store) Apply(w Writer) (err error) {
	// Expired ranges go first. Expire drops the earlier writes in its range, so any remaining write is newer.
	for _, r := range s.expired {
		if err := w.DeleteRange(r.from, r.to); err != nil {
			return err
		}
	}
	s.index.Scan(func(_ string, i int32) bool {
		err = w.Set(s.writes[i].key, s.writes[i].value, s.writes[i].time)
		return err == nil
	})
	s.index.Clear()
	clear(s.writes)
	s.writes = s.writes[:0]
	if s.arena.used < int64(cap(s.writes)) {
		s.writes = nil // the capacity is left over from a burst, and far above the current need
	}
	s.expired = nil
	s.arena.reset()
	return err
}

// An arena holds copies of keys and values until the next commit. It packs them into reusable chunks, which saves an
// allocation for each.
type arena struct {
	full, free [][]byte // the chunks taken since the last reset, and the chunks available for reuse
	chunk      []byte   // the chunk that is being filled
	used       int64    // the bytes copied since the last reset
}

const chunkSize = 16 << 10

// copy returns a copy of b. The copy is never nil, which would mean a deletion.
func (a *arena) copy(b []byte) []byte {
	a.used += int64(len(b))
	if len(b) > chunkSize/8 { // a large value would waste the rest of a chunk
		return bytes.Clone(b)
	}
	if a.chunk == nil || len(b) > cap(a.chunk)-len(a.chunk) {
		if n := len(a.free); n > 0 {
			a.chunk = a.free[n-1]
			a.free = a.free[:n-1]
		} else {
			a.chunk = make([]byte, 0, chunkSize)
		}
		a.full = append(a.full, a.chunk)
	}
	start := len(a.chunk)
	a.chunk = append(a.chunk, b...)
	return a.chunk[start:len(a.chunk):len(a.chunk)]
}

// reset keeps only the chunks that were in use, so memory shrinks with the load.
func (a *arena) reset() { *a = arena{free: a.full} }

// Restore applies a changelog record to the committed entries of a store.
func Restore(spec *topology.StoreSpec, w Writer, r *topology.Record, buf *[]byte) error {
	key := r.Key
	if spec.LocalKey != nil {
		var err error
		if key, err = spec.LocalKey((*buf)[:0], r.Key); err != nil {
			return fmt.Errorf("invalid key at offset %d of the changelog of store %q: %w", r.Offset, spec.Name, err)
		}
		*buf = key
	}
	return w.Set(key, r.Value, r.Timestamp)
}
