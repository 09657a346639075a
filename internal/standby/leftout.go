package standby

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/servicetopic"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/standby/checkpoint"
)

// This file decides which topics the checkpoints leave out, and what a failover reports about them.
//
// A checkpoint is saved only when all its records have been copied. Say the standby loses the right to read "clicks".
// If checkpoints waited for that topic, the group offsets of "payments" would freeze too, and a failover days later
// would go back by days. So checkpoints go on without a topic that is stopped, denied, or offline in the source. In
// return they are no longer consistent with that topic, and the plan of a failover says so.

const (
	// offlineDelay is how long checkpoints wait for a partition that has no leader in the source. A broker's restart
	// should not make them leave out a topic, but a topic with one replica can be offline for days.
	offlineDelay  = 30 * time.Second
	sourceOffline = "a partition of it has no leader in the source"
)

// findUnavailable records the mirrors whose topics are offline in the source, or that the login may no longer describe
// or read. It reports whether that has changed. It stores no mirror.Stop, because the copy resumes by itself when the
// leader or the right is back.
func (w *work) findUnavailable(ctx context.Context, source sourceMetadata, topics []topic) (changed bool) {
	seen := w.observed()
	hasProblem := func(p partition) bool { return seen.polled.reports[p.id].Problem != "" }
	unavailable := map[model.UUID]string{}
	offlineSince := map[model.UUID]time.Time{}
	var suspects []topic
	// A stopped mirror is left out anyway (splitLeftOut).
	for _, t := range where(topics, func(t topic) bool { return t.isMirror() && !t.isStopped() }) {
		switch {
		case errclass.Denied(source.topics[t.name].err):
			unavailable[t.id] = describeDenied
		case source.topics[t.name].isOffline():
			offlineSince[t.id] = cmp.Or(seen.offlineSince[t.id], time.Now())
			// The delay is only for a topic that has been available. A topic that is already left out stays so.
			if time.Since(offlineSince[t.id]) >= offlineDelay || seen.unavailable[t.id] != "" {
				unavailable[t.id] = sourceOffline
			}
		case seen.unavailable[t.id] != "" || slices.ContainsFunc(t.partitions, hasProblem):
			// Metadata does not reliably show the right Read. Test it with a fetch, but only where there is a sign of
			// trouble.
			suspects = append(suspects, t)
		}
	}
	// A suspect's leader may be down, which must not delay syncTopics for long.
	probing, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	theirs := mapTopics(suspects, func(t topic) sourceTopic { return source.topics[t.name] })
	denials, err := unreadable(probing, w.source, theirs)
	for _, t := range suspects {
		if denials[t.name] != nil {
			unavailable[t.id] = readDenied
		} else if reason := seen.unavailable[t.id]; reason != "" && err != nil {
			// A failed test does not show that the topic is available again.
			unavailable[t.id] = reason
		}
	}
	w.observe(func(o *observations) {
		changed = !maps.Equal(o.unavailable, unavailable)
		o.unavailable = unavailable
		o.offlineSince = offlineSince
	})
	return changed
}

// splitLeftOut returns the mirrors that the next checkpoint reads, and why it leaves out the others.
func splitLeftOut(
	topics []topic, unavailable map[model.UUID]string,
) (read []topic, leftOut map[model.UUID]checkpoint.LeftOut) {
	leftOut = map[model.UUID]checkpoint.LeftOut{}
	for _, t := range topics {
		switch {
		case t.isStopped():
			leftOut[t.id] = checkpoint.LeftOut{Name: t.name, Reason: firstStop([]topic{t})}
		case unavailable[t.id] != "":
			leftOut[t.id] = checkpoint.LeftOut{Name: t.name, Reason: unavailable[t.id]}
		default:
			read = append(read, t)
		}
	}
	return read, leftOut
}

