package engine

import (
	"encoding/binary"
	"errors"

	"github.com/zeebo/xxh3"

	"ottla.dev/ottla/internal/engine/store"
)

// CorrectedJoin joins two inputs window by window, and lets late records correct the result. Say a left join of hourly
// clicks with hourly sales has emitted (10:00, 50 clicks, NULL), and then a late sale arrives. Join would have deleted
// the clicks by then. CorrectedJoin keeps all records for Correction.Keep after their window has closed, so it can
// retract the row with NULL and emit the pair.
//
// Records match only if their times are equal, such as the ends of their windows, so Lower and Upper must be 0. Both
// sides may have retractions. A pair is emitted when its second record arrives, and an unmatched outer record when the
// watermarks of both sides have passed its time. Stored keys start with the time, so the records need no timers.
func CorrectedJoin[L, R, Out any](env *Env, spec Joining[L, R, Out], c Correction, out Sink[Out]) (Sink[L], Sink[R]) {
	shared := &correctedJoin[Out]{out: newEmitter(env, out), closed: Start}
	left := &correctedSide[L, R, Out]{
		correctedJoin: shared,
		JoinSide:      spec.Left,
		combine:       spec.Combine,
		records:       newSchedule(env),
		watermark:     Start,
	}
	left.other = &correctedSide[R, L, Out]{
		correctedJoin: shared,
		JoinSide:      spec.Right,
		combine:       func(r *R, l *L) (Out, bool) { return spec.Combine(l, r) },
		records:       newSchedule(env),
		watermark:     Start,
		other:         left,
	}
	shared.retention = newRetention(env, c)
	env.persist(&shared.sequence, &shared.closed)
	return left, left.other
}

// correctedJoin is the state that both sides of a CorrectedJoin share.
type correctedJoin[Out any] struct {
	*retention
	out      emitter[Out]
	closed   int64 // the unmatched records up to this time have been emitted
	sequence int64 // keeps equal records apart
	buf      []byte
}

type correctedSide[T, Other, Out any] struct {
	*correctedJoin[Out]
	JoinSide[T]
	other     *correctedSide[Other, T, Out]
	combine   func(*T, *Other) (Out, bool)
	records   Schedule // time, key, hash of the record (if it Retracts), sequence → record
	watermark int64
}

func (j *correctedSide[T, Other, Out]) Push(batch []Change[T]) error {
	for i := range batch {
		if err := j.apply(&batch[i].Value, batch[i].Retract); err != nil {
			return err
		}
	}
	return j.out.flush()
}

// group returns the time of a record, and the prefix under which it and its partners are stored.
func (j *correctedSide[T, Other, Out]) group(v *T) (prefix string, t int64, ok bool) {
	j.buf, t, ok = j.Key(j.buf[:0], *v)
	return store.TimeKey("", t) + string(j.buf), t, ok
}

// apply adds or retracts a record, and emits the resulting changes.
func (j *correctedSide[T, Other, Out]) apply(v *T, retract bool) error {
	prefix, t, ok := j.group(v)
	switch {
	case !ok:
		return j.emitAlone(v, retract)
	case t <= j.horizon:
		// The window's records are no longer kept, so it cannot be corrected.
		j.env.Late++
		if j.Late == nil {
			return nil
		}
		return j.Late(*v, j.watermark)
	case t <= j.closed:
		j.count()
	}

	// emitPairs checks whether each partner has a match other than v, so v must not be in the store during that call. A
	// retracted record is therefore removed before the call, and a new record is stored after it.
	if retract {
		if err := j.remove(prefix, v); err != nil {
			return err
		}
	}
	if err := j.emitPairs(prefix, v, retract, t <= j.closed); err != nil || retract {
		return err
	}
	data := j.Codec.Append(nil, *v)
	j.sequence++
	j.records.Expect(t)
	key := binary.BigEndian.AppendUint64(j.identify(prefix, data), uint64(j.sequence))
	return j.records.Put(string(key), string(data))
}

