package retry

import "time"

// A Schedule makes the periodic work of many goroutines due at the same instants, because waking an idle process
// costs more than that work. It is a value that may be copied.
type Schedule struct{ origin time.Time }

// NewSchedule returns a schedule whose intervals start now.
func NewSchedule() Schedule { return Schedule{origin: time.Now()} }

// UntilNext returns the time until work with an interval is next due, which is at most that interval.
func (s Schedule) UntilNext(interval time.Duration) time.Duration {
	if interval <= 0 {
		return interval
	}
	return interval - time.Since(s.origin)%interval
}
