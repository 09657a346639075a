package sharewait

import "time"

// A Schedule holds the configs of a share group that make records wait.
type Schedule struct{ Delay, Backoff, MaxBackoff time.Duration }

// Wait returns how long a record with a delivery count waits. The back-off doubles with each failed attempt.
func (s Schedule) Wait(count int16) time.Duration {
	if count == 0 {
		return s.Delay
	}
	limit := max(s.Backoff, s.MaxBackoff)
	wait := s.Backoff
	for ; count > 1 && wait < limit; count-- {
		wait *= 2
	}
	return min(wait, limit)
}

// Total returns the sum of the fixed delay and the back-offs after a number of failed attempts.
func (s Schedule) Total(failed int) (total time.Duration) {
	for count := range int16(failed) + 1 {
		total += s.Wait(count)
	}
	return total
}
