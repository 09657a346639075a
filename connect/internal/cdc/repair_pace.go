package cdc

import "time"

// This file decides when a repair starts, so that a migration's statements share one, and a fault that recurs
// does not keep the database busy.

const (
	// quietTime is how long a table must have had no fault, unless the first was maxDelay ago.
	quietTime = 500 * time.Millisecond
	maxDelay  = 10 * time.Second

	// restFactor is the least ratio of the pause after a pass to its duration.
	restFactor = 4
	// The pause also doubles from firstPause with each pass whose fault follows the previous one within
	// recurrenceTime, up to maxPause.
	firstPause     = 250 * time.Millisecond
	maxPause       = time.Hour
	recurrenceTime = time.Minute
)

// pace is the history of a table's passes in this run.
type pace struct {
	backoff time.Duration
	next    time.Time // the earliest start of an automatic pass
}

// after returns the pace after another pass.
func (p pace) after(started, ended time.Time) pace {
	backoff := firstPause
	if started.Before(p.next.Add(max(recurrenceTime, p.backoff))) {
		backoff = min(2*p.backoff, maxPause)
	}
	pause := max(backoff, restFactor*ended.Sub(started))
	return pace{backoff: backoff, next: ended.Add(pause)}
}

// due reports whether a waiting job may start.
func (j *job) due(p pace, now time.Time) bool {
	switch {
	case now.Before(j.retryAt):
		return false
	case j.Wanted.Requested, j.Pass.Need != need{}:
		return true
	}
	settled := now.Sub(j.lastFault) >= quietTime || now.Sub(j.firstFault) >= maxDelay
	return settled && !now.Before(p.next)
}

// notePace follows the end of a job's pass.
func (r *Repairs) notePace(j *job) {
	if !j.started.IsZero() {
		r.paces[j.id()] = r.paces[j.id()].after(j.started, r.now())
		j.started = time.Time{}
	}
}
