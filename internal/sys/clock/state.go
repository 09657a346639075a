package clock

import "time"

const (
	// tolerance is the largest jump that is accepted at once.
	tolerance = time.Second
	// usualStep is the largest jump that time synchronization explains, and that raises no alarm.
	usualStep = time.Minute
	// startTolerance is the longest gap between two runs that is accepted at once. It allows for an ordinary restart.
	startTolerance = 5 * time.Minute
)

// State is what a Clock knows after a check. Resume needs only Expected, Pending and Waited.
type State struct {
	// Expected is the time that the wall clock would show without the jumps that are not accepted.
	Expected time.Time
	// Lead is the wall clock minus Expected, and Downtime is the part of it that arose between runs.
	Lead, Downtime time.Duration
	// Pending is the part of Lead that has lasted for all of Waited. Only that part is accepted when
	// the wait ends, so that a second jump does not profit from the wait for the first.
	Pending, Waited time.Duration

	remaining time.Duration // time until all of Lead is accepted
}

// Jump describes the state's lead. It is the zero Jump if the clocks agree.
func (s State) Jump() Jump {
	return Jump{
		Lead:      s.Lead,
		Remaining: s.remaining,
		AtStart:   s.Downtime > 0 && (s.Lead-s.Downtime).Abs() <= usualStep,
	}
}

// resume returns the state at the start of a process whose wall clock shows the given time.
func (s State) resume(wall time.Time) State {
	s.Lead = wall.Sub(s.Expected)
	if s.Lead >= -tolerance && s.Lead <= startTolerance {
		return State{Expected: wall}
	}
	s.Downtime = max(s.Lead, 0)
	return s
}

// advance returns the state after some time has elapsed on the monotonic clock.
func (s State) advance(elapsed time.Duration, wall time.Time, maxWait time.Duration) State {
	s.Expected = s.Expected.Add(elapsed)
	s.Lead = wall.Sub(s.Expected)
	if s.Lead.Abs() <= tolerance || maxWait <= 0 {
		return State{Expected: wall}
	}
	wait := func(jump time.Duration) time.Duration { return min(jump.Abs(), maxWait) }

	if s.Pending == 0 || (s.Pending > 0) != (s.Lead > 0) {
		s.Pending = s.Lead
		s.Waited = 0
	} else {
		s.Waited += elapsed
	}
	if s.Lead.Abs() < s.Pending.Abs() {
		s.Pending = s.Lead
	}
	if s.Waited >= wait(s.Pending) {
		accepted := State{Expected: s.Expected.Add(s.Pending), Downtime: max(s.Downtime-s.Pending.Abs(), 0)}
		return accepted.advance(0, wall, maxWait)
	}
	s.Downtime = min(s.Downtime, max(s.Lead, 0))
	s.remaining = wait(s.Pending) - s.Waited + wait(s.Lead-s.Pending)
	return s
}
