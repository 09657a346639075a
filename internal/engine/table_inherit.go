package engine

import (
	"encoding/binary"
	"slices"
)

// A database may leave a large value out of a change that does not modify it. The row then inherits the value
// from an earlier version. That can lie in another partition, and so arrive later: the topic may have got more
// partitions, or the row may have had another key.

// inheritance notes a column that was unavailable in the newest version of a row.
type inheritance struct {
	column int
	from   Version // that gave the column its value; meaningless while it has none
}

// inherit fills the unavailable values of next from the key's previous state.
func (t *currentRows[V]) inherit(next *keyState[V], old keyState[V]) {
	next.pendingMove = old.pendingMove
	for i, v := range next.row {
		if !t.Unavailable(v) {
			continue
		}
		in := inheritance{column: i, from: old.version}
		if at := slices.IndexFunc(old.inherited, func(other inheritance) bool { return other.column == i }); at >= 0 {
			in = old.inherited[at]
		}
		if old.live {
			next.row[i] = old.row[i]
		}
		next.inherited = append(next.inherited, in)
	}
}

// complete gives the current row the values that it should have inherited from an older version.
func (t *currentRows[V]) complete(key string, current keyState[V], older Version, row []V) error {
	next := current
	next.row = slices.Clone(current.row)
	changed := false
	for i, in := range next.inherited {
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

// The states of a key change of which one half has been read. The numbers are stored.
const (
	moveDeparted  = iota // row has the values under the old key
	moveArrived          // target is the new key, whose row waits for those values
	moveForwarded        // the row has changed its key again: target is that change, and row its values until then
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

// fill replaces the unavailable values of a row with those of another, and reports whether it had any.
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
	if s.pendingMove != "" && slices.ContainsFunc(s.row, t.Unavailable) {
		return t.putMove(s.pendingMove, moveState[V]{stage: moveForwarded, target: moveID(at), row: s.row})
	}
	return t.deliver(moveID(at), s.row)
}

// deliver takes the values of a row along its key changes, as far as those have been read.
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
		t.fill(m.row, values)
		values = m.row
		id = m.target
	}
}

// receive completes the row of a key if it still waits for a key change.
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
