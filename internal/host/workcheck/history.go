package workcheck

import (
	"cmp"
	"slices"
	"time"

	"ottla.dev/ottla/internal/kafka/condition"
)

const (
	// maxRelapses is how many crashes, with a recovery between each two, show that a part keeps restarting.
	maxRelapses = 3
	// recoveredAfter is how long a part must then run without a crash.
	recoveredAfter = time.Minute
)

type partID struct {
	kind condition.PartKind
	name string
}

// A history holds what the earlier observations have shown of each part. The zero value is empty.
type history map[partID]track

// A track is the history of one part.
type track struct {
	shown        condition.Part
	troubleSince time.Time // zero unless the last assessment had a grace period

	crashed   bool  // as in the last assessment
	crashes   int64 // likewise
	relapses  int
	lastCrash time.Time
	lastError string
}

// next returns the history after an observation, and the parts to report, in the order of their kinds and names.
func (h history) next(found []assessment, now time.Time) (history, []condition.Part) {
	after := make(history, len(found))
	parts := make([]condition.Part, 0, len(found))
	for _, f := range worstOfEach(found) {
		id := partID{f.Kind, f.Name}
		t, known := h[id]
		if !known {
			t.crashes = f.crashes // they may be long past
		}
		t.countCrashes(f, now)
		t.show(t.withRelapses(f), now)
		after[id] = t
		parts = append(parts, t.shown)
	}
	return after, parts
}

// worstOfEach returns one assessment for each part. Several connectors may write one table.
func worstOfEach(found []assessment) []assessment {
	byPart := func(a, b assessment) int { return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name)) }
	sorted := slices.Clone(found)
	slices.SortStableFunc(sorted, func(a, b assessment) int { return cmp.Or(byPart(a, b), worstFirst(a, b)) })
	return slices.CompactFunc(sorted, func(a, b assessment) bool { return byPart(a, b) == 0 })
}

func (t *track) countCrashes(f assessment, now time.Time) {
	// The count starts again when a user restarts or reconfigures the part.
	startedOver := f.crashes < t.crashes || f.State == condition.Paused
	if startedOver || now.Sub(t.lastCrash) >= recoveredAfter {
		t.relapses = 0
	}

	// The count also shows a crash that began and ended between two observations.
	if f.crashed || f.crashes > t.crashes {
		if !t.crashed {
			t.relapses++
		}
		t.lastCrash = now
		t.lastError = f.lastError
	}
	t.crashed = f.crashed
	t.crashes = f.crashes
}

// withRelapses makes a part that keeps restarting a failed one, also in the moments in which it runs.
func (t *track) withRelapses(f assessment) assessment {
	switch {
	case t.relapses < maxRelapses:
		return f
	case f.State == condition.Failed:
		return f.failedAfter(0, f.Cause, f.Fix)
	}
	return f.failedAfter(0, "it keeps failing and restarting; the last error was: "+t.lastError,
		"remove the cause; this ends after a minute without a failure")
}

// show decides what to report. A problem does not end because another trouble has taken its place.
func (t *track) show(f assessment, now time.Time) {
	if f.grace == 0 {
		t.troubleSince = time.Time{}
		t.shown = f.Part
		return
	}
	if t.troubleSince.IsZero() {
		t.troubleSince = now
	}
	overdue := now.Sub(t.troubleSince) >= f.grace
	switch {
	case overdue, t.shown.State == condition.Failed:
		t.shown = f.Part
	case t.shown.State != condition.Degraded:
		t.shown = condition.Part{Kind: f.Kind, Name: f.Name, State: condition.Starting, Cause: f.Cause}
	}
}
