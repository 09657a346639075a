package standby

import (
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/standby/copier"
)

// This file warns when a failover may leave a compacted topic without some of its keys.
//
// Say the source has compacted away k=1 at offset 5 because of k=2 at offset 900, and the mirror has copied up to
// offset 100 when the source is lost. Users expect a failover to lose recent updates, but here k has no value at all.
// The leaders track such holes (copier/holes.go), and this file compares their reports with the offsets at which the
// failover ends the copies.

// A keyRisk describes whether a log that ends at some offset lacks keys. The values are ordered, and a topic has the
// highest risk of its partitions.
type keyRisk int8

const (
	hasAllKeys keyRisk = iota
	keysUnknown
	mayLackKeys
)

// missingKeyWarnings names the topics that may lack keys after a failover, and the topics for which that is unknown.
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

// keyRiskAt returns the risk for a partition whose copy ends at the offset end.
func (f failover) keyRiskAt(p partition, end model.Offset) keyRisk {
	report, isReported := f.polled.report(p)
	saved, _ := entryOf(f.last, p.id)
	// Without a report, only the offsets up to the checkpoint are known to be safe, because a checkpoint waits for the
	// records that replace its holes.
	if !isReported {
		leader := f.polled.leaders[p.id]
		if leader.MayCompact && end > max(saved.End, leader.Start) {
			return keysUnknown
		}
		return hasAllKeys
	}
	switch {
	// Either the holes begin at or after end, or all records that replaced them are below end.
	case !report.MayLackKeysAt(end):
		return hasAllKeys
	case report.Holes == copier.HolesPending, report.Holes == copier.HolesUnknown:
		// A new leader suspects all offsets that it has not scanned, which is no evidence of a hole.
		return keysUnknown
	}
	return mayLackKeys
}

// awaitedReports returns the partitions whose keyRisk is unknown only until a new leader has scanned its log. That
// takes moments, so the failover waits briefly for them.
func (f failover) awaitedReports() (awaited []string) {
	for _, t := range f.mirrors() {
		for _, p := range t.partitions {
			// Estimate where the copy will end: at the checkpoint if the topic is truncated to it, and otherwise at the
			// high watermark.
			end := f.polled.leaders[p.id].High
			if f.returnsToInstant(t) {
				saved, _ := entryOf(f.last, p.id)
				end = saved.End
			}
			report, isReported := f.polled.report(p)
			// Waiting does not help after HolesUnknown, which means that the scan has already failed or timed out.
			isPending := !isReported || report.Holes == copier.HolesPending
			if isPending && f.keyRiskAt(p, end) == keysUnknown {
				awaited = append(awaited, p.String())
			}
		}
	}
	return awaited
}
