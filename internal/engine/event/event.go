// Package event has the operators of package streams: tables, aggregations, windows and joins that behave as in Kafka
// Streams.
//
// They differ from the SQL operators of package engine in when they emit. If three records fall into one window, a
// count here emits 1, 2 and 3, whereas package engine waits for the watermark and emits only 3. An operator here also
// judges lateness by stream time, the highest event time that has reached it, unless Policy.Watermarks is set.
//
// An operator is a Flow that writes to the next Flow through an Outlet. All operators of a task share a Scope, which
// opens their stores and saves their clocks with each commit. One goroutine drives them.
//
// To run the main tests of this package:
//
//	go test ./streams
package event

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"sync/atomic"

	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/engine/store"
	"ottla.dev/ottla/internal/engine/topology"
)

// Event is a decoded record, or a change of a table's row. Its key and value must not be modified once it has been
// emitted, because caches and other operators may share them.
type Event[K, V any] struct {
	Key   K
	Value V
	// Old is the value that a change of a table replaces, or nil. See also TableOptions.OmitOld.
	Old *V
	Meta
}

// Meta is the part of an Event that does not depend on its types.
type Meta struct {
	Time int64
	// RawKey and RawValue are the encoded key and value, or nil if they are not known.
	RawKey, RawValue []byte
	Headers          []topology.Header
	// Source is the input record that caused the event. It is nil if the passing of time caused the event, as when a
	// window closes.
	Source *topology.Record
	// NullKey and Null mean that the key or the value is null. In a table, a null value is a tombstone.
	NullKey, Null bool
	// Stale marks a change of a versioned table that is not the key's latest version.
	Stale bool
}

// Derived returns the Meta of a new value for the same key.
func (m Meta) Derived() Meta {
	m.RawValue = nil
	m.Null = false
	return m
}

// Rekeyed returns the Meta of a new value for a new key.
func (m Meta) Rekeyed() Meta { return Meta{Time: m.Time, Headers: m.Headers, Source: m.Source} }

// Flow receives batches of events. It must not modify or retain a batch, or the bytes in its Meta. Its
// error stops the task.
type Flow[K, V any] func(batch []Event[K, V]) error

// Outlet collects an operator's events into batches.
type Outlet[K, V any] struct {
	scope *Scope
	next  Flow[K, V]
	limit int
	batch []Event[K, V]
	olds  []V // holds the values to which the Old fields of batch point; reused, so that Keep seldom allocates
}

// NewOutlet returns an Outlet that writes to next, or discards its events if next is nil.
func NewOutlet[K, V any](s *Scope, next Flow[K, V]) *Outlet[K, V] {
	return &Outlet[K, V]{scope: s, next: next, limit: s.env.Batch}
}

// Add emits an event.
func (o *Outlet[K, V]) Add(e Event[K, V]) error {
	o.batch = append(o.batch, e)
	if len(o.batch) < o.limit {
		return nil
	}
	return o.Flush()
}

// Keep returns a pointer to a copy of v, for the Old field of the next event. The pointer is valid until the next
// Flush.
func (o *Outlet[K, V]) Keep(v V) *V {
	o.olds = append(o.olds, v)
	return &o.olds[len(o.olds)-1]
}

// Flush passes on the collected events.
func (o *Outlet[K, V]) Flush() (err error) {
	if len(o.batch) > 0 && o.next != nil {
		err = o.next(o.batch)
	}
	clear(o.batch)
	clear(o.olds)
	o.batch = o.batch[:0]
	o.olds = o.olds[:0]
	return err
}

var errInterrupted = fmt.Errorf("a step was interrupted: %w", context.Canceled)

// Each returns a Flow that calls f for each event, and then flushes o.
func Each[K, V, K2, V2 any](o *Outlet[K2, V2], f func(*Event[K, V]) error) Flow[K, V] {
	return func(batch []Event[K, V]) error {
		for i := range batch {
			// One record can cause thousands of events, as when it closes windows, and each may meet a slow function.
			if o.scope.interrupt.Load() {
				return errInterrupted
			}
			o.scope.Source = batch[i].Source
			if err := f(&batch[i]); err != nil {
				return err
			}
		}
		return o.Flush()
	}
}

