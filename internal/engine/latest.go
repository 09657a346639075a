package engine

import (
	"encoding/binary"

	"ottla.dev/ottla/internal/engine/store"
)

// Latest reads a stream of upserts, such as a compacted topic, as a table. If k=1 is followed by k=2, a sum over the
// table must be 2 and not 3. The second record does not carry the value that it replaces, so Latest stores the last
// record of each key, and retracts k=1 before it emits k=2. It trusts the order of arrival; CurrentRows handles keys
// whose records may arrive out of order.
//
// Occurrences serves the opposite direction: it gives rows without a unique key an identity under which they can be
// written as upserts.

// Upserts describes a stream in which a record replaces the previous one of its key.
type Upserts[T any] struct {
	Key     func(dst []byte, v T) (key []byte, ok bool) // false drops the record
	Deleted func(T) bool                                // reports whether the record is a tombstone
	Codec   Codec[T]
}

// Latest returns an operator whose result is the last record of each key. A bounded input is emitted
// at its end, without retractions.
func Latest[T any](env *Env, spec Upserts[T], out Sink[T]) Sink[T] {
	return &latest[T]{Upserts: spec, bounded: env.Bounded, out: newEmitter(env, out), records: env.Open()}
}

type latest[T any] struct {
	Upserts[T]
	bounded bool
	out     emitter[T]
	records store.Store // key → record
	buf     []byte
}

func (l *latest[T]) Push(batch []Change[T]) error {
	for _, c := range batch {
		if err := l.add(c.Value); err != nil {
			return err
		}
	}
	return l.out.flush()
}

func (l *latest[T]) add(v T) (err error) {
	var ok, found bool
	if l.buf, ok = l.Key(l.buf[:0], v); !ok {
		return nil
	}
	key := string(l.buf)
	old := ""
	if !l.bounded { // a bounded input has emitted nothing yet, so there is nothing to retract
		old, found, err = l.records.Get(key)
	}
	if found {
		err = l.emit(old, true)
	}
	switch {
	case err != nil:
		return err
	case l.Deleted(v):
		return l.records.Delete(key)
	}
	l.buf = l.Codec.Append(l.buf[:0], v)
	if err := l.records.Put(key, string(l.buf)); err != nil || l.bounded {
		return err
	}
	return l.out.add(v, false, 0)
}

func (l *latest[T]) emit(data string, retract bool) error {
	v, err := l.Codec.Decode(data)
	if err != nil {
		return err
	}
	return l.out.add(v, retract, len(data))
}

func (l *latest[T]) Advance(watermark int64) error {
	if l.bounded && watermark == End {
		err := l.records.Scan("", "", func(_, data string) (bool, error) { return true, l.emit(data, false) })
		if err != nil {
			return err
		}
		l.records.Clear()
	}
	return l.out.advance(watermark)
}

// Occurrences returns an operator that numbers the records of each key from 1. Three equal rows become (row, 1), (row,
// 2) and (row, 3). A retraction takes back the highest number, so the numbers have no gaps, and a key and a number
// identify a record of the result.
func Occurrences[T any](env *Env, key func([]byte, T) []byte, number func(T, int64) T, out Sink[T]) Sink[T] {
	return &occurrences[T]{key: key, number: number, counts: env.Open(), Sink: out}
}

type occurrences[T any] struct {
	Sink[T]
	key    func([]byte, T) []byte
	number func(T, int64) T
	counts store.Store // key → the number of its records
	buf    []byte
}

func (o *occurrences[T]) Push(batch []Change[T]) error {
	for i, c := range batch {
		o.buf = o.key(o.buf[:0], c.Value)
		key := string(o.buf)
		data, _, err := o.counts.Get(key)
		if err != nil {
			return err
		}
		count, _ := store.Uvarint(data)
		// An addition gets the count after the change, and a retraction gets the count before it.
		if !c.Retract {
			count++
		}
		batch[i].Value = o.number(c.Value, int64(count))
		if c.Retract {
			count = max(count, 1) - 1
		}
		if count == 0 {
			err = o.counts.Delete(key)
		} else {
			err = o.counts.Put(key, string(binary.AppendUvarint(o.buf[:0], count)))
		}
		if err != nil {
			return err
		}
	}
	return o.Sink.Push(batch)
}
