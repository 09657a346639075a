package engine

import (
	"encoding/binary"

	"ottla.dev/ottla/internal/engine/store"
)

// Versioning describes a join of each left record with the version of a key that was current at its time.
type Versioning[L, R, Out any] struct {
	// Left may be Outer, and may have retractions. The time of Right is that at which a version begins.
	Left  JoinSide[L]
	Right JoinSide[R]
	// Deleted reports whether a right record only ends the previous version.
	Deleted func(R) bool
	// Combine is as for Joining.
	Combine func(left *L, right *R) (Out, bool)
	// Keep is for how many milliseconds a version stays after the left watermark has passed its end: of wall time
	// if the stores are durable, and otherwise of event time. With 0, versions stay forever.
	Keep int64
}

// TemporalJoin returns the two inputs of the join. A left record waits until the right watermark has passed its
// time, so the result does not depend on the order of the inputs. Of versions with one time, the last counts.
//
// A result is never changed by the right side. A version is late if it begins at or before the time of a record
// that has been joined; it then counts only for later records. A left record is late if its version may have expired.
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
	if env.Durable && spec.Keep > 0 {
		j.retention = newRetention(env, Correction{Keep: spec.Keep})
	}
	return temporalLeft[L, R, Out]{j}, temporalRight[L, R, Out]{j}
}

type temporalJoin[L, R, Out any] struct {
	spec      Versioning[L, R, Out]
	env       *Env
	out       emitter[Out]
	versions  store.Store // key, inverted time → version; so the newest comes first
	begins    Schedule    // time, key → nothing; at the horizon, a version makes the older ones expire
	waiting   Schedule    // time, left record → copies
	partners  store.Store // left record → copies, version; if it may be retracted
	retention *retention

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

func versionKey(key string, t int64) string { return store.TimeKey(key, ^t) }

type temporalRight[L, R, Out any] struct{ *temporalJoin[L, R, Out] }

func (j temporalRight[L, R, Out]) Push(batch []Change[R]) error {
	for _, c := range batch {
		if err := j.addVersion(c.Value); err != nil {
			return err
		}
	}
	return nil
}

func (j *temporalJoin[L, R, Out]) addVersion(v R) error {
	buf, t, ok := j.spec.Right.Key(j.buf[:0], v)
	j.buf = buf
	if !ok {
		return nil
	}
	key := string(buf)
	if t <= j.joined {
		if err := reportLate(j.env, j.spec.Right, v, j.rightWatermark); err != nil {
			return err
		}
	}
	version := noRecord
	if !j.spec.Deleted(v) {
		j.buf = j.spec.Right.Codec.Append(append(j.buf[:0], hasRecord...), v)
		version = string(j.buf)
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

// wait adds a left record to those that wait for the right watermark, or removes it.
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

// join emits the result of a left record whose version is known.
func (j *temporalJoin[L, R, Out]) join(v L) error {
	buf, t, _ := j.spec.Left.Key(j.buf[:0], v)
	j.buf = buf
	key := string(buf)
	version := ""
	err := j.versions.Scan(versionKey(key, t), store.PrefixEnd(key), func(_, data string) (bool, error) {
		version = data
		return false, nil
	})
	if err != nil {
		return err
	}
	if version == "" && t < j.expired {
		return reportLate(j.env, j.spec.Left, v, j.leftWatermark)
	}
	j.joined = max(j.joined, t)
	if !j.spec.Left.Retracts {
		return j.emit(v, version, false)
	}

	// The retraction must have the same partner, even if a late version has arrived since.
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

// advance lets versions expire, and passes on the watermark. No waiting record is older than it.
func (j *temporalJoin[L, R, Out]) advance() error {
	watermark := min(j.leftWatermark, j.rightWatermark)
	if j.spec.Keep > 0 && watermark != End {
		horizon := Add(watermark, -j.spec.Keep)
		if j.retention != nil {
			if err := j.retention.advance(watermark); err != nil {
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

// expireBefore deletes the versions of a key before the one that begins at t, and that one if it is a deletion.
func (j *temporalJoin[L, R, Out]) expireBefore(key string, t int64) error {
	current := versionKey(key, t)
	return j.versions.Scan(current, store.PrefixEnd(key), func(stored, version string) (bool, error) {
		if stored == current && version != noRecord {
			return true, nil
		}
		j.expired = max(j.expired, t)
		return true, j.versions.Delete(stored)
	})
}
