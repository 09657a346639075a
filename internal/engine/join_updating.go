package engine

import (
	"encoding/binary"
	"errors"

	"ottla.dev/ottla/internal/engine/store"
)

// This file joins two tables whose rows change. In customers LEFT JOIN orders, a customer without orders has the result
// (Ann, NULL). Her first order must retract that row and add (Ann, 17), and deleting her last order must bring (Ann,
// NULL) back. So both sides store all their current records, and an outer side also stores each record's number of
// partners, which shows when the record gets its first partner or loses its last.

// UpdatingJoin returns the two inputs of a join whose result always reflects the current records of both sides. Either
// side may retract records, and either may be outer. Times and their bounds are ignored, and records are kept until
// they are retracted.
//
// A retraction that is followed by an addition with the same join key is one update. Its old and new results are
// emitted next to each other, and its partners do not become unmatched in between.
func UpdatingJoin[L, R, Out any](env *Env, spec Joining[L, R, Out], out Sink[Out]) (Sink[L], Sink[R]) {
	e := newEmitter(env, out)
	if spec.Paired == nil {
		spec.Paired = func(int64, bool) {}
	}
	left := &updatingInput[L, R, Out]{
		JoinSide:  spec.Left,
		out:       &e,
		combine:   spec.Combine,
		paired:    spec.Paired,
		records:   env.Open(),
		watermark: Start,
	}
	right := &updatingInput[R, L, Out]{
		JoinSide:  spec.Right,
		out:       &e,
		combine:   func(r *R, l *L) (Out, bool) { return spec.Combine(l, r) },
		paired:    spec.Paired,
		records:   env.Open(),
		watermark: Start,
		other:     left,
	}
	left.other = right
	return left, right
}

// errNotAdded reports the retraction of an unknown record. An earlier operator has a bug, or the stored state is wrong.
var errNotAdded = errors.New("internal error: a row was retracted that had not been added")

// updatingInput is one side of an UpdatingJoin.
type updatingInput[T, Other, Out any] struct {
	JoinSide[T]
	out       *emitter[Out]
	other     *updatingInput[Other, T, Out]
	combine   func(*T, *Other) (Out, bool)
	paired    func(pairs int64, retract bool)
	records   store.Store // join key, record → joinCounts
	watermark int64
	buf       []byte
	changes   []joinChange[T]
}

// joinCounts is the value that an UpdatingJoin stores for a distinct record.
type joinCounts struct {
	copies   uint64 // how often this side has the record
	partners uint64 // the records of the other side that match it; counted only on an outer side
}

func (c joinCounts) encode() string {
	return string(binary.AppendUvarint(binary.AppendUvarint(nil, c.copies), c.partners))
}

func decodeJoinCounts(data string) (c joinCounts) {
	c.copies, data = store.Uvarint(data)
	c.partners, _ = store.Uvarint(data)
	return c
}

// joinChange is a change with its encoded record.
type joinChange[T any] struct {
	value    *T
	retract  bool
	joinable bool   // false if the record can match nothing, as with a NULL key
	key      string // the join key
	stored   string // the join key and the record
}

func (j *updatingInput[T, Other, Out]) Push(batch []Change[T]) error {
	changes := j.netChanges(batch)
	defer clear(changes)
	for rest := changes; len(rest) > 0; {
		first := &rest[0]
		rest = rest[1:]
		var err error
		switch {
		case !first.joinable:
			err = j.emitAlone(first.value, first.retract, 1)
		case !first.retract:
			err = j.replace(first.key, nil, first)
		// A retraction and an addition with the same join key are handled together, as an update.
		case len(rest) > 0 && !rest[0].retract && rest[0].joinable && rest[0].key == first.key:
			err = j.replace(first.key, first, &rest[0])
			rest = rest[1:]
		default:
			err = j.replace(first.key, first, nil)
		}
		if err != nil {
			return err
		}
	}
	return j.out.flush()
}

// netChanges encodes a batch, and drops adjacent changes that cancel each other. An aggregate emits series such as -1
// +2 -2 +3. That becomes -1 +3, which costs one pass over the partners.
func (j *updatingInput[T, Other, Out]) netChanges(batch []Change[T]) []joinChange[T] {
	j.changes = j.changes[:0]
	for i := range batch {
		c := joinChange[T]{value: &batch[i].Value, retract: batch[i].Retract}
		j.buf, _, c.joinable = j.Key(j.buf[:0], *c.value)
		keySize := len(j.buf)
		j.buf = j.Codec.Append(j.buf, *c.value)
		c.stored = string(j.buf)
		c.key = c.stored[:keySize]

		last := len(j.changes) - 1
		if last >= 0 && j.changes[last].retract != c.retract && j.changes[last].stored == c.stored {
			j.changes = j.changes[:last]
		} else {
			j.changes = append(j.changes, c)
		}
	}
	return j.changes
}

