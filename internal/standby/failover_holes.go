package standby

import (
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/standby/copier"
)

// A copy that is catching up with a compacted log gets the holes before the records that have replaced their keys. If a
// failover ends it in between, those keys are absent instead of having an older value. This file reports that.

// A keyRisk is whether a log that is cut at an offset lacks keys. That of a topic is the highest of its partitions.
type keyRisk int8

const (
	hasAllKeys keyRisk = iota
	keysUnknown
	mayLackKeys
)

// missingKeyWarnings names the topics that an order may end in between.
func (f failover) missingKeyWarnings(order mirror.Promotion) (warnings []string) {
	handovers := map[model.UUID][]mirror.Handover{}
	for _, t := range order.Topics {
		handovers[t.ID] = t.Partitions
	}
	names := map[keyRisk][]string{}
	for _, t := range f.mirrors() {
		risk := hasAllKeys
		for i, h := range handovers[t.id] {
			risk = max(risk, f.keyRiskAt(t.partitions[i], h.End))
		}
		names[risk] = append(names[risk], t.name)
	}
	if lacking := names[mayLackKeys]; len(lacking) > 0 {
		warnings = append(warnings, "these compacted topics were catching up, so they may lack keys altogether whose "+
			"older records the source had removed and whose newer ones were not copied: "+strings.Join(lacking, ", "))
	}
	if unknown := names[keysUnknown]; len(unknown) > 0 {
		warnings = append(warnings, "it is unknown whether these compacted topics were catching up and so lack keys, "+
			"because their leaders have not examined their logs in time: "+strings.Join(unknown, ", "))
	}
	return warnings
}

func (f failover) keyRiskAt(p partition, end model.Offset) keyRisk {
	report, isReported := f.polled.report(p)
	saved, _ := entryOf(f.last, p.id)
	if !isReported { // only the checkpoint shows that the copy had caught up
		leader := f.polled.leaders[p.id]
		if leader.MayCompact && end > max(saved.End, leader.Start) {
			return keysUnknown
		}
		return hasAllKeys
	}
	switch {
	case !report.MayLackKeysAt(end):
		return hasAllKeys
	case report.Holes == copier.HolesPending, report.Holes == copier.HolesUnknown:
		return keysUnknown
	}
	return mayLackKeys
}

// awaitedReports returns the partitions whose keyRisk is unknown until a new leader reports it, which takes moments.
func (f failover) awaitedReports() (awaited []string) {
	for _, t := range f.mirrors() {
		for _, p := range t.partitions {
			end := f.polled.leaders[p.id].High
			if f.isWhole(t) {
				saved, _ := entryOf(f.last, p.id)
				end = saved.End
			}
			report, isReported := f.polled.report(p)
			isPending := !isReported || report.Holes == copier.HolesPending
			if isPending && f.keyRiskAt(p, end) == keysUnknown {
				awaited = append(awaited, p.String())
			}
		}
	}
	return awaited
}
