package engine

import (
	"encoding/binary"
	"errors"

	"ottla.dev/ottla/internal/engine/store"
)

// FoldSessions assigns partial aggregates to session windows. Session must store every record until its session closes,
// so counting a visit of 10,000 clicks would store 10,000 records. FoldSessions merges each record into its session on
// arrival, and stores and emits one record for each session.
//
// A key can have several open sessions, because records may be out of order. A record that falls within a gap of two
// sessions merges them.
func FoldSessions[In, Out any](env *Env, spec Sessions[In, Out], merge Merger, out Sink[Out]) Sink[In] {
	s := &foldedSessions[In, Out]{
		Sessions:  spec,
		merge:     merge,
		out:       newEmitter(env, out),
		watermark: Start,
		forgotten: Start,
	}
	s.keys = store.NewCache(env.Budget.NewShare(), env.Open(), encodeSessionKey, decodeSessionKey)
	s.earlier = Timeline{Store: env.Open()}
	s.timers = newSchedule(env)
	env.persist(&s.forgotten)
	env.OnFlush(s.keys.Flush)
	s.dropped = env.takeLateHandler()
	s.kept = newClosedSessions(env, spec.Gap, spec.Correction)
	return s
}

// A Merger merges two encoded partial results. The result has the key of the first.
type Merger func(first, second string) (string, error)

// foldedSessions keeps the newest session of each key in a cached sessionKey, and any other open sessions in a
// store. Each key has one timer, which may fire early: fire then finds nothing to emit, and sets it again.
type foldedSessions[In, Out any] struct {
	Sessions[In, Out]
	merge     Merger
	out       emitter[Out]
	keys      *store.Cache[sessionKey]
	earlier   Timeline // key, span.last → span.first, record: the open sessions before a key's newest
	timers    Schedule // sessionKey.timer, key → nothing
	forgotten int64    // the highest value of sessionKey.closed that has been discarded, for any key
	watermark int64
	key, buf  []byte
	dropped   lateHandler
	kept      *closedSessions // nil if results are final; otherwise sessionKey.closed is unused
}

// span is a session: the times of its first and last records, and its encoded partial result.
type span struct {
	first, last int64
	data        string
}

// sessionKey is the state of a key. Most records extend the newest session, and so change only this cached value.
type sessionKey struct {
	newest  span  // newest.last is Start if no session is open
	earlier int64 // the number of other open sessions
	closed  int64 // the last emitted session's span.last plus the gap; reset to Start one gap later
	timer   int64 // when the key's timer is due; it is not postponed when a session grows
}

// numbers lists the fields in their stored order. They are varints, followed by the newest session's record.
func (k *sessionKey) numbers() [5]*int64 {
	return [...]*int64{&k.newest.first, &k.newest.last, &k.earlier, &k.closed, &k.timer}
}

func encodeSessionKey(dst []byte, k *sessionKey) ([]byte, error) {
	for _, n := range k.numbers() {
		dst = binary.AppendVarint(dst, *n)
	}
	return append(dst, k.newest.data...), nil
}

func decodeSessionKey(data string, k *sessionKey) (int, error) {
	for _, n := range k.numbers() {
		if data == "" {
			return 0, errors.New("corrupt state of a session")
		}
		var zigzag uint64
		zigzag, data = store.Uvarint(data)
		*n = int64(zigzag>>1) ^ -int64(zigzag&1) // binary.Varint, for a string
	}
	k.newest.data = data
	return len(data), nil
}

func (s *foldedSessions[In, Out]) Push(batch []Change[In]) error {
	for _, c := range batch {
		if t, ok := s.Time(c.Value); ok {
			if err := s.add(c.Value, t); err != nil {
				return err
			}
		}
	}
	return s.out.flush()
}

func (s *foldedSessions[In, Out]) add(v In, t int64) error {
	s.key = s.Key(s.key[:0], v)
	e, err := s.keys.Get(s.key)
	if err != nil {
		return err
	}
	k := &e.Value
	if !e.Present {
		*k = sessionKey{newest: span{last: Start}, closed: Start, timer: End}
	}

	// A record behind the watermark may touch an emitted session. It is then dropped or, with corrections, reopens that
	// session.
	if t < s.watermark {
		if late, err := s.late(e, t); err != nil || late {
			return errors.Join(err, s.dropped(v, s.watermark), s.keys.Trim())
		}
	}
	corrects := t < s.watermark && s.kept != nil
	if corrects {
		if err := s.reopen(e, t); err != nil {
			return err
		}
	}

	s.buf = s.Codec.Append(s.buf[:0], v)
	added, err := s.place(e, span{t, t, string(s.buf)})
	// The timer only ever moves to an earlier time here, so a record that extends a session writes no timer.
	if closes := SessionCloses(added.last, s.Gap); err == nil && closes < k.timer {
		if k.timer != End {
			err = s.timers.Delete(store.TimeKey("", k.timer) + e.Key)
		}
		err = errors.Join(err, s.setTimer(e, closes))
	}
	if err != nil {
		return err
	}
	s.keys.Grow(e, len(k.newest.data)-e.Size)
	s.keys.Touch(e, true)
	if corrects { // the record's session may have closed already
		err = s.timers.Drain(s.watermark, s.fire)
	}
	return errors.Join(err, s.keys.Trim())
}