// replace removes one record of a join key and adds another. Either may be nil.
func (j *updatingInput[T, Other, Out]) replace(key string, removed, added *joinChange[T]) error {
	if removed != nil {
		if err := j.remove(removed); err != nil {
			return err
		}
	}

	// Visit each record of the other side with this join key. It may lose its pair with the removed record, and gain a
	// pair with the added record. partners counts the matches of the added record.
	var partners uint64
	err := j.other.records.Scan(key, store.PrefixEnd(key), func(stored, data string) (bool, error) {
		partner, err := j.other.Codec.Decode(stored[len(key):])
		if err != nil {
			return false, err
		}
		before := decodeJoinCounts(data)
		now := before
		var lost, gained *Out
		if removed != nil {
			if result, ok := j.combine(removed.value, &partner); ok {
				lost = &result
				now.partners--
			}
			j.paired(int64(before.copies), true)
		}
		if added != nil {
			if result, ok := j.combine(added.value, &partner); ok {
				gained = &result
				now.partners++
				partners += before.copies
			}
			j.paired(int64(before.copies), false)
		}

		if j.other.Outer && now != before {
			if err := j.other.records.Put(stored, now.encode()); err != nil {
				return false, err
			}
			// The partner's first pair replaces its unmatched row, and that row returns when the last pair is lost.
			if before.partners == 0 {
				lost = j.other.alone(&partner)
			} else if now.partners == 0 {
				gained = j.other.alone(&partner)
			}
		}
		return true, j.emitUpdate(lost, gained, before.copies, len(stored))
	})
	if err != nil || added == nil {
		return err
	}
	return j.store(added, partners)
}

// remove deletes one copy of a record, and retracts it if it was unmatched.
func (j *updatingInput[T, Other, Out]) remove(c *joinChange[T]) error {
	data, found, err := j.records.Get(c.stored)
	if err != nil {
		return err
	}
	if !found {
		return errNotAdded
	}
	counts := decodeJoinCounts(data)
	counts.copies--
	if counts.copies == 0 {
		err = j.records.Delete(c.stored)
	} else {
		err = j.records.Put(c.stored, counts.encode())
	}
	if err != nil || counts.partners > 0 {
		return err
	}
	return j.emitAlone(c.value, true, len(c.stored))
}

// store adds one copy of a record, and emits it if it is unmatched.
func (j *updatingInput[T, Other, Out]) store(c *joinChange[T], partners uint64) error {
	data, _, err := j.records.Get(c.stored)
	if err != nil {
		return err
	}
	counts := decodeJoinCounts(data)
	counts.copies++
	if j.Outer {
		counts.partners = partners
	}
	if err := j.records.Put(c.stored, counts.encode()); err != nil || partners > 0 {
		return err
	}
	return j.emitAlone(c.value, false, len(c.stored))
}

// alone returns the result for an unmatched record.
func (j *updatingInput[T, Other, Out]) alone(v *T) *Out {
	result, _ := j.combine(v, nil)
	return &result
}

// emitAlone emits or retracts an unmatched record, if its side is outer.
func (j *updatingInput[T, Other, Out]) emitAlone(v *T, retract bool, size int) error {
	if !j.Outer {
		return nil
	}
	return j.out.add(*j.alone(v), retract, size)
}

// emitUpdate retracts one result and adds another, once for each copy of the partner. Either may be nil.
func (j *updatingInput[T, Other, Out]) emitUpdate(lost, gained *Out, copies uint64, size int) error {
	for range copies {
		if lost != nil {
			if err := j.out.add(*lost, true, size); err != nil {
				return err
			}
		}
		if gained != nil {
			if err := j.out.add(*gained, false, size); err != nil {
				return err
			}
		}
		// The emitter never ends a batch at a retraction. A deleted record may have any number of partners, so end the
		// batch here to bound its size.
		if gained == nil && len(j.out.batch) > j.out.limit {
			if err := j.out.flush(); err != nil {
				return err
			}
		}
	}
	return nil
}

func (j *updatingInput[T, Other, Out]) Advance(watermark int64) error {
	j.watermark = watermark
	return j.out.advance(min(watermark, j.other.watermark))
}
