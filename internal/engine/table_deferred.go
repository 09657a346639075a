package engine

import (
	"slices"
	"strings"

	"ottla.dev/ottla/internal/engine/store"
)

// This file is the fast path of CurrentRows for a bounded input, whose rows are emitted only at the end. Take a query
// that selects a hundred rows from a table of ten million keys. Most keys have a single event, so the general path
// would look each key up only to find nothing, and would at last sort and decode ten million rows.
//
// This path assumes that an event is the first for its key. It encodes the resulting state in advance and inserts it
// with one probe of the store, and falls back to the general path if the key exists. It also flags the rows that the
// query's filter rejects, so that the final scan skips them.

// unwantedRow takes the place of keyState.live in the stored state of a row that need not be emitted. It is only a
// hint: it reads as true, and is lost if the state is saved again.
const unwantedRow = 2

// firstEvent is an event whose state has been encoded on the assumption that its key is new. In currentRows.states, the
// key is at [start, middle) and the state at [middle, end).
type firstEvent[V any] struct {
	TableEvent
	row                []V
	start, middle, end int
}

// pushDeferred prepares several events before it looks up their keys, so that the lookups wait for memory in parallel.
func (t *currentRows[V]) pushDeferred(batch []Change[[]V]) error {
	const overlapping = 32
	for _, c := range batch {
		e, err := t.Event(c.Value)
		if err != nil {
			return err
		}
		t.truncated = t.truncated || e.Kind == Truncate || e.Kind == TruncatePartition
		// Only a plain event is prepared: an upsert or a tombstone that concerns a single key and has no unavailable
		// values. After a truncation no event is plain, because each must be compared with the truncation.
		isPlain := !t.truncated && e.FormerKey == "" && (e.Kind == Upsert || e.Kind == Tombstone) &&
			!slices.ContainsFunc(c.Value, t.Unavailable)
		if isPlain {
			t.prepare(e, c.Value)
		}
		// To keep the order, apply the prepared events before an event that takes the general path.
		if !isPlain || len(t.prepared) == overlapping {
			err = t.applyPrepared()
		}
		if !isPlain && err == nil {
			err = t.add(e, c.Value)
		}
		if err != nil {
			return err
		}
	}
	return t.applyPrepared()
}

func (t *currentRows[V]) prepare(e TableEvent, row []V) {
	start := len(t.states)
	buf, ok := t.Key(t.states, row)
	if !ok {
		return
	}
	middle := len(buf)
	var live int64
	switch {
	case e.Kind == Tombstone:
	case t.Wanted == nil || t.Wanted(row):
		live = 1
	default:
		live = unwantedRow
	}
	t.states = t.encode(buf, &keyState[V]{version: e.Version, row: row, tombstoneIn: noPartition}, live)
	t.prepared = append(t.prepared, firstEvent[V]{e, row, start, middle, len(t.states)})
}

// applyPrepared stores the states of the prepared events.
func (t *currentRows[V]) applyPrepared() error {
	prepared := t.prepared
	states := string(t.states)
	t.prepared = t.prepared[:0]
	t.states = t.states[:0]
	defer clear(prepared)

	t.keys = t.keys[:0]
	for i := range prepared {
		t.keys = append(t.keys, states[prepared[i].start:prepared[i].middle])
	}
	store.Prefetch(t.rows, t.keys)
	for i, key := range t.keys {
		p := &prepared[i]
		added, err := store.PutNew(t.rows, key, states[p.middle:p.end])
		// The key exists, so the versions must be compared. The store may retain the key, which is cloned so that it
		// does not keep all of states in memory.
		if !added && err == nil {
			err = t.apply(strings.Clone(key), p.TableEvent, p.row)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// emitAll emits the rows at the end of the input.
func (t *currentRows[V]) emitAll() error {
	isWanted := func(data string) bool {
		r := tableReader{data: data}
		r.version()
		// Skip deleted and unwanted rows. A corrupt entry passes, so that decode reports it.
		return r.number() == 1 || r.err != nil
	}
	return store.ScanWhere(t.rows, isWanted, func(data string) error {
		s, err := t.decode(data)
		if err != nil {
			return err
		}
		return t.emit(s.row, false, len(data))
	})
}
