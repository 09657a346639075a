package engine

import (
	"encoding/binary"
	"slices"

	"ottla.dev/ottla/internal/engine/store"
)

// CurrentRows turns a topic of upserts or of a database's change events into the table's current rows. Taking the last
// record that arrives for each key is not enough. After a topic has got more partitions, the insert of a row can be in
// partition 0 and its delete in partition 3. If partition 3 is read first, the insert would bring the deleted row back.
// A connector may also repeat old changes after a restart.
//
// So each key stores the Version of its newest change, even if that change was a delete, and older changes do not
// replace it. table_version.go orders the versions, table_inherit.go fills in values that a change omits, and
// table_deferred.go speeds up bounded inputs.

// TableSpec describes the changes of a table whose rows are slices of V.
type TableSpec[V any] struct {
	Event func(row []V) (TableEvent, error)
	Key   func(dst []byte, row []V) (key []byte, ok bool) // false drops the row
	Codec Codec[[]V]
	// Unavailable reports whether a value is a placeholder for the unchanged value of the row's previous version, as
	// PostgreSQL sends for a large (TOAST) value.
	Unavailable func(V) bool
	// Present replaces the values that are still unavailable in a row that is about to be emitted.
	Present func(row []V, retract bool)
	// ReportOutdated, if set, is called with whether any row may have inherited an outdated value; see
	// inheritanceCheck.
	ReportOutdated func(possible bool)
	// Ended, if set, makes the result the history of the table, which has no retractions. Each version of a row is
	// emitted. When an event removes a row, the record that Ended returns for the two is emitted.
	Ended func(row, event []V) []V
	// Wanted may be set for a bounded input. The result may then lack the rows for which it is false. They are
	// stored all the same, because a later version may inherit any of their values.
	Wanted func(row []V) bool
}

// CurrentRows returns an operator whose result is the newest row of each key. The records of each partition must arrive
// in order, but partitions may be interleaved in any way. A bounded input is emitted at its end, without retractions.
func CurrentRows[V any](env *Env, spec TableSpec[V], out Sink[[]V]) Sink[[]V] {
	t := &currentRows[V]{TableSpec: spec, out: newEmitter(env, out)}
	t.deferred = env.Bounded && spec.Ended == nil
	t.rows = env.Open()
	t.moves = env.Open()
	t.truncations = env.Open()
	t.check = newInheritanceCheck(env, spec.ReportOutdated)
	return t
}

type currentRows[V any] struct {
	TableSpec[V]
	deferred    bool // rows are emitted at the end
	out         emitter[[]V]
	rows        store.Store // key → keyState
	moves       store.Store // position of a key change → moveState
	truncations store.Store // Position.Table → the version of its newest Truncate
	check       *inheritanceCheck
	buf         []byte

	// The state of pushDeferred: whether it has seen a truncation, and its buffers.
	truncated bool
	prepared  []firstEvent[V]
	states    []byte
	keys      []string

	// A cache of the last entry that was read from truncations, which every event needs.
	truncationKey string
	truncatedAt   *Version // nil if there is none
}

// noPartition is the value of keyState.tombstoneIn if no tombstone is expected.
const noPartition = -1

// keyState is the stored state of a key. live is false if the row has been deleted.
type keyState[V any] struct {
	version Version
	live    bool
	row     []V // nil unless live
	// tombstoneIn is the partition whose last record for the key was a Delete. Connectors follow a Delete with a
	// tombstone, for compaction. That tombstone is ignored: it has no position in the database's log, and so could
	// remove a newer row that came from another partition.
	tombstoneIn int64
	inherited   []inheritance
	pendingMove string // the ID of the key change that will supply the row's unavailable values, or ""
}

func (t *currentRows[V]) load(key string) (s keyState[V], found bool, err error) {
	data, found, err := t.rows.Get(key)
	if !found || err != nil {
		return keyState[V]{tombstoneIn: noPartition}, false, err
	}
	s, err = t.decode(data)
	return s, true, err
}

// loadFor loads the state of a key for an event, and notes whether the two come from different partitions.
func (t *currentRows[V]) loadFor(key string, event Version) (s keyState[V], found bool, err error) {
	if s, found, err = t.load(key); found && err == nil {
		err = t.check.compare(s.version, event)
	}
	return s, found, err
}

func (t *currentRows[V]) decode(data string) (s keyState[V], err error) {
	r := tableReader{data: data}
	s.version = r.version()
	s.live = r.boolean()
	s.tombstoneIn = r.number()
	s.pendingMove = r.text()
	for n := r.number(); n > 0 && r.err == nil; n-- {
		s.inherited = append(s.inherited, inheritance{column: int(r.number()), from: r.version()})
	}
	if r.err != nil || !s.live {
		return s, r.err
	}
	s.row, err = t.Codec.Decode(r.data)
	return s, err
}

