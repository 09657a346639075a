package engine

import "ottla.dev/ottla/internal/engine/store"

// keptRecords has the records of one side of a corrected join. A stored key is the prefix of the record's keyTime, the
// hash of the record if its side has retractions, and a sequence number.
type keptRecords interface {
	store.Store
	prefix(at keyTime) string
	// add stores a record with the time t.
	add(stored string, t int64, data string) error
	// between calls f for the records of a key with times in [from, to], until f returns false or an error.
	between(key string, from, to int64, f func(t int64, data string) (more bool, err error)) error
	// closing calls f for the records whose latest possible partner has a time in (after, upTo].
	closing(after, upTo int64, f func(data string) error) error
	// expire deletes records on which no record after the horizon can have an effect.
	expire(r *retention) error
}

// scanTimes calls f for the entries of a schedule that are due in (after, upTo].
func scanTimes(s Schedule, after, upTo int64, f func(key, data string) error) error {
	from := store.PrefixEnd(store.TimeKey("", after))
	return s.Scan(from, store.PrefixEnd(store.TimeKey("", upTo)), func(key, data string) (bool, error) {
		return true, f(key, data)
	})
}

// windowRecords is for records that match only at the same time. Stored keys start with that time, so the records need
// no timers.
type windowRecords struct{ Schedule }

func (*windowRecords) prefix(at keyTime) string { return store.TimeKey("", at.time) + at.key }

func (w *windowRecords) add(stored string, t int64, data string) error {
	w.Expect(t)
	return w.Put(stored, data)
}

func (w *windowRecords) between(key string, t, _ int64, f func(int64, string) (bool, error)) error {
	prefix := w.prefix(keyTime{key, t})
	return w.Scan(prefix, store.PrefixEnd(prefix), func(_, data string) (bool, error) { return f(t, data) })
}

func (w *windowRecords) closing(after, upTo int64, f func(string) error) error {
	return scanTimes(w.Schedule, after, upTo, func(_, data string) error { return f(data) })
}

func (w *windowRecords) expire(r *retention) error { return r.expire(&w.Schedule, nil) }

// intervalRecords is for records that match within a range of time. Stored keys start with the join key, so that one
// scan finds all partners, and each record has a timer.
type intervalRecords struct {
	Timeline
	timers Schedule // expiry time, stored key → nothing
	upper  int64    // how much later a partner can be
	// extra is how much earlier a partner can be. A late record must find its partners, and also their other partners,
	// which show whether they were unmatched. So a record stays that much longer than it can match.
	extra int64
}

func newIntervalRecords(env *Env, lower, upper int64) *intervalRecords {
	return &intervalRecords{Timeline{Store: env.Open()}, newSchedule(env), upper, max(-lower, 0)}
}

func (l *intervalRecords) prefix(at keyTime) string { return l.At(at.key, at.time) }

func (l *intervalRecords) add(stored string, t int64, data string) error {
	if err := l.Put(stored, data); err != nil {
		return err
	}
	expires := Add(Saturate(t, l.upper), l.extra)
	l.timers.Expect(expires)
	return l.timers.Put(store.TimeKey("", expires)+stored, "")
}

func (l *intervalRecords) between(key string, from, to int64, f func(int64, string) (bool, error)) error {
	return l.Between(key, from, to, func(stored, data string) (bool, error) {
		return f(store.ReadTime(stored[len(key):]), data)
	})
}

func (l *intervalRecords) closing(after, upTo int64, f func(string) error) error {
	return scanTimes(l.timers, Add(after, l.extra), Add(upTo, l.extra), func(timer, _ string) error {
		data, found, err := l.Get(timer[store.TimeSize:])
		if err != nil || !found { // a retracted record leaves its timer
			return err
		}
		return f(data)
	})
}

func (l *intervalRecords) expire(r *retention) error {
	return r.expire(&l.timers, func(timer, _ string) error { return l.Delete(timer[store.TimeSize:]) })
}
