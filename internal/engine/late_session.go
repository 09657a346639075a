package engine

import (
	"encoding/binary"
	"errors"

	"ottla.dev/ottla/internal/engine/store"
)

// closedSessions keeps the session windows that have been emitted, so that late records can correct them. A late record
// can change the bounds of sessions: with a gap of 5, a record at 14 joins the emitted sessions [8, 10] and [18, 20]
// into [8, 20].
//
// So the sessions within a gap of the record are reopened. Their results are retracted, and they move back among the
// open sessions, where the ordinary code merges and closes them again. Both Session and FoldSessions work this way. A
// session is deleted when it falls behind the horizon, the watermark as it was Correction.Keep ago.
type closedSessions struct {
	*retention
	gap    int64
	spans  Timeline // key, span.last → span.first, and with FoldSessions the session's record
	expiry Schedule // closing time, key
}

// newClosedSessions returns nil if results are final.
func newClosedSessions(env *Env, gap int64, c Correction) *closedSessions {
	if c.Keep == 0 {
		return nil
	}
	s := &closedSessions{gap: gap, spans: Timeline{Store: env.Open()}, expiry: newSchedule(env)}
	s.retention = newRetention(env, c)
	return s
}

func (s *closedSessions) put(key string, closed span) error {
	closes := SessionCloses(closed.last, s.gap)
	s.expiry.Expect(closes)
	return errors.Join(
		s.spans.Put(store.TimeKey(key, closed.last), store.TimeKey("", closed.first)+closed.data),
		s.expiry.Put(store.TimeKey("", closes)+key, ""),
	)
}

// tooLate reports whether a record may belong to a session that has been deleted.
func (s *closedSessions) tooLate(t int64) bool { return t < s.horizon }

// take removes the closed sessions of a key that are within a gap of the time t, and returns them in order.
func (s *closedSessions) take(key string, t, watermark int64) (near []span, err error) {
	err = s.spans.Between(key, t-s.gap, End, func(stored, data string) (bool, error) {
		closed := span{
			first: store.ReadTime(data),
			last:  store.ReadTime(stored[len(key):]),
			data:  data[store.TimeSize:],
		}
		if closed.first > t+s.gap {
			return false, nil
		}
		near = append(near, closed)
		timer := store.TimeKey("", SessionCloses(closed.last, s.gap)) + key
		return true, errors.Join(s.spans.Delete(stored), s.expiry.Delete(timer))
	})
	// The record counts as a correction if it changes an emitted session, or if a session of its own would have closed.
	if len(near) > 0 || SessionCloses(t, s.gap) <= watermark {
		s.count()
	}
	return near, err
}

// advanceTo moves the horizon, and deletes the sessions behind it. If forget is not nil, it is called before each
// deletion.
func (s *closedSessions) advanceTo(watermark int64, forget func(key string, last int64) error) error {
	if s == nil {
		return nil
	}
	if err := s.advance(watermark); err != nil {
		return err
	}
	return s.expire(&s.expiry, func(timer, _ string) error {
		key := timer[store.TimeSize:]
		// The inverse of SessionCloses.
		last := store.ReadTime(timer) - s.gap - 1
		if forget != nil {
			if err := forget(key, last); err != nil {
				return err
			}
		}
		return s.spans.Delete(store.TimeKey(key, last))
	})
}

// reopen retracts the closed sessions that a record at t touches, and makes them open again.
func (s *foldedSessions[In, Out]) reopen(e *store.CacheEntry[sessionKey], t int64) error {
	near, err := s.kept.take(e.Key, t, s.watermark)
	if err != nil {
		return err
	}
	newest := &e.Value.newest
	for _, closed := range near {
		v, err := s.Codec.Decode(closed.data)
		if err != nil {
			return err
		}
		if err := s.out.add(s.Assign(v, closed.first, closed.last), true, len(closed.data)); err != nil {
			return err
		}
		// The key's cache entry holds its newest open session. Whichever of the two sessions is older goes to the
		// store.
		earlier := closed
		if newest.last < closed.last {
			earlier = *newest
			*newest = closed
		}
		if earlier.last != Start {
			if err := s.putEarlier(e, earlier); err != nil {
				return err
			}
		}
	}
	return nil
}

// correct adds a record that is behind the watermark.
func (s *session[In, Out]) correct(key string, v In, t int64) error {
	if s.kept.tooLate(t) {
		return s.dropped(v, s.watermark)
	}
	near, err := s.kept.take(key, t, s.watermark)
	if err != nil {
		return err
	}
	for _, closed := range near {
		if err := s.reopen(key, closed); err != nil {
			return err
		}
	}

	s.sequence++
	stored := string(binary.BigEndian.AppendUint64([]byte(store.TimeKey(key, t)), uint64(s.sequence)))
	if err := s.records.Put(stored, string(s.Codec.Append(nil, v))); err != nil {
		return err
	}
	if err := s.setTimer(key, t); err != nil {
		return err
	}
	// The merged session may already be over. Emit it now, so that its retracted records are not missing from the
	// result until the next watermark.
	return s.timers.Drain(s.watermark, s.fire)
}

// reopen retracts the records of a closed session, and makes it open again.
func (s *session[In, Out]) reopen(key string, closed span) error {
	err := s.keptRecords.Between(key, closed.first, closed.last, func(stored, data string) (bool, error) {
		v, err := s.Codec.Decode(data)
		if err != nil {
			return false, err
		}
		return true, errors.Join(
			s.keptRecords.Delete(stored),
			s.records.Put(stored, data),
			s.out.add(s.Assign(v, closed.first, closed.last), true, len(data)),
		)
	})
	return errors.Join(err, s.setTimer(key, closed.last))
}

// forgetRecords deletes the records of a key's closed sessions up to a time.
func (s *session[In, Out]) forgetRecords(key string, last int64) error {
	return s.keptRecords.Between(key, Start, last, func(stored, _ string) (bool, error) {
		return true, s.keptRecords.Delete(stored)
	})
}