func (t *currentRows[V]) save(key string, s keyState[V]) error {
	var live int64
	if s.live {
		live = 1
	}
	t.buf = t.encode(t.buf[:0], &s, live)
	return t.rows.Put(key, string(t.buf))
}

// encode appends the stored form of a state. live replaces s.live, and is 0, 1 or unwantedRow.
func (t *currentRows[V]) encode(buf []byte, s *keyState[V], live int64) []byte {
	buf = s.version.append(buf)
	buf = binary.AppendVarint(buf, live)
	buf = binary.AppendVarint(buf, s.tombstoneIn)
	buf = appendTableText(buf, s.pendingMove)
	buf = binary.AppendVarint(buf, int64(len(s.inherited)))
	for _, in := range s.inherited {
		buf = binary.AppendVarint(buf, int64(in.column))
		buf = in.from.append(buf)
	}
	if live != 0 {
		buf = t.Codec.Append(buf, s.row)
	}
	return buf
}

func (t *currentRows[V]) Push(batch []Change[[]V]) error {
	if t.deferred {
		return t.pushDeferred(batch)
	}
	for _, c := range batch {
		e, err := t.Event(c.Value)
		if err == nil {
			err = t.add(e, c.Value)
		}
		if err != nil {
			return err
		}
	}
	return t.out.flush()
}

func (t *currentRows[V]) add(e TableEvent, row []V) error {
	if e.Kind == Truncate || e.Kind == TruncatePartition {
		return t.truncate(e, row)
	}
	if truncated, err := t.isTruncated(e.Version); truncated || err != nil {
		return err
	}
	var ok bool
	if t.buf, ok = t.Key(t.buf[:0], row); !ok {
		return nil
	}
	return t.apply(string(t.buf), e, row)
}

func (t *currentRows[V]) apply(key string, e TableEvent, row []V) error {
	// An update that has changed the row's key also deletes the row under the old key.
	if e.FormerKey != "" && e.FormerKey != key {
		if err := t.remove(e.FormerKey, TableEvent{Kind: Delete, Version: e.Version}, row); err != nil {
			return err
		}
	}
	if e.Kind == Upsert || e.Kind == MoveTo {
		return t.upsert(key, e, row)
	}
	return t.remove(key, e, row)
}

// succeeding returns v with a timestamp that is no lower than the timestamp of the key's previous record in the same
// partition. Timestamps can decide between partitions, and may decrease within a partition. Without this rule, a
// partition that has won against another could lose again, and the result would depend on which is read first.
func succeeding(v, previous Version) Version {
	if v.Partition == previous.Partition {
		v.Timestamp = max(v.Timestamp, previous.Timestamp)
	}
	return v
}

// upsert applies an event that sets the row of a key.
func (t *currentRows[V]) upsert(key string, e TableEvent, row []V) error {
	old, found, err := t.loadFor(key, e.Version)
	if err != nil {
		return err
	}
	superseded := found && !e.Version.after(old.version)
	incomplete := slices.ContainsFunc(row, t.Unavailable)
	// Track the rows that have inherited values across a key change; see inheritanceCheck.
	switch inherits := len(old.inherited) > 0; {
	case incomplete && e.Kind == MoveTo && (inherits || !superseded):
		err = t.check.add(key)
	case !incomplete && inherits && !superseded:
		err = t.check.remove(key)
	}
	if err != nil {
		return err
	}
	// The key has been written again in this partition, so its next tombstone there is a real deletion.
	if old.tombstoneIn == e.Version.Partition {
		old.tombstoneIn = noPartition
	}
	// An older version does not replace the row, but may have values that the current row lacks.
	if superseded {
		return t.complete(key, old, e.Version, row)
	}

	next := keyState[V]{version: e.Version, live: true, row: row, tombstoneIn: old.tombstoneIn}
	if found {
		next.version = succeeding(e.Version, old.version)
	}
	// If the connector has sent a key change twice, the row already has the values from its old key.
	repeated := old.live && old.version.Source == e.Version.Source
	if e.Kind == MoveTo && !repeated {
		// The values must come from the old key. Any row that the new key still has is an unrelated row, whose Truncate
		// has not been read yet, so inherit nothing from it.
		t.inherit(&next, keyState[V]{version: e.Version})
		if err := t.applyMoveTo(key, &next); err != nil {
			return err
		}
	} else if incomplete {
		t.inherit(&next, old)
	}
	return t.replace(key, old, next)
}

