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

// This file finds the topics that an earlier promotion has set apart from those that are promoted now. Neither their
// records nor the offsets in them have followed the source since, but the state of the work that uses them has.

// promotedEarlier returns the topics that a standby has promoted, in the order of their names. Unlike topicsOf, it
// includes those that a switch-over in the other direction has made read-only since.
func promotedEarlier(img *image.Image, standby string) (topics []topic) {
	for t := range img.Topics() {
		if m := mirror.OfTopic(img, t.ID); m.Standby == standby && m.State != mirror.Mirroring {
			topics = append(topics, topicOf(img, t))
		}
	}
	return topics
}

// isApart reports whether a promoted topic may be in another state of the source than the checkpoint that other topics
// get now. The source's groups may have read on in it even if it has no new records, and nothing here shows that.
func (p *promotion) isApart(t topic, cp *checkpoint.Checkpoint) bool {
	switch {
	case t.Failover && p.req.Failover:
		return !t.hasFailedOverTo(cp)
	case t.Failover || p.req.Failover:
		// A failover goes back to a checkpoint, and a switch-over on to the source's latest state.
		return true
	}
	// The first switch-over has waited until the source had finished with the topic, and the second has just surveyed it.
	// A survey leaves out a read-only topic, which the source may have taken back.
	use, isChecked := p.observed().later[t.id]
	return !isChecked || use.unknown != nil || use.writes > 0 || use.third != ""
}

// hasFailedOverTo reports whether a topic that has failed over has got the state of the standby's last checkpoint.
func (t topic) hasFailedOverTo(last *checkpoint.Checkpoint) bool {
	// Each checkpoint after its promotion lacks the topic. So if this one has it, its groups have got these offsets.
	if _, isCovered := entryOf(last, model.TopicIDPartition{ID: t.id}); !isCovered {
		return false
	}
	if !last.Instant {
		return true // all topics keep what was copied, whenever they fail over
	}
	return !slices.ContainsFunc(t.partitions, func(p partition) bool {
		saved, _ := entryOf(last, p.id) // it ends at 0 if it was added after the instant
		return p.Handover != nil && (p.Handover.End != saved.End || p.Handover.Inexact)
	})
}

// noteApart adds to a plan what follows if some mirrors get the state of a checkpoint, which may be nil.
func (p *promotion) noteApart(
	ctx context.Context, plan *standbyop.PromotePlan, cp *checkpoint.Checkpoint, going []topic,
) {
	if cp == nil {
		return
	}
	apart := where(promotedEarlier(p.broker.Image(), p.name), func(t topic) bool { return p.isApart(t, cp) })
	if len(apart) == 0 {
		return
	}
	names := namesOf(going)
	staysPaused := func(s servicetopic.Service) bool { return len(among(s.Topics, names)) == 0 }
	starting := slices.DeleteFunc(p.findServices(ctx), staysPaused)

	plan.Apart = namesOf(apart)
	plan.Instant = false
	plan.Warnings = append(plan.Warnings, apartWarnings(plan.Apart, starting)...)
}

// apartWarnings names the topics that are apart, and the work that they affect in some services.
func apartWarnings(apart []string, services []servicetopic.Service) []string {
	const text = "the result is not one instant: these topics were promoted earlier, in what may be another state of " +
		"the source, so a transaction with them can be torn, and the others can have the effects of records that " +
		"these lack or repeat"
	return append(naming(text, apart), jobWarnings(apart, services)...)
}

// jobWarnings names the views and connectors that use some topics, which do not agree with the other topics.
func jobWarnings(topics []string, services []servicetopic.Service) []string {
	var jobs []servicetopic.Job
	var unread []string
	for _, s := range services {
		jobs = append(jobs, s.Jobs...)
		if s.Unread != nil {
			unread = append(unread, fmt.Sprintf("it is unknown whether %s uses them: %v", s.Name, s.Unread))
		}
	}
	views, connectors := affectedJobs(jobs, topics)
	return slices.Concat(
		naming(wrongViews, views),
		naming("these connectors may skip or repeat records; check their offsets", connectors),
		unread,
	)
}

// affectedJobs returns the names of the jobs that use some topics, or the output of a query that does.
func affectedJobs(jobs []servicetopic.Job, topics []string) (views, connectors []string) {
	topics = slices.Clone(topics)
	for i := 0; i < len(topics); i++ {
		for _, job := range jobs {
			switch {
			case !slices.Contains(job.Uses, topics[i]):
			case job.IsConnector:
				connectors = append(connectors, job.Name)
			default:
				views = append(views, job.Name)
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
