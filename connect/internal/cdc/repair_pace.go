package cdc

import "time"

// A repair reads a whole table, so it should not run more often than necessary. A migration with ten ALTER TABLE
// statements should cause one repair, and a job that rewrites a table every minute must not keep the database busy with
// repairs. So an automatic repair waits until the table's faults have paused, and repeated repairs back off. One run of
// a repair is called a pass.

const (
	// A repair starts once the table has had no new fault for quietTime, or maxDelay after the first fault.
	quietTime = 500 * time.Millisecond
	maxDelay  = 10 * time.Second

	// restFactor is the least ratio of the pause after a pass to its duration.
	restFactor = 4
	// The pause is also at least a backoff, which starts at firstPause and doubles up to maxPause. It is reset if no
	// pass starts for recurrenceTime after a pause, or for the backoff itself if that is longer.
	firstPause     = 250 * time.Millisecond
	maxPause       = time.Hour
	recurrenceTime = time.Minute
)

// pace is the backoff state of one table. It is not stored, so a restart resets it.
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
	// Do not delay a user's request, or a pass that has already begun.
	case j.Wanted.Requested, j.Pass.Need != need{}:
		return true
	}
	settled := now.Sub(j.lastFault) >= quietTime || now.Sub(j.firstFault) >= maxDelay
	return settled && !now.Before(p.next)
}

// notePace updates a table's backoff when its pass ends.
func (r *Repairs) notePace(j *job) {
	if !j.started.IsZero() {
		r.paces[j.id()] = r.paces[j.id()].after(j.started, r.now())
		j.started = time.Time{}
	}
}
