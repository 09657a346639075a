package engine

import (
	"encoding/binary"
	"errors"

	"github.com/zeebo/xxh3"

	"ottla.dev/ottla/internal/engine/store"
)

// This file has the joins by time whose results late records correct. Say a left join of orders with the payments of
// the next minute has emitted (order 7, NULL), and then a late payment arrives. Join would have deleted the order by
// then. The operators here keep all records for Correction.Keep longer, so they can retract the row with NULL and emit
// the pair.
//
// A pair is emitted when its second record arrives. A record closes when the watermark shows that only a late record
// can still match it, and is then emitted if it is an unmatched outer record. Both sides may have retractions. An inner
// join of sides without retractions emits none.

// CorrectedJoin joins two inputs window by window. Records match only if their times are equal, such as the ends of
// their windows, so Lower and Upper must be 0. A window closes when the watermarks of both sides have passed it.
func CorrectedJoin[L, R, Out any](env *Env, spec Joining[L, R, Out], c Correction, out Sink[Out]) (Sink[L], Sink[R]) {
	left, right := newCorrectedSides(env, spec, out)
	left.records = &windowRecords{newSchedule(env)}
	right.records = &windowRecords{newSchedule(env)}
	right.closed = left.closed
	left.retention = newRetention(env, c)
	env.persist(&left.sequence, left.closed)
	return left, right
}

// CorrectedIntervalJoin is Join with corrections. Lower and Upper must both be bounds.
func CorrectedIntervalJoin[L, R, Out any](
	env *Env, spec Joining[L, R, Out], c Correction, out Sink[Out],
) (Sink[L], Sink[R]) {
	left, right := newCorrectedSides(env, spec, out)
	left.records = newIntervalRecords(env, left.lower, left.upper)
	right.records = newIntervalRecords(env, right.lower, right.upper)
	left.retention = newRetention(env, c)
	env.persist(&left.sequence, left.closed, right.closed)
	return left, right
}

// newCorrectedSides returns two sides that still lack their stores.
func newCorrectedSides[L, R, Out any](
	env *Env, spec Joining[L, R, Out], out Sink[Out],
) (*correctedSide[L, R, Out], *correctedSide[R, L, Out]) {
	shared := &correctedJoin[Out]{out: newEmitter(env, out)}
	left := &correctedSide[L, R, Out]{
		correctedJoin: shared, JoinSide: spec.Left, lower: spec.Lower, upper: spec.Upper,
		combine: spec.Combine, watermark: Start, closed: new(Start),
	}
	left.other = &correctedSide[R, L, Out]{
		correctedJoin: shared, JoinSide: spec.Right, lower: -spec.Upper, upper: -spec.Lower,
		combine:   func(r *R, l *L) (Out, bool) { return spec.Combine(l, r) },
		watermark: Start, closed: new(Start), other: left,
	}
	return left, left.other
}

// correctedJoin is the state that both sides of a corrected join share.
type correctedJoin[Out any] struct {
	*retention
	out      emitter[Out]
	sequence int64 // keeps equal records apart
	buf      []byte
}

type correctedSide[T, Other, Out any] struct {
	*correctedJoin[Out]
	JoinSide[T]
	other        *correctedSide[Other, T, Out]
	combine      func(*T, *Other) (Out, bool)
	lower, upper int64 // the bounds of the other side's time − this side's time
	records      keptRecords
	watermark    int64
	// closed is the time of the other side up to which only late records arrive. In a join of windows, both sides point
	// to the same variable.
	closed *int64
}

// keyTime is the join key and the time of a record.
type keyTime struct {
	key  string
	time int64
}

func (j *correctedSide[T, Other, Out]) Push(batch []Change[T]) error {
	for i := range batch {
		if err := j.apply(&batch[i].Value, batch[i].Retract); err != nil {
			return err
		}
	}
	return j.out.flush()
}

func (j *correctedSide[T, Other, Out]) keyTimeOf(v *T) (at keyTime, ok bool) {
	j.buf, at.time, ok = j.Key(j.buf[:0], *v)
	at.key = string(j.buf)
	return at, ok
}

// isClosed reports whether a record at a time has been emitted if it is unmatched.
func (j *correctedSide[T, Other, Out]) isClosed(t int64) bool {
	return Saturate(t, j.upper) <= *j.closed
}

// apply adds or retracts a record, and emits the resulting changes.
func (j *correctedSide[T, Other, Out]) apply(v *T, retract bool) error {
	at, ok := j.keyTimeOf(v)
	switch {
	case !ok:
		return j.emitAlone(v, retract)
	case at.time <= j.horizon:
		// The record's partners are no longer kept, so the result cannot be corrected.
		return reportLate(j.env, j.JoinSide, *v, j.watermark)
	case at.time <= *j.other.closed:
		j.count()
	}

	// emitPairs checks whether each partner has a match other than v, so v must not be in the store during that call. A
	// retracted record is therefore removed before the call, and a new record is stored after it.
	if retract {
		if err := j.remove(at, v); err != nil {
			return err
		}
	}
	if err := j.emitPairs(at, v, retract); err != nil || retract {
		return err
	}
	data := j.Codec.Append(nil, *v)
	j.sequence++
	stored := binary.BigEndian.AppendUint64(j.identify(at, data), uint64(j.sequence))
	return j.records.add(string(stored), at.time, string(data))
}

