// Package clock protects stored data from a wall clock that jumps.
//
// Retention and expiry compare stored timestamps with the time of day, so a clock that is wrong for
// a moment would delete data for good. A Clock therefore keeps an expected time, which advances with
// the monotonic clock. When the wall clock departs from it, either may be the right one, and a
// Reading offers both: expiry uses the earlier time, and new timestamps use the later one. No data
// then expires early, whichever time is right. If the wall clock keeps its new time for long enough,
// the Clock accepts it.
//
// The monotonic clock does not survive a restart. The caller stores a State and passes it to Resume,
// and the downtime then counts as a jump, because a node cannot distinguish the two.
//
// Durations within one process, such as timeouts, need no Clock: they use time.Now and time.Since,
// and never differences of Unix times.
//
// Concurrency: Read and Jump may be called by any goroutine and do not block. Resume and Check must
// not be called concurrently.
package clock

import (
	"sync/atomic"
	"time"
)

// Clock compares a wall clock with the monotonic clock.
type Clock struct {
	wall func() time.Time
	last atomic.Pointer[check]
}

// check is the result of one comparison.
type check struct {
	State
	at time.Time // read from the monotonic clock
}

// New returns a Clock that trusts the current time of a wall clock. nil means the system's.
func New(wall func() time.Time) *Clock {
	c := &Clock{wall: wall}
	now, wallNow := c.now()
	c.last.Store(&check{State: State{Expected: wallNow}, at: now})
	return c
}

// now reads both clocks. wall has no monotonic reading, which would hide a jump.
func (c *Clock) now() (monotonic, wall time.Time) {
	monotonic = time.Now()
	if c.wall == nil {
		return monotonic, monotonic.Round(0)
	}
	return monotonic, c.wall().Round(0)
}

// Reading is the time of day. Its times differ noticeably only after a jump.
type Reading struct {
	// Earliest decides what has expired.
	Earliest time.Time
	// Latest is the timestamp for data that expires some time later.
	Latest time.Time
	// Steady ignores the jumps that happen while the process runs. It is the timestamp for data that
	// does not expire by its own age, and that would delay the retention of other data if it were
	// stamped in the future.
	Steady time.Time
}

// Read returns the current time.
func (c *Clock) Read() Reading {
	last := c.last.Load()
	now, wall := c.now()
	expected := last.Expected.Add(now.Sub(last.at))
	r := Reading{Earliest: expected, Latest: wall, Steady: expected.Add(last.Downtime)}
	if wall.Before(expected) {
		r.Earliest = wall
		r.Latest = expected
	}
	return r
}

// Earliest returns Read().Earliest.
func (c *Clock) Earliest() time.Time { return c.Read().Earliest }

// Latest returns Read().Latest.
func (c *Clock) Latest() time.Time { return c.Read().Latest }

// Resume continues from the State of an earlier process.
func (c *Clock) Resume(saved State) {
	now, wall := c.now()
	c.last.Store(&check{State: saved.resume(wall), at: now})
}

// Check compares the clocks, and accepts a jump that has lasted for its own length or for maxWait,
// whichever is shorter. It must be called every few seconds.
func (c *Clock) Check(maxWait time.Duration) State {
	last := c.last.Load()
	now, wall := c.now()
	next := last.advance(now.Sub(last.at), wall, maxWait)
	c.last.Store(&check{State: next, at: now})
	return next
}

// Jump describes a jump of the wall clock that has not been accepted yet.
type Jump struct {
	Lead      time.Duration // the wall clock minus the expected time; negative if the clock was set back
	Remaining time.Duration // time until the jump is accepted
	AtStart   bool          // the jump happened while the node was down, so it may be only downtime
}

// usualDowntime is the longest gap between two runs that Jump does not report. Such a gap delays
// expiry like any other, but it is no reason for an alarm.
const usualDowntime = 24 * time.Hour

// Jump returns the jump that the last Check found, if it needs an operator's attention.
func (c *Clock) Jump() (Jump, bool) {
	j := c.last.Load().Jump()
	if j.Lead.Abs() <= usualStep || j.AtStart && j.Lead <= usualDowntime {
		return Jump{}, false
	}
	return j, true
}
