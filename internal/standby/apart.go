package standby

import (
	"context"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/client/servicetopic"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/standby/checkpoint"
)

// This file warns when the topics of a standby are promoted in parts that do not agree with each other.
//
// Say "orders" fails over at 10:00 while the source keeps running, and "totals", which a SQL view computes from it,
// fails over at 10:05. Then "totals" counts five minutes of orders that this cluster lacks. The second plan reports
// "orders" as apart: promoted earlier, in what may be another state of the source. It also names the views and
// connectors that are affected, and no longer claims that the result is the source's state at one instant.

// promotedEarlier returns the topics that a standby has promoted, in the order of their names. Unlike topicsOf, it
// includes the topics that a switch-over in the other direction has made read-only since.
func promotedEarlier(img *image.Image, standby string) (topics []topic) {
	for t := range img.Topics() {
		if m := mirror.OfTopic(img, t.ID); m.Standby == standby && m.State != mirror.Mirroring {
			topics = append(topics, topicOf(img, t))
		}
	}
	return topics
}

// isApart reports whether a topic that was promoted earlier may disagree with cp, the state of the source that other
// topics get now.
func (p *promotion) isApart(t topic, cp *checkpoint.Checkpoint) bool {
	switch {
	case t.Failover && p.req.Failover:
		// It is not enough that the source has no new records in the topic. The source's groups may have consumed more
		// of it, and this cluster cannot see that.
		return !t.hasFailedOverTo(cp)
	case t.Failover || p.req.Failover:
		// A failover goes back to a checkpoint, whereas a switch-over waits for the source's latest state.
		return true
	}
	// Both are switch-overs. The first waited until the source had finished with the topic, so only later writes
	// matter, which this request has just counted (later.go). There is no count for a read-only topic, which the source
	// may have taken back.
	use, isChecked := p.observed().later[t.id]
	return !isChecked || use.unknown != nil || use.writes > 0 || use.third != ""
}

// hasFailedOverTo reports whether an earlier failover has given a topic the state of the standby's last checkpoint.
func (t topic) hasFailedOverTo(last *checkpoint.Checkpoint) bool {
	// Every checkpoint after a topic's promotion lacks the topic. So if the last checkpoint has it, the failover has
	// given the topic's groups this checkpoint's offsets.
	if _, isCovered := entryOf(last, model.TopicIDPartition{ID: t.id}); !isCovered {
		return false
	}
	if !last.Instant {
		return true // all topics keep what was copied, whenever they fail over
	}
	// The checkpoint is the source's state at one moment. A partition's Handover records where its copy has ended. It
	// differs from the checkpoint after a failover with --keep-all, and is Inexact if no replica could return there.
	return !slices.ContainsFunc(t.partitions, func(p partition) bool {
		saved, _ := entryOf(last, p.id) // End is 0 for a partition that was added after the instant
		return p.Handover != nil && (p.Handover.End != saved.End || p.Handover.Inexact)
	})
}

// noteApart adds the topics that are apart, and the warnings about them, to a plan. going has the mirrors that get the
// state cp now. cp may be nil.
func (p *promotion) noteApart(
	ctx context.Context, plan *standbyop.PromotePlan, cp *checkpoint.Checkpoint, going []topic,
) {
	// Without a checkpoint, or a successful read of the source, there is no state to compare with.
	if cp == nil {
		return
	}
	apart := where(promotedEarlier(p.broker.Image(), p.name), func(t topic) bool { return p.isApart(t, cp) })
	if len(apart) == 0 {
		return
	}

	// Report only the services that this promotion starts, by promoting their own topics.
	names := namesOf(going)
	staysPaused := func(s servicetopic.Service) bool { return len(among(s.Topics, names)) == 0 }
	starting := slices.DeleteFunc(p.findServices(ctx), staysPaused)

	plan.Apart = namesOf(apart)
	plan.Instant = false
	plan.Warnings = append(plan.Warnings, apartWarnings(plan.Apart, starting)...)
}

// apartWarnings names the topics that are apart, and the views and connectors that use them.
func apartWarnings(apart []string, services []servicetopic.Service) []string {
	const text = "the result is not one instant: these topics were promoted earlier, in what may be another state of " +
		"the source, so a transaction with them can be torn, and the others can have the effects of records that " +
		"these lack or repeat"
	return append(warningFor(text, apart), jobWarnings(apart, services)...)
}

// jobWarnings names the views and connectors that depend on the given topics, whose state disagrees with the other
// topics.
func jobWarnings(topics []string, services []servicetopic.Service) []string {
	var jobs []servicetopic.Job
	var unread []string
	for _, s := range services {
		jobs = append(jobs, s.Jobs...)
		// Unread is the error of reading the service's own topics, which list its views or connectors.
		if s.Unread != nil {
			unread = append(unread, fmt.Sprintf("it is unknown whether %s uses them: %v", s.Name, s.Unread))
		}
	}
	views, connectors := affectedJobs(jobs, topics)
	return slices.Concat(
		warningFor(wrongViews, views),
		warningFor("these connectors may skip or repeat records; check their offsets", connectors),
		unread,
	)
}

// affectedJobs returns the views and connectors that use the topics, directly or through other views.
func affectedJobs(jobs []servicetopic.Job, topics []string) (views, connectors []string) {
	topics = slices.Clone(topics)
	// The list grows during the loop, because the output of an affected view is affected too.
	for i := 0; i < len(topics); i++ {
		for _, job := range jobs {
			switch {
			case !slices.Contains(job.Uses, topics[i]):
			case job.IsConnector:
				connectors = append(connectors, job.Name)
			default:
				views = append(views, job.Name)
				// Adding each topic only once makes the loop end.
				if !slices.Contains(topics, job.Output) {
					topics = append(topics, job.Output)
				}
			}
		}
	}
	return views, connectors
}

func distinctNames(names []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(names)))
}
