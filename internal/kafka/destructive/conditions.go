package destructive

import (
	"fmt"
	"time"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

// A service manager restarts a crashed node within seconds, and an unclean election leaves a partition that looks
// healthy. No check of the present state finds either, so this file reports them from the history for a while.
//
// The conditions name no topics, because a user who may read a node's conditions need not be allowed to describe them.

const (
	// reportFor is how long an abnormal event is a condition, and how long an unclean stop counts.
	reportFor = 24 * time.Hour
	// A node has a crash loop while it has had crashLoopStops unclean stops, the last of them within crashLoopFor.
	crashLoopStops = 3
	crashLoopFor   = time.Hour
)

// Conditions returns the node's crash loop and its recent abnormal events. It does no I/O.
func (r *Recorder) Conditions() []finding.Finding {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.history.Conditions(r.now())
}

// Conditions returns a condition for a crash loop, and one for each kind of abnormal event that is recent.
func (h *History) Conditions(now time.Time) (found []finding.Finding) {
	if stops, last := h.recent(UncleanStop, now); stops >= crashLoopStops && now.Sub(last).Abs() < crashLoopFor {
		found = append(found, condition.New(condition.CrashLoop, fmt.Sprintf(
			"restarted %d times within 24 hours without a clean shutdown, last at %s", stops, clockTime(last))))
	}
	for _, d := range Definitions() {
		if d.Class != Abnormal {
			continue
		}
		if count, last := h.recent(d.Kind, now); count > 0 {
			found = append(found, condition.New(condition.AbnormalEvent, fmt.Sprintf("%s (%s, last at %s)",
				d.What, human.Count(count, "event", "events"), clockTime(last))))
		}
	}
	return found
}

// recent returns the number of events of a kind within reportFor, and the time of the last. An entry from a clock that
// was far ahead does not count, because its condition would last until that date.
func (h *History) recent(k Kind, now time.Time) (count int64, last time.Time) {
	entries := h.byKind[k]
	for i := range entries {
		if x := &entries[i]; now.Sub(x.Last).Abs() < reportFor {
			count += x.Count
			if x.Last.After(last) {
				last = x.Last
			}
		}
	}
	return count, last
}

func clockTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }
