package standby

import (
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// A copy that is catching up with a compacted log gets the holes before the records that have replaced their keys. If a
// failover ends it in between, those keys are absent instead of having an older value. This file reports that.

// missingKeyWarnings names the topics that an order may end in between.
func (f failover) missingKeyWarnings(order mirror.Promotion) []string {
	handovers := map[model.UUID][]mirror.Handover{}
	for _, t := range order.Topics {
		handovers[t.ID] = t.Partitions
	}
	lacking := where(f.mirrors(), func(t topic) bool {
		for i, h := range handovers[t.id] {
			if f.mayLackKeys(t.partitions[i], h.End) {
				return true
			}
		}
		return false
	})
	if len(lacking) == 0 {
		return nil
	}
	return []string{"these compacted topics were catching up, so they may lack keys altogether whose older records " +
		"the source had removed and whose newer ones were not copied: " + strings.Join(namesOf(lacking), ", ")}
}

func (f failover) mayLackKeys(p partition, end model.Offset) bool {
	if report, found := f.polled.report(p); found {
		return report.MayLackKeysAt(end)
	}
	// Without a report, only the checkpoint shows that the copy had caught up.
	saved, _ := entryOf(f.last, p.id)
	leader := f.polled.leaders[p.id]
	return leader.MayCompact && end > max(saved.End, leader.Start)
}

// awaitedReports returns the partitions for which mayLackKeys has to guess. A new leader reports within moments.
func (f failover) awaitedReports() (awaited []string) {
	for _, t := range where(f.mirrors(), func(t topic) bool { return !f.isWhole(t) }) {
		for _, p := range t.partitions {
			_, isReported := f.polled.report(p)
			if !isReported && f.mayLackKeys(p, f.polled.leaders[p.id].High) {
				awaited = append(awaited, p.String())
			}
		}
	}
	return awaited
}