// replace stores the next row of a key, and emits the change.
func (t *currentRows[V]) replace(key string, old, next keyState[V]) error {
	if err := t.save(key, next); err != nil || t.deferred {
		return err
	}
	size := len(t.buf)
	if old.live && t.Ended == nil {
		if err := t.emit(old.row, true, size); err != nil {
			return err
		}
	} else if old.live {
		t.Present(old.row, true) // the old row is no longer current, although the history does not retract it
	}
	return t.emit(next.row, false, size)
}

// remove applies an event that deletes the row of a key.
func (t *currentRows[V]) remove(key string, e TableEvent, row []V) error {
	old, found, err := t.loadFor(key, e.Version)
	if err != nil {
		return err
	}
	// The event has no effect on the row if it is older than the stored version, or is only the tombstone after a
	// Delete.
	accompanies := e.Kind == Tombstone && old.tombstoneIn == e.Version.Partition
	applies := !found || !accompanies && e.Version.after(old.version)
	next := old
	if applies {
		next = keyState[V]{version: e.Version, tombstoneIn: old.tombstoneIn}
	}
	if applies && found {
		next.version = succeeding(e.Version, old.version)
	}
	if e.Kind != Tombstone {
		next.tombstoneIn = e.Version.Partition
	}
	// Store the version even for an unknown key, because an older insert may still arrive from another partition.
	if err := t.save(key, next); err != nil || !applies || !old.live {
		return err
	}
	if err := t.check.remove(key); err != nil {
		return err
	}
	if e.Kind == MoveFrom {
		if err := t.applyMoveFrom(old, e.Version.Source); err != nil {
			return err
		}
	}
	return t.end(old.row, row, 0)
}

// end emits the removal of a row by an event.
func (t *currentRows[V]) end(row, event []V, size int) error {
	switch {
	case t.deferred:
		return nil
	case t.Ended != nil:
		t.Present(row, true)
		return t.out.add(t.Ended(row, event), false, size)
	}
	if err := t.emit(row, true, size); err != nil {
		return err
	}
	if len(t.out.batch) >= t.out.limit { // no replacement follows, so the batch may end here
		return t.out.flush()
	}
	return nil
}

func (t *currentRows[V]) emit(row []V, retract bool, size int) error {
	t.Present(row, retract)
	return t.out.add(row, retract, size)
}

// isTruncated reports whether a change is older than a Truncate that has been applied.
func (t *currentRows[V]) isTruncated(v Version) (bool, error) {
	t.buf = binary.AppendVarint(t.buf[:0], v.Source.Table)
	if t.truncationKey != string(t.buf) {
		key := string(t.buf)
		data, found, err := t.truncations.Get(key)
		if err != nil {
			return false, err
		}
		t.truncatedAt = nil
		if found {
			r := tableReader{data: data}
			t.truncatedAt = new(r.version())
			if r.err != nil {
				return false, r.err
			}
		}
		t.truncationKey = key
	}
	return t.truncatedAt != nil && !v.after(*t.truncatedAt), nil
}

// truncate removes the rows that are older than a truncation.
func (t *currentRows[V]) truncate(e TableEvent, event []V) error {
	if truncated, err := t.isTruncated(e.Version); truncated || err != nil {
		return err
	}
	// Remember the truncation, because older changes may still arrive from other partitions.
	if e.Kind == Truncate {
		if err := t.truncations.Put(t.truncationKey, string(e.Version.append(nil))); err != nil {
			return err
		}
		// Invalidate the cache instead of filling it: e refers to the memory of its record, which must not be retained.
		t.truncationKey = ""
	}
	return t.rows.Scan("", "", func(key, data string) (bool, error) {
		s, err := t.decode(data)
		otherPartition := e.Kind == TruncatePartition && s.version.Partition != e.Version.Partition
		otherTable := s.version.Source.Table != e.Version.Source.Table
		// A row that is newer than the truncation has only been read early, and stays.
		if err != nil || otherPartition || otherTable || s.version.after(e.Version) {
			return true, err
		}
		if err := t.rows.Delete(key); err != nil || !s.live {
			return true, err
		}
		if err := t.check.remove(key); err != nil {
			return true, err
		}
		return true, t.end(s.row, event, len(data))
	})
}

func (t *currentRows[V]) Advance(watermark int64) error {
	if t.deferred && watermark == End {
		if err := t.emitAll(); err != nil {
			return err
		}
		t.rows.Clear()
		t.moves.Clear()
	}
	return t.out.advance(watermark)
}
