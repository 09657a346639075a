package event

import (
	"encoding/binary"

	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/engine/store"
	"ottla.dev/ottla/internal/engine/topology"
)

// A table, like a KTable, has two faces: a Flow of its changes, and a Lookup through which joins read its rows. A
// change carries the old value as well as the new. When a user moves from Oslo to Rome, a count by city needs the old
// value to subtract the user from Oslo.
//
// This file has the operators that store a table: Materialize for the last value of each key, AggregateByKey for an
// aggregate, and Versions for values with their history.

// Found is the result of a Lookup.
type Found[V any] struct {
	Value V
	Time  int64
	OK    bool
}

// Lookup returns a table's row for a key. raw is the encoded key, or nil if the caller does not have it. A versioned
// table returns the row as of a time, or the latest row if asOf is engine.End. Other tables ignore asOf.
type Lookup[K, V any] func(key K, raw []byte, asOf int64) (Found[V], error)

// LookupRows returns the Lookup of a stored table.
func LookupRows[K, V any](rows *Rows[V], keys Format[K]) Lookup[K, V] {
	var buf []byte
	return func(key K, raw []byte, _ int64) (Found[V], error) {
		raw, err := keys.Bytes(&buf, raw, key)
		if err != nil {
			return Found[V]{}, err
		}
		e, err := rows.entry(raw)
		if err != nil {
			return Found[V]{}, err
		}
		return Found[V]{e.Value.value, e.Value.time, e.Present}, nil
	}
}

// TableOptions select the changes that Materialize emits.
type TableOptions struct {
	// Quiet drops the tombstones of keys that have no row.
	Quiet bool
	// OmitOld sets Event.Old only in tombstones, which saves a read of the store for every other change.
	OmitOld bool
}

// Materialize returns an operator that stores the last value of each key, and emits the changes.
func Materialize[K, V any](s *Scope, rows *Rows[V], keys Format[K], o TableOptions, next Flow[K, V]) Flow[K, V] {
	out := NewOutlet(s, next)
	k := keyEncoder[K]{scope: s, format: keys}
	return Each(out, func(e *Event[K, V]) error {
		key, err := k.of(e.Key, &e.Meta)
		// A stale event is an older version of the row, and must not overwrite the latest version.
		if key == nil || e.Stale {
			return err
		}
		change := *e
		change.Old = nil
		if o.OmitOld && !e.Null {
			if err := rows.replace(key, e.Value, e.Time, len(e.RawValue)); err != nil {
				return err
			}
			return out.Add(change)
		}

		entry, err := rows.entry(key)
		if err != nil || o.Quiet && e.Null && !entry.Present {
			return err
		}
		if entry.Present {
			change.Old = out.Keep(entry.Value.value)
		}
		if e.Null {
			rows.remove(entry)
		} else {
			rows.set(entry, e.Value, e.Time, len(e.RawValue))
		}
		return out.Add(change)
	})
}

// Fold describes an aggregation of values of type V into a value of type A.
type Fold[V, A any] struct {
	// Add returns the aggregate with v added. If first is set, there is no aggregate yet, and acc is the zero value.
	Add func(acc A, first bool, v V) A
	// Subtract returns the aggregate without v, for the changes of a table.
	Subtract func(acc A, v V) A
	// Merge combines the aggregates of two sessions.
	Merge func(earlier, later A) A
	// Tombstones makes hopping and session windows pass null values to Add, as zero values.
	Tombstones bool
	// Aliases is set if the result of Add may share memory with v, which other windows and operators see.
	Aliases bool
	Format  Format[A]
}

// AggregateByKey returns an operator that emits a key's aggregate after each event. If the fold has
// Subtract, the events are changes of a table, whose Old values it subtracts first.
func AggregateByKey[K, V, A any](s *Scope, rows *Rows[A], keys Format[K], fold Fold[V, A], next Flow[K, A]) Flow[K, V] {
	out := NewOutlet(s, next)
	k := keyEncoder[K]{scope: s, format: keys}
	return Each(out, func(e *Event[K, V]) error {
		key, err := k.of(e.Key, &e.Meta)
		if key == nil {
			return err
		}
		entry, err := rows.entry(key)
		if err != nil {
			return err
		}
		subtract := fold.Subtract != nil && e.Old != nil && entry.Present
		if e.Null && !subtract {
			s.Context.Ignored()
			return nil
		}
		change := Event[K, A]{Key: e.Key, Meta: e.Derived()}
		if entry.Present {
			// The fold may modify its argument, but the stored aggregate has been emitted and becomes Old.
			if change.Value, err = fold.Format.Private(entry.Value.value); err != nil {
				return topology.Fault{Err: err}
			}
			change.Old = out.Keep(entry.Value.value)
			change.Time = s.later(e.Time, entry.Value.time)
		}
		if subtract {
			change.Value = fold.Subtract(change.Value, *e.Old)
		}
		if !e.Null {
			change.Value = fold.Add(change.Value, !entry.Present, e.Value)
		}
		rows.set(entry, change.Value, change.Time, 0)
		return out.Add(change)
	})
}