// identify returns the start of a record's key. The hash lets a retraction find its record without a scan of all
// records of the group.
func (j *correctedSide[T, Other, Out]) identify(prefix string, data []byte) []byte {
	j.buf = append(j.buf[:0], prefix...)
	if j.Retracts {
		j.buf = binary.BigEndian.AppendUint64(j.buf, xxh3.Hash(data))
	}
	return j.buf
}

// remove deletes one stored copy of a record.
func (j *correctedSide[T, Other, Out]) remove(prefix string, v *T) error {
	data := j.Codec.Append(nil, *v)
	prefix = string(j.identify(prefix, data))
	return j.records.Scan(prefix, store.PrefixEnd(prefix), func(key, stored string) (bool, error) {
		if stored != string(data) {
			return true, nil
		}
		return false, j.records.Delete(key)
	})
}

// eachMatch calls f with each partner of a record and their result, until f returns false or an error.
func (j *correctedSide[T, Other, Out]) eachMatch(prefix string, v *T, f func(*Other, Out) (bool, error)) error {
	return j.other.records.Scan(prefix, store.PrefixEnd(prefix), func(_, data string) (bool, error) {
		partner, err := j.other.Codec.Decode(data)
		if err != nil {
			return false, err
		}
		if result, ok := j.combine(v, &partner); ok {
			return f(&partner, result)
		}
		return true, nil
	})
}

// emitPairs emits or retracts the pairs of a record. In a closed window it also corrects the unmatched records.
func (j *correctedSide[T, Other, Out]) emitPairs(prefix string, v *T, retract, closed bool) error {
	found := false
	err := j.eachMatch(prefix, v, func(partner *Other, pair Out) (bool, error) {
		found = true
		// An open window has emitted no unmatched records yet, so there are none to correct.
		if !closed {
			return true, j.out.add(pair, retract, 0)
		}
		// If v is the partner's only match, the pair and the partner's unmatched row replace each other. The retraction
		// goes first, because both rows may have the same key in the result.
		if retract {
			return true, errors.Join(j.out.add(pair, true, 0), j.other.emitIfUnmatched(prefix, partner, false))
		}
		return true, errors.Join(j.other.emitIfUnmatched(prefix, partner, true), j.out.add(pair, false, 0))
	})
	if err != nil || found || !closed {
		return err
	}
	return j.emitAlone(v, retract)
}

// emitIfUnmatched emits or retracts the unmatched row of an outer record, unless the record has a stored partner.
func (j *correctedSide[T, Other, Out]) emitIfUnmatched(prefix string, v *T, retract bool) error {
	if !j.Outer {
		return nil
	}
	found := false
	err := j.eachMatch(prefix, v, func(*Other, Out) (bool, error) {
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
	// Records with exactly the watermark's time may still arrive, so only earlier times close.
	if closes := Add(both, -1); closes > j.closed {
		if err := errors.Join(j.close(closes), j.other.close(closes)); err != nil {
			return err
		}
		j.closed = closes
	}
	if err := errors.Join(j.advance(j.closed), j.expire(&j.records, nil), j.expire(&j.other.records, nil)); err != nil {
		return err
	}
	return j.out.advance(both)
}

// close emits the unmatched outer records with times in (j.closed, upTo].
func (j *correctedSide[T, Other, Out]) close(upTo int64) error {
	if !j.Outer {
		return nil
	}
	return j.records.Scan(
		store.PrefixEnd(store.TimeKey("", j.closed)),
		store.PrefixEnd(store.TimeKey("", upTo)),
		func(_, data string) (bool, error) {
			v, err := j.Codec.Decode(data)
			if err != nil {
				return false, err
			}
			prefix, _, _ := j.group(&v)
			return true, j.emitIfUnmatched(prefix, &v, false)
		},
	)
}
