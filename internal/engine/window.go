package engine

import (
	"encoding/binary"
	"errors"

	"ottla.dev/ottla/internal/engine/store"
)

// The operators in this file label records with their windows, and leave any aggregation to the next operator.
//
// A hopping window follows from the record's time alone, so Hop needs no store. The bounds of a session depend on other
// records: with a gap of 5, records at 10 and 18 are in separate sessions until a record at 14 joins them. So Session
// stores the records, and labels them only when the watermark shows that their session can no longer grow.

// Hopping describes windows [start, start+Size) whose starts are the multiples of Slide. They are
// tumbling windows if Slide equals Size.
type Hopping[In, Out any] struct {
	Size, Slide int64
	// Time returns a record's time, or false to drop the record.
	Time func(In) (int64, bool)
	// Assign returns the record as a member of a window.
	Assign func(v In, start, end int64) Out
	// KeepLate emits records for closed windows too, so that a later operator can correct its results or drop the
	// records.
	KeepLate bool
}

// Hop returns an operator that emits each record once for every window that contains it and is
// still open. A record is late if any of its windows has closed.
func Hop[In, Out any](env *Env, spec Hopping[In, Out], out Sink[Out]) Sink[In] {
	h := &hop[In]{watermark: Start}
	dropped := env.takeLateHandler()
	h.Sink = FlatMap(env, func(v In, emit func(Out) error) error {
		t, ok := spec.Time(v)
		if !ok {
			return nil
		}
		late := false
		for start := FirstWindow(t, spec.Size, spec.Slide); start <= t; start += spec.Slide {
			if start+spec.Size <= h.watermark && !spec.KeepLate {
				late = true
			} else if err := emit(spec.Assign(v, start, start+spec.Size)); err != nil {
				return err
			}
		}
		if late {
			return dropped(v, h.watermark)
		}
		return nil
	}, out)
	return h
}

type hop[In any] struct {
	Sink[In]
	watermark int64
}

func (h *hop[In]) Advance(watermark int64) error {
	h.watermark = watermark
	return h.Sink.Advance(watermark)
}

// Sessions describes session windows: records of one key that are at most Gap apart share a session.
type Sessions[In, Out any] struct {
	Gap   int64
	Key   func(dst []byte, v In) []byte
	Time  func(In) (int64, bool) // false drops the record
	Codec Codec[In]
	// Assign returns the record as a member of the session whose records span [first, last].
	Assign     func(v In, first, last int64) Out
	Correction Correction
}

// Session returns an operator that emits the records of a session when the watermark is more than the gap after its
// last record. A record is late if its own session would already have closed, or if it would extend a closed session.
// Without a Correction it is then dropped. The input must have no retractions.
func Session[In, Out any](env *Env, spec Sessions[In, Out], out Sink[Out]) Sink[In] {
	if env.Bounded {
		return &boundedSession[In, Out]{
			Sessions: spec,
			out:      newEmitter(env, out),
			records:  env.Scratch.NewSorter(false),
		}
	}
	s := &session[In, Out]{
		Sessions: spec, env: env, out: newEmitter(env, out),
		records: Timeline{Store: env.Open()}, timers: newSchedule(env), watermark: Start,
		closed: env.Open(), expiry: newSchedule(env), forgotten: Start,
	}
	env.persist(&s.sequence, &s.forgotten)
	s.dropped = env.takeLateHandler()
	s.kept = newClosedSessions(env, spec.Gap, spec.Correction)
	if s.kept != nil {
		s.keptRecords = Timeline{Store: env.Open()}
	}
	return s
}

// session stores records, not sessions. Each record sets a timer; when it fires and no record has followed
// within the gap, that record was the last of its session. The end of a session is its latest time plus the gap.
type session[In, Out any] struct {
	Sessions[In, Out]
	env       *Env
	out       emitter[Out]
	records   Timeline    // key, time, sequence → record
	timers    Schedule    // time+Gap+1, key → nothing; when a session that ends with this record closes
	closed    store.Store // key → the end of its last emitted session, for one more gap
	expiry    Schedule    // end+Gap+1, key → nothing; when the entry in closed is deleted
	forgotten int64       // the highest end that has been deleted from closed, for any key
	watermark int64
	sequence  int64
	buf       []byte

	dropped     lateHandler
	kept        *closedSessions // nil if results are final; otherwise closed is unused
	keptRecords Timeline        // like records, for the sessions in kept
}

// sequenceSize is the length of the sequence number that keeps otherwise equal keys apart, in order of
// arrival.
const sequenceSize = 8

func (s *session[In, Out]) Push(batch []Change[In]) error {
	for _, c := range batch {
		if t, ok := s.Time(c.Value); ok {
			if err := s.add(c.Value, t); err != nil {
				return err
			}
		}
	}
	return s.out.flush()
}

func (s *session[In, Out]) add(v In, t int64) error {
	s.buf = s.Key(s.buf[:0], v)
	key := string(s.buf)
	if t < s.watermark {
		if s.kept != nil {
			return s.correct(key, v, t)
		}
		if late, err := s.late(key, t); err != nil || late {
			return errors.Join(err, s.dropped(v, s.watermark))
		}
	}

	s.sequence++
	stored := string(binary.BigEndian.AppendUint64(store.AppendTime(s.buf, t), uint64(s.sequence)))
	s.buf = s.Codec.Append(s.buf[:0], v)
	if err := s.records.Put(stored, string(s.buf)); err != nil {
		return err
	}
	return s.setTimer(key, t)
}