// whyNoCheckpoints returns why no checkpoint can be taken at all, or "". Either an incomplete failover must still
// return topics to the last checkpoint, or every topic would be left out.
func whyNoCheckpoints(topics []topic, unavailable map[model.UUID]string) string {
	// isLeft is unrelated to being left out. It means that a failover has promoted other topics, and has left this
	// topic for a second attempt.
	if stop := firstStop(where(topics, topic.isLeft)); stop != "" {
		return stop
	}
	read, leftOut := splitLeftOut(topics, unavailable)
	if len(read) > 0 || len(topics) == 0 {
		return ""
	}
	return fmt.Sprintf("topic %s: %s", topics[0].name, leftOut[topics[0].id].Reason)
}

// uncopied returns the Checkpoint.Uncopied for the topics for which syncTopics could not create a mirror.
func uncopied(skipped map[string]string) map[string]checkpoint.LeftOut {
	topics := map[string]checkpoint.LeftOut{}
	for name, reason := range skipped {
		topics[name] = checkpoint.LeftOut{Name: name, Reason: reason}
	}
	return topics
}

// noteLeftOut adds the topics that a checkpoint leaves out to the plan of a failover. They count even if the request
// does not choose them, because the consumers of the chosen topics may have written to them. cp may be nil.
func (p *promotion) noteLeftOut(ctx context.Context, plan *standbyop.PromotePlan, cp *checkpoint.Checkpoint) {
	plan.LeftOut = cp.LeftOutNames()
	if len(plan.LeftOut) > 0 {
		// Instant promises that all topics have the source's state at one moment.
		plan.Instant = false
		plan.Warnings = append(plan.Warnings, leftOutWarnings(cp, p.findServices(ctx))...)
	}
}

// leftOutWarnings names the topics that a checkpoint leaves out, and the groups and jobs that this can affect.
func leftOutWarnings(cp *checkpoint.Checkpoint, services []servicetopic.Service) (warnings []string) {
	var moved []string
	for _, l := range cp.AllLeftOut() {
		lacks := "any of its records"
		if !l.Since.IsZero() {
			lacks = "its records since " + l.Since.Format(time.RFC3339)
		}
		warnings = append(warnings, fmt.Sprintf(
			"the checkpoint leaves out topic %s, so this cluster may lack %s: %s", l.Name, lacks, l.Reason))
		moved = append(moved, l.Moved...)
	}
	// AllLeftOut has no fixed order.
	slices.Sort(warnings)
	warnings = append(warnings,
		"a topic that is left out keeps what was copied, and transactions with it can be torn; "+
			"the rest is only in the source: read it there when that is back, or save it with `ottla standby failback`")
	// cp.LeftOut has only mirrors. If only topics without a mirror are left out, the list of IDs would be nil, which
	// GroupsOf takes to mean all topics.
	if len(cp.LeftOut) > 0 {
		warnings = append(warnings, warningFor("these groups have older offsets in the topics that are left out, "+
			"and can repeat records", cp.GroupsOf(slices.Collect(maps.Keys(cp.LeftOut))))...)
	}
	warnings = append(warnings, warningFor(
		"these groups have read on meanwhile; if one writes to a topic that is left out, "+
			"that output is missing until you move the group back with `ottla group reset-offsets`", moved)...)
	return append(warnings, jobWarnings(cp.LeftOutNames(), services)...)
}

// warningFor returns a warning that lists all the names after text, or nothing if there are no names.
func warningFor(text string, names []string) []string {
	if len(names) == 0 {
		return nil
	}
	return []string{text + ": " + strings.Join(distinctNames(names), ", ")}
}

// deniedGroupWarnings names the groups whose offsets in a checkpoint are outdated, because the source denies reading
// them. cp may be nil.
func deniedGroupWarnings(cp *checkpoint.Checkpoint) []string {
	return warningFor(
		"the source denies the right Describe on these groups, so they keep older offsets and can repeat "+
			"records; grant it, or exclude them", cp.DeniedGroups())
}
