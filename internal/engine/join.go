package engine

import (
	"encoding/binary"

	"github.com/zeebo/xxh3"

	"ottla.dev/ottla/internal/engine/store"
)

// This file joins two streams on a key and a range of time, such as each order with the payments of the following hour.
// Either record of a pair may arrive first, so both sides store their records, and each new record searches the other
// side's store. The time range keeps the state bounded: once the watermark of the payments has passed 11:00, an order
// from 10:00 can match nothing more and is deleted. Only then can an outer join know that the order has no payment.

// JoinSide describes one input of a join.
type JoinSide[T any] struct {
	// Key appends the join key and returns the record's time. If ok is false, the record matches
	// nothing.
	Key   func(dst []byte, v T) (key []byte, time int64, ok bool)
	Codec Codec[T]
	// Outer emits the records of this side that matched nothing.
	Outer bool
	// Retracts means that the side has retractions. Join supports them only in an inner join without time bounds.
	Retracts bool
	// Late gets the records behind the watermark of their side. It may be nil.
	Late func(v any, watermark int64) error
}

// Joining describes a join of the records with equal keys for which
// Lower ≤ right time − left time ≤ Upper. Start and End mean that there is no bound.
type Joining[L, R, Out any] struct {
	Left         JoinSide[L]
	Right        JoinSide[R]
	Lower, Upper int64
	// Combine returns the result for a pair, or false if the pair does not match after all. For an
	// unmatched record of an outer side, the other argument is nil.
	Combine func(left *L, right *R) (Out, bool)
	// Paired may be nil. UpdatingJoin calls it after each Combine of two records, with the number of copies of that
	// pair, and whether they are retracted. The caller can thus withdraw the error of a pair that no longer exists.
	Paired func(pairs int64, retract bool)
}

// Join returns the two inputs of a symmetric join. A pair is emitted
// when its second record arrives. A record is stored until the watermark of the other input shows
// that it can match no more, and is then emitted if it is an unmatched outer record. So once one
// input has ended, the other needs no state.
//
// A record behind the watermark of its own input is late. It is still joined with the records that have not expired.
func Join[L, R, Out any](env *Env, spec Joining[L, R, Out], out Sink[Out]) (Sink[L], Sink[R]) {
	e := newEmitter(env, out)
	left := &joinInput[L, R, Out]{
		JoinSide: spec.Left, env: env, out: &e, combine: spec.Combine, lower: spec.Lower, upper: spec.Upper,
		records: Timeline{Store: env.Open()}, timers: newSchedule(env), watermark: Start,
	}
	right := &joinInput[R, L, Out]{
		JoinSide: spec.Right, env: env, out: &e, lower: negate(spec.Upper), upper: negate(spec.Lower),
		combine: func(r *R, l *L) (Out, bool) { return spec.Combine(l, r) },
		records: Timeline{Store: env.Open()}, timers: newSchedule(env), watermark: Start, other: left,
	}
	left.other = right
	env.persist(&left.sequence, &right.sequence)
	return left, right
}

// negate returns -d. Start and End, which mean no bound, turn into each other.
func negate(d int64) int64 {
	if d == Start || d == End {
		return ^d
	}
	return -d
}

// joinInput is one side of a Join. It stores its own records, and searches the records of the other side.
type joinInput[T, Other, Out any] struct {
	JoinSide[T]
	env          *Env
	out          *emitter[Out]
	other        *joinInput[Other, T, Out]
	combine      func(*T, *Other) (Out, bool)
	lower, upper int64    // the bounds of the other side's time − this side's time
	records      Timeline // key, time, hash (if it Retracts), sequence → whether it matched, record
	timers       Schedule // expiry time, key in records → nothing
	watermark    int64
	sequence     int64 // keeps records with the same key and time apart, in their order of arrival
	partner      Other // the decoded record in pair; a local variable would be allocated for each pair
	buf          []byte
}

// The first byte of a stored record.
const (
	unmatched = "\x00"
	matched   = "\x01"
)

func (j *joinInput[T, Other, Out]) Push(batch []Change[T]) error {
	for i := range batch {
		if err := j.add(&batch[i].Value, batch[i].Retract); err != nil {
			return err
		}
	}
	return j.out.flush()
}

