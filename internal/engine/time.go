package engine

import "math"

// This file has the arithmetic of event times and windows, which package event uses too. Times are milliseconds. The
// extremes of int64 stand for "before everything" and "after everything", so plain addition is unsafe: Start minus a
// grace period would wrap around to the far future, and close every window.

// The first and the last watermark. No record follows End.
const (
	Start int64 = math.MinInt64
	End   int64 = math.MaxInt64
)

// Add returns t+d, saturated at Start and End. Start and End themselves do not move.
func Add(t, d int64) int64 {
	if t == Start || t == End {
		return t
	}
	return Saturate(t, d)
}

// Saturate returns t+d, or Start or End if the sum overflows. Unlike Add, it treats t as an ordinary number.
func Saturate(t, d int64) int64 {
	switch sum := t + d; {
	case d > 0 && sum < t:
		return End
	case d < 0 && sum > t:
		return Start
	default:
		return sum
	}
}

// Floor rounds t down to a multiple of step, also if t is negative, where Go's % rounds toward zero.
func Floor(t, step int64) int64 { return t - (t%step+step)%step }

// FirstWindow returns the start of the earliest hopping window that contains t. The other windows follow at intervals
// of slide, up to t. With a size of 10 and a slide of 5, the time 12 is in the windows that start at 5 and 10.
func FirstWindow(t, size, slide int64) int64 { return Floor(t-size, slide) + slide }

// SessionCloses returns the watermark that closes a session whose last record has the time last. A record exactly one
// gap later still extends the session, hence the extra millisecond.
func SessionCloses(last, gap int64) int64 { return Saturate(last, gap+1) }

// MatchRange returns the inclusive range of times that a record at t joins, given the bounds of the partner's time
// minus t.
func MatchRange(t, lower, upper int64) (from, to int64) { return bound(t, lower), bound(t, upper) }

// bound returns t+d. If d is Start or End, which mean that there is no bound, it returns d.
func bound(t, d int64) int64 {
	if d == Start || d == End {
		return d
	}
	return Saturate(t, d)
}
