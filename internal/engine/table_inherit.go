package engine

import (
	"encoding/binary"
	"slices"
)

// A database may leave a large value out of a change that does not modify it. If an UPDATE sets an article's title,
// PostgreSQL's event has only a placeholder for the body. The value is unavailable, and the row inherits it from an
// earlier version.
//
// That version may be in another partition, and so be read later. If the topic has got more partitions, complete fills
// in the value when the older version arrives. If the row has changed its key, the change consists of a MoveFrom event
// for the old key and a MoveTo event for the new key. Whichever is read first leaves a moveState under their common
// position in the database's log, where the other finds it.

// inheritance notes a column that was unavailable in the newest version of a row.
type inheritance struct {
	column int
	from   Version // the version that supplied the value; meaningless while the value is still unavailable
}

// inherit fills the unavailable values of next from the key's previous state.
func (t *currentRows[V]) inherit(next *keyState[V], old keyState[V]) {
	next.pendingMove = old.pendingMove
	for i, v := range next.row {
		if !t.Unavailable(v) {
			continue
		}
		in := inheritance{column: i, from: old.version}
		// If the previous version had inherited the value too, keep its original source.
		if at := slices.IndexFunc(old.inherited, func(other inheritance) bool { return other.column == i }); at >= 0 {
			in = old.inherited[at]
		}
		if old.live {
			next.row[i] = old.row[i]
		}
		next.inherited = append(next.inherited, in)
	}
}

// complete handles a version that arrives after a newer version of its key. It gives the current row the values that
// the row would have inherited if the versions had arrived in order.
func (t *currentRows[V]) complete(key string, current keyState[V], older Version, row []V) error {
	next := current
	next.row = slices.Clone(current.row)
	changed := false
	for i, in := range next.inherited {
		// Of all older versions that have the value, the newest counts.
		isNewer := t.Unavailable(next.row[in.column]) || older.after(in.from)
		if isNewer && !t.Unavailable(row[in.column]) {
			next.row[in.column] = row[in.column]
			next.inherited[i].from = older
			changed = true
		}
	}
	if !changed {
		return t.save(key, current)
	}
	return t.replace(key, current, next)
}

// The stages of a key change of which only one event has been read. The numbers are stored.
const (
	moveDeparted  = iota // MoveFrom came first; row has the values under the old key
	moveArrived          // MoveTo came first; target is the new key, whose row waits for the values
	moveForwarded        // the waiting row has changed its key again; target is that change, and row has its values
)

type moveState[V any] struct {
	stage  int64
	target string
	row    []V
}

func moveID(p Position) string { return string(p.append(nil)) }

// takeMove removes the state of a key change, and returns it.
func (t *currentRows[V]) takeMove(id string) (m moveState[V], found bool, err error) {
	data, found, err := t.moves.Get(id)
	if !found || err != nil {
		return m, false, err
	}
	r := tableReader{data: data}
	m.stage = r.number()
	m.target = r.text()
	err = r.err
	if err == nil && m.stage != moveArrived {
		m.row, err = t.Codec.Decode(r.data)
	}
	if err != nil {
		return m, false, err
	}
	return m, true, t.moves.Delete(id)
}

func (t *currentRows[V]) putMove(id string, m moveState[V]) error {
	data := binary.AppendVarint(nil, m.stage)
	data = appendTableText(data, m.target)
	return t.moves.Put(id, string(t.Codec.Append(data, m.row)))
}

// fill replaces the unavailable values of row with the values in from, and reports whether any were unavailable.
func (t *currentRows[V]) fill(row, from []V) (filled bool) {
	for i, v := range row {
		if t.Unavailable(v) {
			row[i] = from[i]
			filled = true
		}
	}
	return filled
}

// applyMoveTo completes a row that has a new key, or makes it wait for the values under its old key.
func (t *currentRows[V]) applyMoveTo(key string, s *keyState[V]) error {
	id := moveID(s.version.Source)
	m, found, err := t.takeMove(id)
	if err != nil {
		return err
	}
	if found && m.stage == moveDeparted {
		t.fill(s.row, m.row)
		return nil
	}
	s.pendingMove = id
	return t.putMove(id, moveState[V]{stage: moveArrived, target: key})
}

// applyMoveFrom passes the values of a row on to its new key.
func (t *currentRows[V]) applyMoveFrom(s keyState[V], at Position) error {
	// The key has changed from A to B and now to C, but the values of A have not been read yet. Redirect them to the
	// second change.
	if s.pendingMove != "" && slices.ContainsFunc(s.row, t.Unavailable) {
		return t.putMove(s.pendingMove, moveState[V]{stage: moveForwarded, target: moveID(at), row: s.row})
	}
	return t.deliver(moveID(at), s.row)
}

// deliver passes the values of a row along its chain of key changes, starting with the change id. They end up in the
// waiting row, or are stored until the next MoveTo is read.
func (t *currentRows[V]) deliver(id string, values []V) error {
	for {
		m, found, err := t.takeMove(id)
		switch {
		case err != nil:
			return err
		case !found || m.stage == moveDeparted:
			return t.putMove(id, moveState[V]{stage: moveDeparted, row: values})
		case m.stage == moveArrived:
			return t.receive(m.target, id, values)
		}
		// The change was forwarded. Values that were set under the intermediate key take precedence.
		t.fill(m.row, values)
		values = m.row
		id = m.target
	}
}

// receive fills in the unavailable values of a key's row, if the row still waits for the key change id.
func (t *currentRows[V]) receive(key, id string, values []V) error {
	current, _, err := t.load(key)
	if err != nil || current.pendingMove != id {
		return err
	}
	next := current
	next.pendingMove = ""
	next.row = slices.Clone(current.row)
	if !t.fill(next.row, values) {
		return t.save(key, next)
	}
	return t.replace(key, current, next)
}