// The last byte of a change of a regrouped table in its repartition topic, as in Kafka Streams.
const (
	onlyOld = iota
	onlyNew
	newAndOld // preceded by the length of the new value as a varint, the new value and the old value
)

// AppendChange encodes the new and the old value of an event for a repartition topic. At least one of them must exist.
func AppendChange[K, V any](dst []byte, f *Format[V], e *Event[K, V]) (_ []byte, err error) {
	switch {
	case e.Old == nil:
		dst, err = f.Append(dst, e.Value)
		return append(dst, onlyNew), err
	case e.Null:
		dst, err = f.Append(dst, *e.Old)
		return append(dst, onlyOld), err
	}
	value, err := f.Append(nil, e.Value)
	if err == nil {
		dst, err = f.Append(append(binary.AppendVarint(dst, int64(len(value))), value...), *e.Old)
	}
	return append(dst, newAndOld), err
}

// DecodeChange is the reverse of AppendChange.
func DecodeChange[K, V any](data []byte, f *Format[V], e *Event[K, V]) (err error) {
	if len(data) == 0 {
		return errFormat
	}
	data, kind := data[:len(data)-1], data[len(data)-1]
	switch kind {
	case onlyNew:
		e.Value, err = f.Parse(data)
		return err
	case onlyOld:
		e.Null = true
	case newAndOld:
		size, n := binary.Varint(data)
		if n <= 0 || size < 0 || size > int64(len(data)-n) {
			return errFormat
		}
		if e.Value, err = f.Parse(data[n : n+int(size)]); err != nil {
			return err
		}
		data = data[n+int(size):]
	default:
		return errFormat
	}
	// The remaining data is the old value.
	old, err := f.Parse(data)
	e.Old = &old
	return err
}

// Versions is a table that keeps the earlier values of its keys, so that an order from 10:00 that arrives at 10:05 is
// joined with the price of 10:00. An entry is
//
//	length | key | time → formatVersion | 0 for a tombstone, or 1 and the value
//
// Timers delete the outdated versions, even of a key that gets no further events. They are in the same store, under the
// prefix versionTimers.
type Versions[K, V any] struct {
	scope     *Scope
	store     topology.Store
	keys      keyEncoder[K]
	values    Format[V]
	retention int64
	highest   *int64 // the highest time of a stored event; the retention period ends there
	timers    Timers
	buf       []byte
}

// versionTimers is the prefix of the timers. It is above the first byte of any key's length, so timers and versions do
// not mix.
const versionTimers = "\xff"

// The second byte of a stored version.
const (
	tombstoneVersion = 0
	valueVersion     = 1
)

// NewVersions opens a store that keeps each value for retention after it was replaced.
func NewVersions[K, V any](s *Scope, name string, keys Format[K], values Format[V], retention int64) *Versions[K, V] {
	return &Versions[K, V]{
		scope: s, store: s.Context.Store(name), keys: keyEncoder[K]{scope: s, format: keys}, values: values,
		retention: retention, highest: s.Counter(name+"/time", engine.Start),
		timers: Timers{s, &engine.Schedule{Store: store.Prefixed(s.open(name), versionTimers), Next: engine.Start}},
	}
}

// ReadVersion returns the last version of a key at or before a time. Its Time is set for a tombstone too.
func ReadVersion[V any](r topology.Reader, f *Format[V], key []byte, asOf int64) (found Found[V], err error) {
	prefix := delimit(key)
	found.Time = engine.Start
	to := store.PrefixEnd(store.TimeKey(prefix, asOf))
	err = r.ReverseScan([]byte(prefix), []byte(to), func(_, data []byte, t int64) (_ bool, err error) {
		if len(data) < 2 || data[0] != formatVersion {
			return false, errFormat
		}
		found.Time = t
		found.OK = data[1] == valueVersion
		if found.OK {
			found.Value, err = f.Parse(data[2:])
		}
		return false, err
	})
	return found, err
}

