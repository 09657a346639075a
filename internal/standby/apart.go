package standby

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/client/servicetopic"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/standby/checkpoint"
)

// This file finds the topics that an earlier promotion has set apart from those that are promoted now. Neither their
// records nor the offsets in them have followed the source since, but the state of the work that uses them has.

// skewAllowance is how far the controller's clock, which dates a promotion, may be ahead of a checkpoint's.
const skewAllowance = checkpointInterval

// earlierTopics has promoted topics that are in another state of the source than a checkpoint.
type earlierTopics struct {
	// written are those to which the source has or may have written between their end and the checkpoint.
	written []string
	// movedOn also has those in which only the offsets of the source's groups may differ. It is sorted.
	movedOn []string
}

// earlierThan compares the promoted ones among some topics with the checkpoint of a failover or a switch-over.
func earlierThan(cp *checkpoint.Checkpoint, isFailover bool, topics []topic, seen observations) (e earlierTopics) {
	if cp == nil {
		return e
	}
	// A survey follows each reading for a checkpoint, but another coordinator may have made both.
	isSurveyed := !isFailover || !seen.surveyed.Before(cp.Time)
	for _, t := range where(topics, topic.isPromoted) {
		_, isCovered := entryOf(cp, model.TopicIDPartition{ID: t.id})
		endedBefore := !isCovered && t.Since.Before(cp.Time.Add(skewAllowance))
		use, isChecked := seen.later[t.id]
		isUnchanged := isSurveyed && isChecked && use.unknown == nil && use.writes == 0 && use.third == ""
		isWritten := endedBefore && !isUnchanged
		if isWritten {
			e.written = append(e.written, t.name)
		}
		// Only a switch-over waits for the groups, and only a failover returns to a checkpoint.
		if isWritten || t.Failover && endedBefore || !t.Failover && isFailover {
			e.movedOn = append(e.movedOn, t.name)
		}
	}
	return e
}

// noteApart adds to a plan what follows if some mirrors get the state of a checkpoint, which may be nil.
func (p *promotion) noteApart(
	ctx context.Context, plan *standbyop.PromotePlan, cp *checkpoint.Checkpoint, going []topic,
) {
	earlier := earlierThan(cp, p.req.Failover, p.topics(), p.observed())
	if len(earlier.movedOn) == 0 || len(going) == 0 {
		return
	}
	names := namesOf(going)
	staysPaused := func(s servicetopic.Service) bool { return len(among(s.Topics, names)) == 0 }
	earlier.describe(plan, slices.DeleteFunc(p.findServices(ctx), staysPaused))
}

// describe adds the topics that are apart to a plan, and the work that they affect in the services that it starts.
func (e earlierTopics) describe(plan *standbyop.PromotePlan, services []servicetopic.Service) {
	var jobs []servicetopic.Job
	var unread []string
	apart := slices.Clone(e.written)
	for _, s := range services {
		jobs = append(jobs, s.Jobs...)
		apart = append(apart, among(s.Needs(), e.movedOn)...)
		if s.Unread != nil {
			apart = append(apart, e.movedOn...)
			unread = append(unread, fmt.Sprintf("it is unknown whether %s uses them: %v", s.Name, s.Unread))
		}
	}
	if len(apart) == 0 {
		return
	}
	plan.Apart = distinctNames(apart)
	plan.Instant = false
	warn := func(text string, names []string) {
		if len(names) > 0 {
			plan.Warnings = append(plan.Warnings, text+": "+strings.Join(distinctNames(names), ", "))
		}
	}
	warn("the result is not one instant: these topics were promoted earlier, and the source has or may have written "+
		"or read them in between, so the others can have the effects of records that these lack or repeat", apart)
	views, connectors := affectedJobs(jobs, apart)
	warn(wrongViews, views)
	warn("these connectors may skip or repeat records; check their offsets", connectors)
	plan.Warnings = append(plan.Warnings, unread...)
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
