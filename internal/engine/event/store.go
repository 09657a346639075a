package event

import (
	"encoding/binary"
	"fmt"
	"reflect"

	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/engine/store"
	"ottla.dev/ottla/internal/engine/topology"
)

// This file gives the operators access to the durable stores of their task. These stores hold bytes, and a timestamp
// for each entry. Rows puts a cache of decoded values in front of a store, so that 1,000 updates of a key between two
// commits cost one read and one write. Timers uses a store as a queue that is ordered by due time, and so survives a
// restart. Both are built on timestampedStore.

// timestampedStore adapts a store of a task to store.Store. That interface has no timestamps, so each value starts with
// the timestamp of its entry.
type timestampedStore struct {
	scope      *Scope
	name       string
	store      topology.Store
	key, value []byte // reused buffers
	// If sealed is set, Get reports a key above highest as missing, without a lookup. Rows seals its store whenever its
	// cache is empty. Every key that is added afterwards stays in the cache until the next seal, so Get is never called
	// for it. Ascending keys, such as new windows, thus cost no read.
	sealed  bool
	highest string
	expired string // all keys below this key have been expired
	err     error  // the error of Clear
}

// open returns a store of the task. Clear cannot return an error, so the next Flush reports it.
func (s *Scope) open(name string) *timestampedStore {
	store := &timestampedStore{scope: s, name: name, store: s.Context.Store(name)}
	s.flushers = append(s.flushers, func() error { return store.err })
	return store
}

// schedule opens a store of timers.
func (s *Scope) schedule(name string) *engine.Schedule {
	return &engine.Schedule{Store: s.open(name), Next: engine.Start}
}

func (s *timestampedStore) stamp(value []byte, t int64) string {
	s.value = append(store.AppendTime(s.value[:0], t), value...)
	return string(s.value)
}

func (s *timestampedStore) Get(key string) (string, bool, error) {
	if s.sealed && key > s.highest {
		return "", false, nil
	}
	s.key = append(s.key[:0], key...)
	value, t, found, err := s.store.Get(s.key)
	if !found {
		return "", false, err
	}
	return s.stamp(value, t), true, err
}

func (s *timestampedStore) Put(key, value string) error {
	s.key = append(s.key[:0], key...)
	s.value = append(s.value[:0], value[store.TimeSize:]...)
	return s.store.Put(s.key, s.value, store.ReadTime(value))
}

func (s *timestampedStore) Delete(key string) error {
	s.key = append(s.key[:0], key...)
	return s.store.Delete(s.key, s.scope.time)
}

func (s *timestampedStore) Scan(from, to string, f func(key, value string) (bool, error)) error {
	s.key = append(append(s.key[:0], from...), to...) // the store copies the bounds, so f may reuse the buffer
	return s.store.Scan(s.key[:len(from)], s.key[len(from):], func(key, value []byte, t int64) (bool, error) {
		return f(string(key), s.stamp(value, t))
	})
}

func (s *timestampedStore) ReverseScan(from, to string, f func(key, value string) (bool, error)) error {
	return s.store.ReverseScan([]byte(from), []byte(to), func(key, value []byte, t int64) (bool, error) {
		return f(string(key), s.stamp(value, t))
	})
}

func (s *timestampedStore) Clear() {
	if s.err == nil {
		s.err = s.store.DeleteRange(nil, nil, s.scope.time)
	}
}

// seal notes the highest key in the store. The cache in front of the store must be empty.
func (s *timestampedStore) seal() error {
	s.sealed = true
	s.highest = ""
	return s.store.ReverseScan(nil, nil, func(key, _ []byte, _ int64) (bool, error) {
		s.highest = string(key)
		return false, nil
	})
}

// minSegment is the least width of the ranges of time in which entries expire.
const minSegment = 60_000

// expire removes the entries whose keys start with a time before t, rounded down to a segment.
func (s *timestampedStore) expire(t int64) error {
	// The end of a bounded run expires nothing, so its results stay readable.
	if t <= 0 || t == engine.End {
		return nil
	}
	from := s.expired
	to := store.TimeKey("", engine.Floor(t, minSegment))
	if to <= from {
		return nil
	}
	s.expired = to
	// DeleteRange logs a tombstone for each entry, whereas Expire only removes the entries locally.
	if s.scope.Replay {
		return s.store.DeleteRange([]byte(from), []byte(to), s.scope.time)
	}
	return s.store.Expire([]byte(from), []byte(to))
}

// decodeRow decodes a value of a timestampedStore.
func decodeRow[V any](f *Format[V], storeName, data string) (r row[V], err error) {
	if r.value, err = f.Parse([]byte(data[store.TimeSize:])); err != nil {
		return r, fmt.Errorf("store %q: %w", storeName, err)
	}
	r.time = store.ReadTime(data)
	return r, nil
}

// write encodes a value, and stores it without a cache.
func write[V any](s *timestampedStore, f *Format[V], key string, r row[V]) (err error) {
	if s.value, err = f.Append(s.value[:0], r.value); err != nil {
		return topology.Fault{Err: fmt.Errorf("store %q: cannot encode %T: %w", s.name, r.value, err)}
	}
	s.key = append(s.key[:0], key...)
	return s.store.Put(s.key, s.value, r.time)
}

// delimit returns a key with its length in front. Otherwise a scan for the entries of key "a" would also find the
// entries of "ab".
func delimit(key []byte) string {
	var buf [64]byte // on the stack, so that a short key costs one allocation
	return string(append(binary.BigEndian.AppendUint32(buf[:0], uint32(len(key))), key...))
}

// lengthSize is the length of the prefix that delimit adds.
const lengthSize = 4

// row is a value with the time of its last change.
type row[V any] struct {
	value V
	time  int64
}