// ScanVersions calls f with the latest value of each key that has one, until f returns false.
func ScanVersions(r topology.Reader, f topology.Visitor) error {
	var last string // the scan runs backward, so the first entry of each key is its latest version
	return r.ReverseScan(nil, []byte(versionTimers), func(stored, data []byte, t int64) (bool, error) {
		if len(stored) < lengthSize+store.TimeSize || len(data) < 2 || data[0] != formatVersion {
			return false, errFormat
		}
		key := stored[:len(stored)-store.TimeSize]
		if string(key) == last {
			return true, nil
		}
		last = string(key)
		if data[1] == tombstoneVersion {
			return true, nil
		}
		return f(key[lengthSize:], data[2:], t)
	})
}

// Lookup returns the row of a key as of a time.
func (v *Versions[K, V]) Lookup(key K, raw []byte, asOf int64) (Found[V], error) {
	raw, err := v.keys.format.Bytes(&v.buf, raw, key)
	if err != nil {
		return Found[V]{}, err
	}
	if asOf >= engine.Add(*v.highest, -v.retention) {
		return ReadVersion(v.store, &v.values, raw, asOf)
	}
	// The time is before the retention period, so its version may have been pruned. The answer is certain only if the
	// key's latest version was already current then.
	found, err := ReadVersion(v.store, &v.values, raw, engine.End)
	if found.Time > asOf {
		found.OK = false
		v.scope.Context.Late(1)
	}
	return found, err
}

// Writer returns the operator that stores events and emits the changes. An event before the retention
// period is late.
func (v *Versions[K, V]) Writer(next Flow[K, V]) Flow[K, V] {
	out := NewOutlet(v.scope, next)
	var buf, data []byte
	return Each(out, func(e *Event[K, V]) error {
		key, err := v.keys.of(e.Key, &e.Meta)
		if key == nil {
			return err
		}
		if e.Time < engine.Add(*v.highest, -v.retention) {
			v.scope.Context.Late(1)
			return nil
		}

		data = append(data[:0], formatVersion, tombstoneVersion)
		if !e.Null {
			value, err := v.values.Bytes(&buf, e.RawValue, e.Value)
			if err != nil {
				return v.scope.Fail(e.Source, err)
			}
			data = append(append(data[:1], valueVersion), value...)
		}

		// An out-of-order event is stored as an older version. It is emitted as Stale, so that operators which keep
		// only the latest row can ignore it.
		latest, err := ReadVersion(v.store, &v.values, key, engine.End)
		if err != nil {
			return err
		}
		change := *e
		prefix := delimit(key)
		change.Old = nil
		change.Stale = e.Time < latest.Time
		if latest.OK {
			change.Old = out.Keep(latest.Value)
		}
		*v.highest = max(*v.highest, e.Time)
		if err := v.store.Put([]byte(store.TimeKey(prefix, e.Time)), data, e.Time); err != nil {
			return err
		}

		// Only a tombstone or a second version leaves something to prune. The time is rounded up, so that the
		// changes of a key within a segment share one timer.
		if e.Null || latest.Time != engine.Start {
			err = v.timers.Set(engine.Floor(max(e.Time, latest.Time), minSegment)+minSegment, prefix)
		}
		if err == nil {
			err = v.timers.Fire(*v.highest-v.retention, func(_ int64, prefix string) error { return v.prune(prefix) })
		}
		if err != nil {
			return err
		}
		return out.Add(change)
	})
}

// prune deletes the versions of a key that were replaced before the retention period. The last version before
// that period was still current at its start, so it stays unless it is a tombstone.
func (v *Versions[K, V]) prune(prefix string) error {
	current := true
	to := store.TimeKey(prefix, *v.highest-v.retention)
	return v.store.ReverseScan([]byte(prefix), []byte(to), func(stored, data []byte, _ int64) (bool, error) {
		keep := current && len(data) > 1 && data[1] == valueVersion
		current = false
		if keep {
			return true, nil
		}
		return true, v.store.Delete(stored, *v.highest)
	})
}