// place merges the span of one record with the sessions within a gap of it, and stores the result.
func (s *foldedSessions[In, Out]) place(e *store.CacheEntry[sessionKey], added span) (_ span, err error) {
	k := &e.Value
	t := added.first
	// Only a record before the newest session can be within a gap of earlier sessions.
	if k.earlier > 0 && t < k.newest.first {
		err = s.eachEarlier(e, t-s.Gap, func(stored string, other span) (more bool, err error) {
			if other.first > t+s.Gap {
				return false, nil
			}
			k.earlier--
			added, err = s.join(other, added)
			return true, errors.Join(err, s.earlier.Delete(stored))
		})
	}
	switch {
	case err != nil:
	case k.newest.last == Start: // the key's only open session
		k.newest = added
	case t+s.Gap < k.newest.first: // a separate session before the newest
		err = s.putEarlier(e, added)
	case t > k.newest.last+s.Gap: // a separate session, which becomes the newest
		err = s.putEarlier(e, k.newest)
		k.newest = added
	default:
		added, err = s.join(k.newest, added)
		k.newest = added
	}
	return added, err
}

// join merges two sessions, in the order of their start times.
func (s *foldedSessions[In, Out]) join(a, b span) (span, error) {
	if b.first < a.first {
		a, b = b, a
	}
	data, err := s.merge(a.data, b.data)
	return span{a.first, max(a.last, b.last), data}, err
}

func (s *foldedSessions[In, Out]) putEarlier(e *store.CacheEntry[sessionKey], open span) error {
	e.Value.earlier++
	return s.earlier.Put(store.TimeKey(e.Key, open.last), store.TimeKey("", open.first)+open.data)
}

// eachEarlier visits a key's earlier sessions whose span.last is at least from, in order.
func (s *foldedSessions[In, Out]) eachEarlier(
	e *store.CacheEntry[sessionKey], from int64, f func(stored string, open span) (bool, error),
) error {
	if e.Value.earlier == 0 {
		return nil
	}
	return s.earlier.Between(e.Key, from, End, func(stored, data string) (bool, error) {
		return f(stored, span{store.ReadTime(data), store.ReadTime(stored[len(e.Key):]), data[store.TimeSize:]})
	})
}

// late reports whether a record behind the watermark must be dropped, because it would change a session that may have
// been emitted.
func (s *foldedSessions[In, Out]) late(e *store.CacheEntry[sessionKey], t int64) (bool, error) {
	if s.kept != nil {
		return s.kept.tooLate(t), nil
	}
	// A session of this record alone would have closed, so an open session must take the record in.
	if t+s.Gap < s.watermark {
		if open, err := s.overlaps(e, t, t+s.Gap); err != nil || !open {
			return true, err
		}
	}
	// The record must also lie after the key's last emitted session.
	switch closed := e.Value.closed; {
	case closed != Start:
		return t <= closed, nil
	case t > s.forgotten:
		return false, nil
	}
	// The key may have had an emitted session that is no longer remembered. The record is safe only if an open session
	// starts no later than the record.
	inside, err := s.overlaps(e, Start, t)
	return !inside, err
}

// overlaps reports whether an open session of a key overlaps [from, to].
func (s *foldedSessions[In, Out]) overlaps(e *store.CacheEntry[sessionKey], from, to int64) (found bool, err error) {
	if newest := e.Value.newest; newest.last != Start && newest.last >= from && newest.first <= to {
		return true, nil
	}
	err = s.eachEarlier(e, from, func(_ string, open span) (bool, error) {
		found = open.first <= to
		return false, nil
	})
	return found, err
}

func (s *foldedSessions[In, Out]) setTimer(e *store.CacheEntry[sessionKey], due int64) error {
	e.Value.timer = due
	s.timers.Expect(due)
	return s.timers.Put(store.TimeKey("", due)+e.Key, "")
}

func (s *foldedSessions[In, Out]) Advance(watermark int64) error {
	s.watermark = watermark
	if err := s.timers.Drain(watermark, s.fire); err != nil {
		return err
	}
	if err := s.kept.advanceTo(watermark, nil); err != nil {
		return err
	}
	return s.out.advance(watermark)
}

// fire emits the sessions of a key that have closed, and sets its next timer.
func (s *foldedSessions[In, Out]) fire(timer, _ string) error {
	s.key = append(s.key[:0], timer[store.TimeSize:]...)
	e, err := s.keys.Get(s.key)
	if err != nil || !e.Present {
		return err
	}
	k := &e.Value
	next := End
	// emit emits a session if it has closed. Otherwise it lowers next, the time of the key's next timer.
	emit := func(open span) (emitted bool, err error) {
		if closes := SessionCloses(open.last, s.Gap); closes > s.watermark {
			next = min(next, closes)
			return false, nil
		}
		if s.kept == nil {
			k.closed = open.last + s.Gap
		} else if err := s.kept.put(e.Key, open); err != nil {
			return false, err
		}
		v, err := s.Codec.Decode(open.data)
		if err != nil {
			return false, err
		}
		return true, s.out.add(s.Assign(v, open.first, open.last), false, len(open.data))
	}

	// Sessions close in order: first the earlier sessions in the store, and then the newest.
	err = s.eachEarlier(e, Start, func(stored string, open span) (bool, error) {
		if emitted, err := emit(open); err != nil || !emitted {
			return false, err
		}
		k.earlier--
		return true, s.earlier.Delete(stored)
	})
	if err == nil && k.newest.last != Start {
		var emitted bool
		if emitted, err = emit(k.newest); emitted {
			k.newest = span{last: Start}
		}
	}

	// The end of the last emitted session is remembered for one more gap, to recognize late records. After that, a key
	// without an open session is deleted.
	if expires := SessionCloses(k.closed, s.Gap); k.closed != Start && expires <= s.watermark {
		s.forgotten = max(s.forgotten, k.closed)
		k.closed = Start
	} else if k.closed != Start {
		next = min(next, expires)
	}
	s.keys.Touch(e, next != End)
	if err == nil && e.Present {
		err = s.setTimer(e, next)
	}
	return errors.Join(err, s.keys.Trim())
}