// Format converts keys or values to and from bytes.
type Format[T any] struct {
	Append func(dst []byte, v T) ([]byte, error)
	Decode func(data []byte, v *T) error
	// Mutable is set if copies of a T can share modifiable memory, as with a slice, a map or a pointer.
	Mutable bool
}

// Bytes returns raw if it is not nil, and otherwise encodes v into buf. The result is not nil.
func (f *Format[T]) Bytes(buf *[]byte, raw []byte, v T) ([]byte, error) {
	if raw != nil {
		return raw, nil
	}
	data, err := f.Append((*buf)[:0], v)
	if err != nil {
		return nil, fmt.Errorf("cannot encode %T: %w", v, err)
	}
	if data == nil { // nil would mean null
		data = []byte{}
	}
	*buf = data
	return data, nil
}

// Private returns a copy of v that the caller may modify. A mutable value is copied by encoding and decoding it.
func (f *Format[T]) Private(v T) (T, error) {
	if !f.Mutable {
		return v, nil
	}
	data, err := f.Bytes(new([]byte), nil, v)
	if err != nil {
		return v, err
	}
	return f.Parse(data)
}

// Parse decodes data.
func (f *Format[T]) Parse(data []byte) (v T, err error) {
	if err = f.Decode(data, &v); err != nil {
		err = fmt.Errorf("cannot decode %T: %w", v, err)
	}
	return v, err
}

// ErrNullKey is the cause that is reported for a record that an operator skips because it needs a key.
var ErrNullKey = errors.New("a record with a null key was skipped by a table, an aggregation or a join")

// Policy holds the settings of a Scope.
type Policy struct {
	// Batch is the maximum number of events in a batch.
	Batch int
	// Watermarks makes time follow the calls of Advance only, and not the events.
	Watermarks bool
	// Replay makes the stores of windows log a tombstone for each expired entry. Otherwise changelogs and restores drop
	// entries by the highest time in the store. While old input is replayed, that time can be far ahead of the
	// watermark, so windows that are still open would be dropped.
	Replay bool
	// Fail handles the error of one record. If it returns nil, the record is skipped.
	Fail func(source *topology.Record, cause error) error
}

// Scope holds the state that the operators of one task share: the memory budget of their caches, the steps to run
// before a commit, and counters such as their clocks. The counters are saved in the metadata of the task's committed
// offsets, so a window that has closed stays closed after a restart.
type Scope struct {
	Policy
	Context topology.Context
	// Source is that of the event on which an operator is working. It names the record if a function panics.
	Source *topology.Record

	interrupt *atomic.Bool
	env       engine.Env
	time      int64             // the time of the record that last changed a store; the timestamp of tombstones
	saved     map[uint32]int64  // the counters of the last commit, by the CRC-32 of their names
	counters  map[uint32]*int64 // the counters in use; only they are saved again
	flushers  []func() error    // run in this order before each commit
}

// counterIDSize is the length of a counter's ID in the saved state of a task, which is
//
//	formatVersion | for each counter: CRC-32 of its name | value (varint)
//
// IDs take the place of the names because the state must fit into topology.MaxSaved.
const counterIDSize = 4

// NewScope returns the scope of a task, with the counters of its last commit.
func NewScope(ctx topology.Context, p Policy) (*Scope, error) {
	s := &Scope{Policy: p, Context: ctx, saved: map[uint32]int64{}, counters: map[uint32]*int64{}}
	s.interrupt = ctx.Interrupt()
	// Caches get half of a Budget. No store counts against this budget, so it is doubled.
	s.env = engine.Env{Budget: store.NewBudget(2 * ctx.CacheBytes()), Batch: p.Batch}

	data := ctx.Saved()
	if len(data) == 0 {
		return s, nil
	}
	if data[0] != formatVersion {
		return nil, errFormat
	}
	for data = data[1:]; len(data) > 0; {
		// If the ID is truncated, the slice is empty and Varint fails.
		v, n := binary.Varint(data[min(counterIDSize, len(data)):])
		if n <= 0 {
			return nil, errFormat
		}
		s.saved[binary.BigEndian.Uint32(data)] = v
		data = data[counterIDSize+n:]
	}
	return s, nil
}

// formatVersion is the first byte of all stored values for which Kafka Streams does not define the layout.
const formatVersion = 1