func (j *joinInput[T, Other, Out]) add(v *T, retract bool) error {
	buf, t, ok := j.Key(j.buf[:0], *v)
	j.buf = buf
	// A record without a usable key, such as NULL, can never match, and need not wait.
	if !ok {
		return j.emitUnmatched(v, 0)
	}
	// In a join without time bounds nothing expires before End, so no record is late.
	if t < j.watermark && j.upper != End {
		j.env.Late++
		if j.Late != nil {
			if err := j.Late(*v, j.watermark); err != nil {
				return err
			}
		}
	}
	first, last := MatchRange(t, j.lower, j.upper)
	state, err := j.probe(v, string(buf), first, last, retract)
	if err != nil {
		return err
	}

	// Store the record only if the other side can still send a match.
	expires := Add(last, 1)
	if expires <= j.other.watermark {
		if state == matched {
			return nil
		}
		return j.emitUnmatched(v, 0)
	}

	j.buf = store.AppendTime(j.buf, t)
	if j.Retracts {
		// The hash lets a retraction find its record without a scan of all records of the key.
		data := j.Codec.Append(nil, *v)
		j.buf = binary.BigEndian.AppendUint64(j.buf, xxh3.Hash(data))
		if retract {
			return j.remove(string(j.buf), string(data))
		}
	}

	j.sequence++
	stored := string(binary.BigEndian.AppendUint64(j.buf, uint64(j.sequence)))
	j.buf = j.Codec.Append(append(j.buf[:0], state...), *v)
	// A record that only End can expire needs no timer, because End clears the whole store.
	if err := j.records.Put(stored, string(j.buf)); err != nil || expires == End {
		return err
	}
	j.timers.Expect(expires)
	return j.timers.Put(store.TimeKey("", expires)+stored, "")
}

// remove deletes one stored copy of a record.
func (j *joinInput[T, Other, Out]) remove(prefix, record string) error {
	return j.records.Scan(prefix, store.PrefixEnd(prefix), func(key, data string) (bool, error) {
		// Different records can have the same hash.
		if data[1:] != record {
			return true, nil
		}
		return false, j.records.Delete(key)
	})
}

// probe joins v with the other side's records in a range of time, and returns matched or unmatched for v.
func (j *joinInput[T, Other, Out]) probe(v *T, joinKey string, from, to int64, retract bool) (state string, err error) {
	state = unmatched
	err = j.other.records.Between(joinKey, from, to, func(key, data string) (bool, error) {
		paired, err := j.pair(v, key, data, retract)
		if paired {
			state = matched
		}
		return true, err
	})
	return state, err
}

// pair emits the result of v and a stored record of the other side, and reports whether they match.
func (j *joinInput[T, Other, Out]) pair(v *T, key, data string, retract bool) (paired bool, err error) {
	if j.partner, err = j.other.Codec.Decode(data[1:]); err != nil {
		return false, err
	}
	result, ok := j.combine(v, &j.partner)
	if !ok {
		return false, nil
	}
	// Mark the partner as matched, so that it is not emitted alone when it expires.
	if j.other.Outer && data[:1] == unmatched {
		if err := j.other.records.Put(key, matched+data[1:]); err != nil {
			return false, err
		}
	}
	return true, j.out.add(result, retract, len(data))
}

func (j *joinInput[T, Other, Out]) emitUnmatched(v *T, size int) error {
	if !j.Outer {
		return nil
	}
	result, _ := j.combine(v, nil)
	return j.out.add(result, false, size)
}

func (j *joinInput[T, Other, Out]) Advance(watermark int64) error {
	j.watermark = watermark
	// This side's watermark limits which of the other side's records can still get a partner.
	if err := j.other.expire(watermark); err != nil {
		return err
	}
	return j.out.advance(min(watermark, j.other.watermark))
}

// expire removes the records that cannot match after the other side's watermark.
func (j *joinInput[T, Other, Out]) expire(watermark int64) (err error) {
	// Not all records have timers, so the end of the input scans the records themselves.
	if watermark == End {
		j.timers.Clear()
		if j.Outer {
			err = j.records.Scan("", "", func(_, data string) (bool, error) { return true, j.emitIfUnmatched(data) })
		}
		j.records.Clear()
		return err
	}
	return j.timers.Drain(watermark, func(timer, _ string) error {
		if j.Outer {
			data, _, err := j.records.Get(timer[store.TimeSize:])
			if err == nil {
				err = j.emitIfUnmatched(data)
			}
			if err != nil {
				return err
			}
		}
		return j.records.Delete(timer[store.TimeSize:])
	})
}

// emitIfUnmatched emits a stored record if it never matched.
func (j *joinInput[T, Other, Out]) emitIfUnmatched(data string) error {
	if data[:1] == matched {
		return nil
	}
	v, err := j.Codec.Decode(data[1:])
	if err != nil {
		return err
	}
	return j.emitUnmatched(&v, len(data))
}