// identify returns the start of a record's stored key. The hash lets a retraction find its record without a scan of all
// records with its key and time.
func (j *correctedSide[T, Other, Out]) identify(at keyTime, data []byte) []byte {
	j.buf = append(j.buf[:0], j.records.prefix(at)...)
	if j.Retracts {
		j.buf = binary.BigEndian.AppendUint64(j.buf, xxh3.Hash(data))
	}
	return j.buf
}

// remove deletes one stored copy of a record.
func (j *correctedSide[T, Other, Out]) remove(at keyTime, v *T) error {
	data := j.Codec.Append(nil, *v)
	prefix := string(j.identify(at, data))
	return j.records.Scan(prefix, store.PrefixEnd(prefix), func(key, stored string) (bool, error) {
		if stored != string(data) {
			return true, nil
		}
		return false, j.records.Delete(key)
	})
}

// eachMatch calls f with each partner of a record, the partner's time and their result, until f returns false or an
// error.
func (j *correctedSide[T, Other, Out]) eachMatch(at keyTime, v *T, f func(*Other, int64, Out) (bool, error)) error {
	first, last := MatchRange(at.time, j.lower, j.upper)
	return j.other.records.between(at.key, first, last, func(t int64, data string) (bool, error) {
		partner, err := j.other.Codec.Decode(data)
		if err != nil {
			return false, err
		}
		if result, ok := j.combine(v, &partner); ok {
			return f(&partner, t, result)
		}
		return true, nil
	})
}

// emitPairs emits or retracts the pairs of a record, and corrects the unmatched records that have closed.
func (j *correctedSide[T, Other, Out]) emitPairs(at keyTime, v *T, retract bool) error {
	found := false
	err := j.eachMatch(at, v, func(partner *Other, t int64, pair Out) (bool, error) {
		found = true
		// An open partner has not been emitted as unmatched, so there is nothing to correct.
		if !j.other.isClosed(t) {
			return true, j.out.add(pair, retract, 0)
		}
		// If v is the partner's only match, the pair and the partner's unmatched row replace each other. The retraction
		// goes first, because both rows may have the same key in the result.
		its := keyTime{at.key, t}
		if retract {
			return true, errors.Join(j.out.add(pair, true, 0), j.other.emitIfUnmatched(its, partner, false))
		}
		return true, errors.Join(j.other.emitIfUnmatched(its, partner, true), j.out.add(pair, false, 0))
	})
	if err != nil || found || !j.isClosed(at.time) {
		return err
	}
	return j.emitAlone(v, retract)
}

// emitIfUnmatched emits or retracts the unmatched row of an outer record, unless the record has a stored partner.
func (j *correctedSide[T, Other, Out]) emitIfUnmatched(at keyTime, v *T, retract bool) error {
	if !j.Outer {
		return nil
	}
	found := false
	err := j.eachMatch(at, v, func(*Other, int64, Out) (bool, error) {
		found = true
		return false, nil
	})
	if err != nil || found {
		return err
	}
	return j.emitAlone(v, retract)
}

// emitAlone emits or retracts a record without a partner, if its side is outer.
func (j *correctedSide[T, Other, Out]) emitAlone(v *T, retract bool) error {
	if !j.Outer {
		return nil
	}
	result, _ := j.combine(v, nil)
	return j.out.add(result, retract, 0)
}

func (j *correctedSide[T, Other, Out]) Advance(watermark int64) error {
	j.watermark = watermark
	both := min(watermark, j.other.watermark)
	windowed := j.closed == j.other.closed
	if windowed {
		watermark = both
	}
	// Records with exactly the watermark's time may still arrive, so only earlier times close.
	if closes := Add(watermark, -1); closes > *j.other.closed {
		var err error
		if windowed {
			err = j.close(closes)
		}
		if err := errors.Join(err, j.other.close(closes)); err != nil {
			return err
		}
		*j.other.closed = closes
	}
	err := errors.Join(
		j.advance(min(*j.closed, *j.other.closed)), j.records.expire(j.retention), j.other.records.expire(j.retention))
	if err != nil {
		return err
	}
	return j.out.advance(both)
}

// close emits the unmatched outer records whose latest possible partner has a time in (j.closed, upTo].
func (j *correctedSide[T, Other, Out]) close(upTo int64) error {
	if !j.Outer {
		return nil
	}
	return j.records.closing(*j.closed, upTo, func(data string) error {
		v, err := j.Codec.Decode(data)
		if err != nil {
			return err
		}
		at, _ := j.keyTimeOf(&v)
		return j.emitIfUnmatched(at, &v, false)
	})
}
