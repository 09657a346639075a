package engine

import (
	"cmp"
	"encoding/binary"
	"errors"

	"ottla.dev/ottla/internal/engine/store"
)

// A temporal join gives an order from 10:03 the exchange rate that was valid at 10:03. Simply looking up the latest
// rate would make the result depend on which topic happens to be read faster. So the right side keeps each key's
// versions by their start times, and the order waits until the right watermark has passed 10:03, when no earlier rate
// is still to come.

// Versioning describes a join of each left record with the version of a key that was current at its time.
type Versioning[L, R, Out any] struct {
	// Left may be Outer, and may have retractions. The time of a Right record is the start of its version.
	Left  JoinSide[L]
	Right JoinSide[R]
	// Deleted reports whether a right record only ends the previous version.
	Deleted func(R) bool
	// Combine is as for Joining.
	Combine func(left *L, right *R) (Out, bool)
	// Keep is how many milliseconds a replaced version stays after the watermarks have passed its end. It is wall time
	// if the stores are durable, and otherwise event time. With 0, versions stay forever.
	Keep int64
	// Correction lets late versions correct the results. Unless Keep is 0, its Keep then takes the place of that field.
	Correction Correction
}

// TemporalJoin returns the two inputs of the join. If several versions of a key have the same time, the last to arrive
// counts.
//
// A version is late if it starts at or before the time of a left record that has already been joined. Without a
// Correction, it then applies only to records that are joined afterwards. A left record is late if its version may have
// expired.
func TemporalJoin[L, R, Out any](env *Env, spec Versioning[L, R, Out], out Sink[Out]) (Sink[L], Sink[R]) {
	j := &temporalJoin[L, R, Out]{spec: spec, env: env, out: newEmitter(env, out)}
	j.leftWatermark = Start
	j.rightWatermark = Start
	j.joined = Start
	j.expired = Start
	j.versions = env.Open()
	j.begins = newSchedule(env)
	j.waiting = newSchedule(env)
	j.partners = env.Open()
	env.persist(&j.joined, &j.expired)
	corrects := spec.Correction.Keep > 0
	if (env.Durable || corrects) && spec.Keep > 0 {
		j.retention = newRetention(env, Correction{Keep: cmp.Or(spec.Correction.Keep, spec.Keep)})
	}
	if corrects {
		j.kept = &joinedRecords{records: Timeline{Store: env.Open()}, expiry: newSchedule(env)}
	}
	return temporalLeft[L, R, Out]{j}, temporalRight[L, R, Out]{j}
}

type temporalJoin[L, R, Out any] struct {
	spec      Versioning[L, R, Out]
	env       *Env
	out       emitter[Out]
	versions  store.Store // key, inverted time → version; so the newest comes first
	begins    Schedule    // start of a version, key → nothing; timers that delete the key's older versions
	waiting   Schedule    // time, left record → copies
	partners  store.Store // left record → copies, the version that it was joined with; only if Left.Retracts
	retention *retention
	kept      *joinedRecords // nil if results are final; otherwise partners is unused

	leftWatermark, rightWatermark int64
	joined                        int64 // the highest time of a left record that has been joined
	expired                       int64 // the highest time at which an expired version ended
	buf                           []byte
}

// The first byte of a stored version. Its record follows hasRecord.
const (
	noRecord  = "\x00"
	hasRecord = "\x01"
)

// versionKey inverts the time, so that a forward scan from versionKey(key, t) first finds the version that was current
// at t.
func versionKey(key string, t int64) string { return store.TimeKey(key, ^t) }

type temporalRight[L, R, Out any] struct{ *temporalJoin[L, R, Out] }

func (j temporalRight[L, R, Out]) Push(batch []Change[R]) error {
	for _, c := range batch {
		if err := j.addVersion(c.Value); err != nil {
			return err
		}
	}
	return j.out.flush()
}

func (j *temporalJoin[L, R, Out]) addVersion(v R) error {
	buf, t, ok := j.spec.Right.Key(j.buf[:0], v)
	j.buf = buf
	if !ok {
		return nil
	}
	key := string(buf)
	version := noRecord
	if !j.spec.Deleted(v) {
		j.buf = j.spec.Right.Codec.Append(append(j.buf[:0], hasRecord...), v)
		version = string(j.buf)
	}
	if j.kept != nil && t <= max(j.joined, j.horizon()) {
		if stores, err := j.correct(v, keyTime{key, t}, version); err != nil || !stores {
			return err
		}
	} else if t <= j.joined {
		if err := reportLate(j.env, j.spec.Right, v, j.rightWatermark); err != nil {
			return err
		}
	}
	if err := j.versions.Put(versionKey(key, t), version); err != nil || j.spec.Keep == 0 {
		return err
	}
	j.begins.Expect(t)
	return j.begins.Put(store.TimeKey("", t)+key, "")
}

func reportLate[T any](env *Env, side JoinSide[T], v T, watermark int64) error {
	env.Late++
	if side.Late == nil {
		return nil
	}
	return side.Late(v, watermark)
}

func (j temporalRight[L, R, Out]) Advance(watermark int64) error {
	j.rightWatermark = watermark
	// A version with exactly the watermark's time may still arrive, so join only the records before that time.
	err := j.waiting.Drain(Add(watermark, -1), func(entry, data string) error {
		v, err := j.spec.Left.Codec.Decode(entry[store.TimeSize:])
		copies, _ := store.Uvarint(data)
		for ; copies > 0 && err == nil; copies-- {
			err = j.join(v)
		}
		return err
	})
	if err != nil {
		return err
	}
	return j.advance()
}

type temporalLeft[L, R, Out any] struct{ *temporalJoin[L, R, Out] }