// Rows is a key-value store of a task, whose values stay decoded in a write-back cache.
type Rows[V any] struct {
	store  *timestampedStore
	cache  *store.Cache[row[V]]
	sizer  cacheSizer
	format Format[V]
	size   int // the bytes of a V, without the memory that it points to
}

// NewRows opens a store of the task.
func NewRows[V any](s *Scope, name string, f Format[V]) *Rows[V] {
	r := &Rows[V]{store: s.open(name), format: f, size: int(reflect.TypeFor[V]().Size())}
	r.cache = store.NewCache(s.env.Budget.NewShare(), r.store,
		func(dst []byte, v *row[V]) ([]byte, error) {
			data, err := f.Append(store.AppendTime(dst, v.time), v.value)
			if err != nil {
				return nil, topology.Fault{Err: fmt.Errorf("store %q: cannot encode %T: %w", name, v.value, err)}
			}
			return data, nil
		},
		func(data string, v *row[V]) (_ int, err error) {
			*v, err = decodeRow(&f, name, data)
			return r.size + len(data), err
		})
	s.flushers = append(s.flushers, r.cache.Flush)
	return r
}

// beginAccess empties the cache if it is full. This happens before an access and not after it, so that the entry which
// the caller then gets stays valid.
func (r *Rows[V]) beginAccess() error {
	if !r.store.sealed || r.sizer.full(r.cache.Share) {
		r.sizer.adapt(len(r.cache.Entries))
		if err := r.cache.Empty(); err != nil {
			return err
		}
		if err := r.store.seal(); err != nil {
			return err
		}
	}
	r.sizer.accesses++
	return nil
}

// entry returns the entry of a key, which is valid until the next call.
func (r *Rows[V]) entry(key []byte) (*store.CacheEntry[row[V]], error) {
	if err := r.beginAccess(); err != nil {
		return nil, err
	}
	return r.cache.Get(key)
}

// replace sets the value of a key without reading its earlier value from the store.
func (r *Rows[V]) replace(key []byte, v V, t int64, size int) error {
	if err := r.beginAccess(); err != nil {
		return err
	}
	r.set(r.cache.GetUnread(key), v, t, size)
	return nil
}

// set changes an entry. size estimates the memory of the value until it is encoded.
func (r *Rows[V]) set(e *store.CacheEntry[row[V]], v V, t int64, size int) {
	e.Value = row[V]{v, t}
	size += r.size
	if size > e.Size {
		r.cache.Grow(e, size-e.Size)
	}
	r.cache.Touch(e, true)
}

func (r *Rows[V]) remove(e *store.CacheEntry[row[V]]) {
	e.Value = row[V]{}
	r.cache.Touch(e, false)
}

// Get returns a copy of a key's value that the caller may modify.
func (r *Rows[V]) Get(key []byte) (v V, found bool, err error) {
	e, err := r.entry(key)
	if err != nil || !e.Present {
		return v, false, err
	}
	v, err = r.format.Private(e.Value.value)
	return v, err == nil, err
}

// Put sets the value of a key, which must not be modified afterwards.
func (r *Rows[V]) Put(key []byte, v V, t int64) error { return r.replace(key, v, t, 0) }

// Delete removes a key.
func (r *Rows[V]) Delete(key []byte, t int64) error {
	e, err := r.entry(key)
	if err == nil {
		r.store.scope.time = t
		r.remove(e)
	}
	return err
}

// Scan calls f for the keys in [from, to) in order. An empty to means no bound. f may change the store.
func (r *Rows[V]) Scan(from, to string, f func(key string, v V, t int64) (more bool, err error)) error {
	// The cache has no order, so scan the store after bringing it up to date.
	if err := r.cache.Flush(); err != nil {
		return err
	}
	return r.store.Scan(from, to, func(key, data string) (bool, error) {
		v, err := decodeRow(&r.format, r.store.name, data)
		if err != nil {
			return false, err
		}
		return f(key, v.value, v.time)
	})
}

// Timers is a durable set of keys, each with a time at which it is due.
type Timers struct {
	scope    *Scope
	schedule *engine.Schedule
}

// NewTimers opens a store of the task.
func NewTimers(s *Scope, name string) Timers { return Timers{s, s.schedule(name)} }

// Set adds a timer.
func (t Timers) Set(due int64, key string) error {
	t.schedule.Expect(due)
	// The value is empty, apart from the time that every value of a timestampedStore starts with.
	return t.schedule.Put(store.TimeKey("", due)+key, store.TimeKey("", t.scope.time))
}

// Cancel removes a timer.
func (t Timers) Cancel(due int64, key string) error {
	return t.schedule.Delete(store.TimeKey("", due) + key)
}

// Fire removes the timers that are due, and calls f for each in the order of their times and keys. f
// must not change the timers.
func (t Timers) Fire(now int64, f func(due int64, key string) error) error {
	if now == engine.Start {
		return nil
	}
	return t.schedule.Drain(now, func(timer, _ string) error {
		return f(store.ReadTime(timer), timer[store.TimeSize:])
	})
}

// Pop removes and returns the first timer, if it is due. Unlike with Fire, the caller may set timers while it handles a
// timer.
func (t Timers) Pop(now int64) (due int64, key string, found bool, err error) {
	s := t.schedule
	if now < s.Next || now == engine.Start {
		return 0, "", false, nil
	}
	from := store.TimeKey("", s.Next)
	s.Next = engine.End
	// Read only the first timer, and remember its time, so that calls before that time need no scan.
	err = s.Scan(from, "", func(timer, _ string) (bool, error) {
		due = store.ReadTime(timer)
		key = timer[store.TimeSize:]
		s.Next = due
		found = due <= now
		return false, nil
	})
	if err == nil && found {
		err = t.Cancel(due, key)
	}
	return due, key, found, err
}
