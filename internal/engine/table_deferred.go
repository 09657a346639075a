package engine

import (
	"slices"
	"strings"

	"ottla.dev/ottla/internal/engine/store"
)

// This file has the shortcuts of CurrentRows for a bounded input. Most of its events are then the only ones of their
// keys, and most of its rows may be of no use to the query.

// unwantedRow takes the place of keyState.live in the stored state of a row that need not be emitted. It is only a
// hint: it reads as true, and is lost if the state is saved again.
const unwantedRow = 2

// firstEvent is an event together with the state that its key gets if it is the first. The offsets are those of the
// key and the state in a buffer.
type firstEvent[V any] struct {
	TableEvent
	row                []V
	start, middle, end int
}

// pushDeferred prepares a number of events before it looks up their keys, so that the lookups overlap.
func (t *currentRows[V]) pushDeferred(batch []Change[[]V]) error {
	const overlapping = 32
	for _, c := range batch {
		e, err := t.Event(c.Value)
		if err != nil {
			return err
		}
		t.truncated = t.truncated || e.Kind == Truncate || e.Kind == TruncatePartition
		isPlain := !t.truncated && e.FormerKey == "" && (e.Kind == Upsert || e.Kind == Tombstone) &&
			!slices.ContainsFunc(c.Value, t.Unavailable)
		if isPlain {
			t.prepare(e, c.Value)
		}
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
