package engine

import "math"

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

// FirstWindow returns the start of the earliest hopping window that contains t. The others follow at
// intervals of slide, up to t.
func FirstWindow(t, size, slide int64) int64 { return Floor(t-size, slide) + slide }

// SessionCloses returns the earliest time that no longer extends a session whose last record has the
// time last.
func SessionCloses(last, gap int64) int64 { return Saturate(last, gap+1) }

// MatchRange returns the times of the records that a record at t joins, given the bounds of the
// difference.
func MatchRange(t, lower, upper int64) (from, to int64) { return bound(t, lower), bound(t, upper) }

// bound returns the time that is d after t, or d itself if that is Start or End and so means no bound.
func bound(t, d int64) int64 {
	if d == Start || d == End {
		return d
	}
	return Saturate(t, d)
}