func (j temporalLeft[L, R, Out]) Push(batch []Change[L]) error {
	for _, c := range batch {
		buf, t, ok := j.spec.Left.Key(j.buf[:0], c.Value)
		j.buf = buf
		var err error
		switch {
		case !ok:
			err = j.emit(c.Value, noRecord, c.Retract)
		case t >= j.rightWatermark:
			err = j.wait(c, t)
		case j.kept != nil:
			err = j.joinKept(c.Value, keyTime{string(buf), t}, c.Retract)
		case c.Retract:
			err = j.retract(c.Value)
		default:
			err = j.join(c.Value)
		}
		if err != nil {
			return err
		}
	}
	return j.out.flush()
}

func (j temporalLeft[L, R, Out]) Advance(watermark int64) error {
	j.leftWatermark = watermark
	return j.advance()
}

// wait stores a left record until the right watermark has passed its time. A retraction cancels a waiting copy, for
// which nothing has been emitted yet.
func (j *temporalJoin[L, R, Out]) wait(c Change[L], t int64) error {
	j.buf = j.spec.Left.Codec.Append(store.AppendTime(j.buf[:0], t), c.Value)
	entry := string(j.buf)
	data, _, err := j.waiting.Get(entry)
	if err != nil {
		return err
	}
	copies, _ := store.Uvarint(data)
	switch {
	case !c.Retract:
		copies++
	case copies <= 1:
		return j.waiting.Delete(entry)
	default:
		copies--
	}
	j.waiting.Expect(t)
	return j.waiting.Put(entry, string(binary.AppendUvarint(nil, copies)))
}

// versionAt returns the stored version that is current for a key and a time, or "" if there is none.
func (j *temporalJoin[L, R, Out]) versionAt(at keyTime) (version string, err error) {
	err = j.versions.Scan(versionKey(at.key, at.time), store.PrefixEnd(at.key), func(_, data string) (bool, error) {
		version = data
		return false, nil
	})
	return version, err
}

// join emits the result of a left record whose version is known.
func (j *temporalJoin[L, R, Out]) join(v L) error {
	buf, t, _ := j.spec.Left.Key(j.buf[:0], v)
	j.buf = buf
	at := keyTime{string(buf), t}
	if j.kept != nil {
		return j.joinKept(v, at, false)
	}
	version, err := j.versionAt(at)
	if err != nil {
		return err
	}
	// The key may have had a version that has expired since. Treating the record as unmatched could be wrong.
	if version == "" && t < j.expired {
		return reportLate(j.env, j.spec.Left, v, j.leftWatermark)
	}
	j.joined = max(j.joined, t)
	if !j.spec.Left.Retracts {
		return j.emit(v, version, false)
	}

	// Remember the version. A retraction must repeat the emitted result exactly, even if a late version has arrived
	// since. Equal records cannot be told apart, so all copies use the version of the first.
	record := string(j.spec.Left.Codec.Append(nil, v))
	data, found, err := j.partners.Get(record)
	if err != nil {
		return err
	}
	copies, earlier := store.Uvarint(data)
	if found {
		version = earlier
	}
	if err := j.partners.Put(record, string(binary.AppendUvarint(nil, copies+1))+version); err != nil {
		return err
	}
	return j.emit(v, version, false)
}

func (j *temporalJoin[L, R, Out]) retract(v L) error {
	record := string(j.spec.Left.Codec.Append(nil, v))
	data, found, err := j.partners.Get(record)
	// A record that was dropped as late has no entry, and no result to retract.
	if err != nil || !found {
		return err
	}
	copies, version := store.Uvarint(data)
	if copies == 1 {
		err = j.partners.Delete(record)
	} else {
		err = j.partners.Put(record, string(binary.AppendUvarint(nil, copies-1))+version)
	}
	if err != nil {
		return err
	}
	return j.emit(v, version, true)
}

// emit emits or retracts the result of a left record and a stored version, which is "" if there is none.
func (j *temporalJoin[L, R, Out]) emit(v L, version string, retract bool) error {
	if version != "" && version != noRecord {
		partner, err := j.spec.Right.Codec.Decode(version[len(hasRecord):])
		if err != nil {
			return err
		}
		if result, ok := j.spec.Combine(&v, &partner); ok {
			return j.out.add(result, retract, len(version))
		}
	}
	if !j.spec.Left.Outer {
		return nil
	}
	result, _ := j.spec.Combine(&v, nil)
	return j.out.add(result, retract, 0)
}

// advance deletes expired versions, and passes on the lower of the two watermarks. No waiting record is older than that
// watermark.
func (j *temporalJoin[L, R, Out]) advance() error {
	watermark := min(j.leftWatermark, j.rightWatermark)
	if j.spec.Keep > 0 && watermark != End {
		horizon := Add(watermark, -j.spec.Keep)
		if j.retention != nil {
			if err := errors.Join(j.retention.advance(watermark), j.kept.expire(j.retention)); err != nil {
				return err
			}
			horizon = j.retention.horizon
		}
		err := j.begins.Drain(horizon, func(entry, _ string) error {
			return j.expireBefore(entry[store.TimeSize:], store.ReadTime(entry))
		})
		if err != nil {
			return err
		}
	}
	return j.out.advance(watermark)
}

// expireBefore deletes the versions of a key that start before t. The version at t stays, since it may still be
// current, unless it only marks a deletion. With corrections such a mark stays too, because it ends a late version.
func (j *temporalJoin[L, R, Out]) expireBefore(key string, t int64) error {
	current := versionKey(key, t)
	return j.versions.Scan(current, store.PrefixEnd(key), func(stored, version string) (bool, error) {
		if stored == current && (version != noRecord || j.kept != nil) {
			return true, nil
		}
		j.expired = max(j.expired, t)
		return true, j.versions.Delete(stored)
	})
}