// setTimer sets the timer of a record at t.
func (s *session[In, Out]) setTimer(key string, t int64) error {
	closes := SessionCloses(t, s.Gap)
	s.timers.Expect(closes)
	return s.timers.Put(store.TimeKey("", closes)+key, "")
}

// late reports whether a record behind the watermark would change a session that may have been emitted.
func (s *session[In, Out]) late(key string, t int64) (bool, error) {
	// A session of this record alone would have closed, so it needs a later record to keep it open.
	if t+s.Gap < s.watermark {
		if open, err := s.hasRecord(key, t, t+s.Gap); err != nil || !open {
			return true, err
		}
	}

	// The record must also lie after the key's last emitted session.
	end, known, err := s.closed.Get(key)
	switch {
	case err != nil:
		return false, err
	case known:
		return t <= store.ReadTime(end), nil
	case t > s.forgotten:
		return false, nil
	}
	// The key may have had a session that ended after t and has been forgotten. The record is safe only if an
	// open session starts no later than it.
	inside, err := s.hasRecord(key, Start, t)
	return !inside, err
}

// remember stores the end of a key's emitted session, so that late can recognize records that belong to it. The entry
// expires after one more gap, or the state would grow with every key ever seen.
func (s *session[In, Out]) remember(key string, end int64) error {
	if err := s.closed.Put(key, store.TimeKey("", end)); err != nil {
		return err
	}
	s.expiry.Expect(end + s.Gap + 1)
	return s.expiry.Put(store.TimeKey("", end+s.Gap+1)+key, "")
}

// forget handles a timer of s.expiry. It deletes the key's entry in s.closed, unless a later session has replaced that
// entry.
func (s *session[In, Out]) forget(timer, _ string) error {
	key := timer[store.TimeSize:]
	end := store.ReadTime(timer) - s.Gap - 1
	stored, known, err := s.closed.Get(key)
	if err != nil || !known || store.ReadTime(stored) != end {
		return err
	}
	s.forgotten = max(s.forgotten, end)
	return s.closed.Delete(key)
}

// hasRecord reports whether a key has a record in [from, to].
func (s *session[In, Out]) hasRecord(key string, from, to int64) (found bool, err error) {
	err = s.records.Between(key, from, to, func(string, string) (bool, error) {
		found = true
		return false, nil
	})
	return found, err
}

func (s *session[In, Out]) Advance(watermark int64) (err error) {
	s.watermark = watermark
	if watermark == End {
		err = s.closeAll()
		s.records.Clear()
		s.timers.Clear()
		s.closed.Clear()
		s.expiry.Clear()
	} else {
		err = errors.Join(s.timers.Drain(watermark, s.fire), s.kept.advanceTo(watermark, s.forgetRecords))
		if err == nil {
			err = s.expiry.Drain(watermark, s.forget)
		}
	}
	if err != nil {
		return err
	}
	return s.out.advance(watermark)
}

// fire emits the session that ends with the record of a timer, unless a later record continues it.
func (s *session[In, Out]) fire(timer, _ string) error {
	key := timer[store.TimeSize:]
	last := store.ReadTime(timer) - s.Gap - 1
	if continues, err := s.hasRecord(key, last+1, last+s.Gap); err != nil || continues {
		return err
	}
	if s.kept == nil {
		if err := s.remember(key, last+s.Gap); err != nil {
			return err
		}
	}
	// The key's earlier sessions had earlier timers and are gone, so all its records up to last are in this session.
	return s.emit(key, Start, last)
}

func splitTimedKey(stored string) (key string, t int64) {
	n := len(stored) - store.TimeSize - sequenceSize
	return stored[:n], store.ReadTime(stored[n:])
}

// closeAll emits all remaining sessions at the end of the input. It finds their bounds in one pass over the records.
func (s *session[In, Out]) closeAll() error {
	var current string
	first := End
	last := End // End until the first record
	err := s.records.Scan("", "", func(stored, _ string) (_ bool, err error) {
		key, t := splitTimedKey(stored)
		if last != End && (key != current || t >= SessionCloses(last, s.Gap)) {
			err = s.emit(current, first, last)
			first = End
		}
		current = key
		first = min(first, t)
		last = t
		return true, err
	})
	if err != nil || last == End {
		return err
	}
	return s.emit(current, first, last)
}

// emit emits a key's records in [from, last] as one session.
func (s *session[In, Out]) emit(key string, from, last int64) error {
	first := End
	keep := s.kept != nil && s.watermark != End
	err := s.records.Between(key, from, last, func(stored, data string) (bool, error) {
		_, t := splitTimedKey(stored)
		first = min(first, t)
		v, err := s.Codec.Decode(data)
		// At End, Advance clears the whole store instead.
		if err == nil && s.watermark != End {
			err = s.records.Delete(stored)
		}
		if err == nil && keep {
			err = s.keptRecords.Put(stored, data)
		}
		if err != nil {
			return false, err
		}
		return true, s.out.add(s.Assign(v, first, last), false, len(data))
	})
	if err != nil || !keep || first == End {
		return err
	}
	return s.kept.put(key, span{first: first, last: last})
}
