package engine

import (
	"encoding/binary"
	"errors"

	"ottla.dev/ottla/internal/engine/store"
)

// closedSessions keeps the sessions that have been emitted. A late record reopens those within a gap of it: their
// results are retracted, and they merge with the record and close again like any open session.
type closedSessions struct {
	*retention
	gap    int64
	spans  Timeline // key, last time → first time, the record of a folded session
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

// take removes the sessions of a key that are within a gap of a record's time, and returns them in order. It counts
// the record if that corrects a result.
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
	if len(near) > 0 || SessionCloses(t, s.gap) <= watermark {
		s.count()
	}
	return near, err
}

// advanceTo deletes the sessions beyond the horizon. It calls forget for each first, unless that is nil.
func (s *closedSessions) advanceTo(watermark int64, forget func(key string, last int64) error) error {
	if s == nil {
		return nil
	}
	if err := s.advance(watermark); err != nil {
		return err
	}
	return s.expire(&s.expiry, func(timer, _ string) error {
		key := timer[store.TimeSize:]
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

// correct adds a record behind the watermark, and emits its session at once if that has closed.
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
