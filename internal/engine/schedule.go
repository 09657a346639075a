package engine

import "ottla.dev/ottla/internal/engine/store"

// Schedule is a store whose keys start with the time at which the entry is due, encoded by store.AppendTime. Operators
// use it as a priority queue that can spill to disk and survive a restart. A join, for example, adds an entry for the
// time at which a record expires, and calls Drain with each watermark.
type Schedule struct {
	store.Store
	// Next is a lower bound of the times in the store, or End if the store is known to be empty. Most watermarks are
	// below it, and so need no scan. A scan also starts there, which skips the tombstones of earlier drains.
	Next int64
}

func newSchedule(env *Env) Schedule {
	// A durable store may have entries from before a restart, so the first Drain must scan from the start.
	if env.Durable {
		return Schedule{env.Open(), Start}
	}
	return Schedule{env.Open(), End}
}

// Expect must be called with the time of every entry that is added. Otherwise Drain may miss the entry.
func (s *Schedule) Expect(due int64) { s.Next = min(s.Next, due) }

// Drain removes the entries that are due at the watermark, and calls f for each in key order.
func (s *Schedule) Drain(watermark int64, f func(key, value string) error) error {
	if watermark < s.Next {
		return nil
	}
	from := store.TimeKey("", s.Next)
	// Reset Next before the scan, because f may add entries and lower it again.
	s.Next = End
	err := s.Scan(from, "", func(key, value string) (bool, error) {
		if due := store.ReadTime(key); due > watermark {
			s.Expect(due)
			return false, nil
		}
		if watermark != End { // at End, one Clear replaces the deletions
			if err := s.Delete(key); err != nil {
				return false, err
			}
		}
		return true, f(key, value)
	})
	if watermark == End {
		s.Clear()
	}
	return err
}
