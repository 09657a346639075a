package engine

import (
	"encoding/binary"

	"ottla.dev/ottla/internal/engine/store"
)

// This file lets late versions correct a temporal join. Say an order from 10:03 was joined with the rate from 9:00, and
// then a rate from 10:00 arrives. The join has kept the order, so it retracts the result and emits another.
//
// The emitted result of a kept record always has the version that the join would find for it now. A retraction of the
// record therefore needs no memory of its version.

// joinedRecords are the left records of a temporal join that have been emitted, from the horizon on.
type joinedRecords struct {
	records Timeline // key, time, left record → copies
	expiry  Schedule // time+1, key → nothing
}

// horizon returns the time before which left records and replaced versions are no longer kept.
func (j *temporalJoin[L, R, Out]) horizon() int64 {
	if j.retention == nil {
		return Start
	}
	return j.retention.horizon
}

// joinKept emits or retracts the result of a left record, and updates the kept records.
func (j *temporalJoin[L, R, Out]) joinKept(v L, at keyTime, retract bool) error {
	version, err := j.versionAt(at)
	if err != nil {
		return err
	}
	if at.time >= j.horizon() {
		err = j.keep(v, at, retract)
	} else if j.spec.Left.Retracts || version == "" && at.time < j.expired {
		// The version may have expired. Or the record is half of an update, whose retraction cannot be emitted.
		return reportLate(j.env, j.spec.Left, v, j.leftWatermark)
	}
	if err != nil {
		return err
	}
	j.joined = max(j.joined, at.time)
	return j.emit(v, version, retract)
}

// keep adds or removes a copy of a left record.
func (j *temporalJoin[L, R, Out]) keep(v L, at keyTime, retract bool) error {
	stored := string(j.spec.Left.Codec.Append([]byte(j.kept.records.At(at.key, at.time)), v))
	data, found, err := j.kept.records.Get(stored)
	copies, _ := store.Uvarint(data)
	switch {
	case err != nil:
		return err
	case !retract:
		copies++
	case !found:
		return errNotAdded
	case copies == 1:
		return j.kept.records.Delete(stored)
	default:
		copies--
	}
	err = j.kept.records.Put(stored, string(binary.AppendUvarint(nil, copies)))
	if err != nil || found || j.retention == nil {
		return err
	}
	j.kept.expiry.Expect(at.time + 1)
	return j.kept.expiry.Put(store.TimeKey("", at.time+1)+at.key, "")
}

// correct applies a late version, whose record is v, to the results that have been emitted. It reports whether the
// version is to be stored.
func (j *temporalJoin[L, R, Out]) correct(v R, at keyTime, version string) (stores bool, err error) {
	old, err := j.versionAt(at)
	if err != nil {
		return false, err
	}
	next := End // the start of the key's next version
	err = j.versions.ReverseScan(at.key, versionKey(at.key, at.time), func(stored, _ string) (bool, error) {
		next = ^store.ReadTime(stored[len(at.key):])
		return false, nil
	})
	horizon := j.horizon()
	// Versions between this one and the next may have expired, and it must not appear to take their place.
	stores = next > horizon
	if err != nil || stores && old == version {
		return stores, err
	}
	if !stores {
		j.expired = max(j.expired, next)
	}
	// The left records before the horizon are no longer known, and their results may need this version.
	if forgotten := min(Add(horizon, -1), j.joined); at.time <= forgotten {
		if err := reportLate(j.env, j.spec.Right, v, forgotten); err != nil {
			return false, err
		}
	}
	if !stores {
		return false, nil
	}
	return true, j.rejoin(at.key, max(at.time, horizon), Add(next, -1), old, version)
}

// rejoin replaces the version in the results of a key's left records with times in [from, to].
func (j *temporalJoin[L, R, Out]) rejoin(key string, from, to int64, old, version string) error {
	changed := false
	err := j.kept.records.Between(key, from, to, func(stored, data string) (bool, error) {
		changed = true
		v, err := j.spec.Left.Codec.Decode(stored[len(key)+store.TimeSize:])
		for copies, _ := store.Uvarint(data); copies > 0 && err == nil; copies-- {
			if err = j.emit(v, old, true); err == nil {
				err = j.emit(v, version, false)
			}
		}
		return true, err
	})
	if changed && j.spec.Correction.Counted {
		j.env.Corrected++
	}
	return err
}

// expire deletes the records before the horizon. k may be nil.
func (k *joinedRecords) expire(r *retention) error {
	if k == nil {
		return nil
	}
	return r.expire(&k.expiry, func(timer, _ string) error {
		t := store.ReadTime(timer) - 1
		return k.records.Between(timer[store.TimeSize:], t, t, func(stored, _ string) (bool, error) {
			return true, k.records.Delete(stored)
		})
	})
}