var errFormat = errors.New(
	"unknown format of internal data: it is corrupt, or was written by another application or a newer version")

// Counter returns a pointer to a named number that is saved with each commit. It starts with the value of the last
// commit, or else with initial.
func (s *Scope) Counter(name string, initial int64) *int64 {
	id := crc32.ChecksumIEEE([]byte(name))
	if s.counters[id] == nil {
		if v, ok := s.saved[id]; ok {
			initial = v
		}
		s.counters[id] = &initial
	}
	return s.counters[id]
}

// SavedCounter returns the value of a counter at the last commit, or 0. Unlike Counter, it does not keep the counter.
func (s *Scope) SavedCounter(name string) int64 { return s.saved[crc32.ChecksumIEEE([]byte(name))] }

// Pin saves a checksum of the window parameters of a store, and fails if an earlier run has saved different parameters.
// Stored keys do not include the window's size, so the counts of one-minute windows would otherwise pass for counts of
// five-minute windows.
func (s *Scope) Pin(store string, shape ...int64) error {
	sum := int64(crc32.ChecksumIEEE(fmt.Append(nil, shape)))
	if *s.Counter(store+"/shape", sum) != sum {
		return fmt.Errorf(
			"the windows of %q differ from those of its stored state: give the step a new name, or reset the application",
			store)
	}
	return nil
}

// Flush writes the caches and the counters. It precedes each commit.
func (s *Scope) Flush() error {
	// The task's share of the memory changes as tasks come and go.
	s.env.Budget.SetLimit(2 * s.Context.CacheBytes())
	for _, flush := range s.flushers {
		if err := flush(); err != nil {
			return err
		}
	}

	if len(s.counters) == 0 {
		return nil
	}
	data := []byte{formatVersion}
	// Sorted, so that unchanged counters give the same bytes and Save sees no change.
	for _, id := range slices.Sorted(maps.Keys(s.counters)) {
		data = binary.AppendVarint(binary.BigEndian.AppendUint32(data, id), *s.counters[id])
	}
	if len(data) > topology.MaxSaved {
		return fmt.Errorf(
			"too many windows, joins and timers in one sub-topology (%d bytes of clocks, limit %d): split it with Repartition",
			len(data), topology.MaxSaved)
	}
	return s.Context.Save(data)
}

// later returns the time of a result that an event has computed with a stored row, which is the later of both times. But
// one record from next year must not pass its time on to all later results of its key, which the broker would reject.
func (s *Scope) later(event, stored int64) int64 {
	if stored <= event || !s.Context.Plausible(stored) && s.Context.Plausible(event) {
		return event
	}
	return stored
}

// StreamClock is the time by which one operator closes windows and decides that events are late: the highest event time
// that has reached the operator or, with Policy.Watermarks, the watermark.
type StreamClock struct {
	now        *int64
	watermarks bool
}

// Clock returns the clock of an operator.
func (s *Scope) Clock(name string) StreamClock {
	return StreamClock{s.Counter(name+"/time", engine.Start), s.Watermarks}
}

// Now returns the time, which is Start at first.
func (c StreamClock) Now() int64 { return *c.now }

// Observe notes the time of an event.
func (c StreamClock) Observe(t int64) {
	if !c.watermarks {
		c.Advance(t)
	}
}

// Advance notes a watermark.
func (c StreamClock) Advance(watermark int64) { *c.now = max(*c.now, watermark) }

// keyEncoder encodes the keys of an operator's events.
type keyEncoder[K any] struct {
	scope  *Scope
	format Format[K]
	buf    []byte
}

// of returns the bytes of an event's key, which are valid until the next call. If they are nil, the caller
// skips the event and returns err, which is nil for a null key and for a failure that Policy.Fail tolerates.
// It also makes the event's time the timestamp of the tombstones that follow.
func (k *keyEncoder[K]) of(key K, m *Meta) (data []byte, err error) {
	if m.NullKey {
		k.scope.Context.Bad(ErrNullKey)
		return nil, nil
	}
	k.scope.time = m.Time
	if m.Source == nil {
		k.scope.Context.Unprovoked()
	}
	if data, err = k.format.Bytes(&k.buf, m.RawKey, key); err != nil {
		return nil, k.scope.Fail(m.Source, err)
	}
	return data, nil
}
