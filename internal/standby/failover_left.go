package standby

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/standby/checkpoint"
)

// This file decides what a failover leaves for later if the standby's own cluster is degraded. The unit is a topic,
// because a topic is promoted as a whole, and its groups get no offsets from the standby afterwards.

// leftByFailover stops the topics that a failover has left. That holds all checkpoints back, also if the source returns.
// With a later one, groups would skip input whose output the promoted topics lack.
const leftByFailover mirror.Cause = "failover"

// shownLeft is how many of the topics that are left get a line of their own in a plan's list of what it waits for.
const shownLeft = 5

// lacksReplicas is why a coordinator serves only reads.
const lacksReplicas = "its ISR is smaller than min.insync.replicas"

func (t topic) isLeft() bool { return t.hasStop(leftByFailover) }

// firstFault is firstStop for the topics that follow the source, without the stops that a failover has ordered.
func firstFault(topics []topic) string {
	isLeft := func(p partition) bool { return p.Stop != nil && p.Stop.Cause == leftByFailover }
	return firstStop(mapTopics(where(topics, topic.isFollowing), func(t topic) topic {
		t.partitions = slices.DeleteFunc(slices.Clone(t.partitions), isLeft)
		return t
	}))
}

func (p partition) isOffline() bool { return p.leader == model.NoNode }

func offlineOf(topics []topic) (offline []string) {
	for _, t := range topics {
		for _, p := range t.partitions {
			if p.isOffline() {
				offline = append(offline, p.String())
			}
		}
	}
	return offline
}

// lacksCheckpoints reports whether the last checkpoint cannot be read. The one in memory may be older than the groups'
// offsets, and than the offsets to which the logs can return.
func (p *promotion) lacksCheckpoints() bool {
	t := topicNamed(p.broker.Image(), model.StandbyTopic)
	return t != nil && t.partitions[0].isOffline()
}

func planWithoutCheckpoints(topics []topic) standbyop.PromotePlan {
	const reason = model.StandbyTopic + "-0: it has no leader, and no topic can fail over without the checkpoint in it"
	plan := basePlan(topics, nil)
	plan.Waiting = []string{reason}
	for i, t := range topics {
		if t.isMirror() {
			plan.Topics[i].Left = reason
		}
	}
	return plan
}

// coordinators has, for each partition of the topics with the state of groups, why it accepts no writes, or "".
type coordinators struct{ offsets, shares []string }

func (p *promotion) pollCoordinators(ctx context.Context) coordinators {
	img := p.broker.Image()
	var topics []topic
	for _, name := range []string{model.OffsetsTopic, model.ShareStateTopic} {
		if t := topicNamed(img, name); t != nil {
			topics = append(topics, *t)
		}
	}
	all := p.poll(ctx, pollRequest{Replicas: idsOf(topics)})
	problems := map[string][]string{}
	for _, t := range topics {
		for _, part := range t.partitions {
			problems[t.name] = append(problems[t.name], whyUnwritable(part, all))
		}
	}
	return coordinators{offsets: problems[model.OffsetsTopic], shares: problems[model.ShareStateTopic]}
}

func whyUnwritable(p partition, all polled) string {
	switch leader, found := all.leader(p); {
	case !found:
		return fmt.Sprintf("%v: %s", p, all.whyAbsent(p))
	case leader.LacksReplicas:
		return fmt.Sprintf("%v: %s", p, lacksReplicas)
	}
	return ""
}

// unservedAmong returns the groups whose offsets cannot be changed, each with the reason.
func (f failover) unservedAmong(groups map[string][]model.UUID, c coordinators) map[string]string {
	unserved := map[string]string{}
	for group := range groups {
		var problems []string
		if len(c.offsets) > 0 {
			problems = append(problems, c.offsets[model.CoordinatorPartition(group, len(c.offsets))])
		}
		if f.last.Groups[group].Share { // each of its partitions has its own coordinator
			problems = append(problems, c.shares...)
		}
		if i := slices.IndexFunc(problems, func(problem string) bool { return problem != "" }); i >= 0 {
			unserved[group] = problems[i]
		}
	}
	return unserved
}

// groupsInPlace returns the unserved groups that are known to need no change.
func (p *promotion) groupsInPlace(ctx context.Context, f failover) []string {
	var readable []string
	for _, group := range slices.Sorted(maps.Keys(f.unserved)) {
		if strings.HasSuffix(f.unserved[group], lacksReplicas) {
			readable = append(readable, group)
		}
	}
	// Without a gap, an offset may have to move back to the end of a log that has lost records.
	if len(readable) == 0 || f.req.ReuseOffsets {
		return nil
	}
	covered := where(f.topics, func(t topic) bool { return t.isMirror() && f.covers(t) })
	return checkpoint.InPlace(ctx, p.local, f.last, forCheckpoint(covered), readable)
}

// obstacles returns the mirrors that cannot be promoted, each with the reason. changed has the topics in which each
// group may need other offsets, unless it is in place.
func (f failover) obstacles(changed map[string][]model.UUID, inPlace []string) map[model.UUID]string {
	ofGroups := map[model.UUID][]string{}
	for _, group := range slices.Sorted(maps.Keys(f.unserved)) {
		if slices.Contains(inPlace, group) {
			continue
		}
		for _, id := range changed[group] {
			ofGroups[id] = append(ofGroups[id], fmt.Sprintf("%s (%s)", group, f.unserved[group]))
		}
	}
	left := map[model.UUID]string{}
	for _, t := range where(f.topics, topic.isMirror) {
		reasons := f.obstaclesOfLogs(t)
		if groups := ofGroups[t.id]; len(groups) > 0 {
			reasons = append(reasons, "these groups cannot get their offsets: "+listed(groups))
		}
		if len(reasons) > 0 {
			left[t.id] = strings.Join(reasons, "; ")
		}
	}
	return left
}

// obstaclesOfLogs returns why it is unknown where the copies of a topic's partitions are to end.
func (f failover) obstaclesOfLogs(t topic) []string {
	others := t
	others.partitions = slices.DeleteFunc(slices.Clone(t.partitions), func(p partition) bool {
		return f.canHandOverOffline(t, p)
	})
	reasons := waitingFor([]topic{others}, f.polled, func(p partition, leader replica) string {
		_, inCheckpoint := entryOf(f.last, p.id)
		if leader.Settled || f.isWhole(t) && inCheckpoint {
			return ""
		}
		return unsettled
	})
	if len(others.partitions) == len(t.partitions) {
		return reasons
	}
	// An offline partition may have copied until any time.
	if limit := f.req.MaxHeldBackMs; limit > 0 && f.now.Sub(f.last.Time).Milliseconds() > limit {
		reasons = append(reasons, listed(offlineOf([]topic{t}))+": it has no leader, so it is unknown what it has "+
			"copied after the checkpoint (--to-checkpoint discards that, and does not wait for it)")
	}
	return reasons
}

// canHandOverOffline reports whether a partition has no leader and needs none for its handover, which it then obeys
// when it has one. An instant determines all of that, and each replica keeps its log able to return to it.
func (f failover) canHandOverOffline(t topic, p partition) bool {
	saved, _ := entryOf(f.last, p.id)
	wasRestarted := p.Missed != nil && p.Missed.End > saved.End
	return p.isOffline() && f.isWhole(t) && !wasRestarted && f.polled.floors[p.id] <= saved.End
}

// waiting returns the reasons for which topics are left.
func (f failover) waiting() []string { return slices.Collect(maps.Values(f.left)) }

// stops returns the orders that keep the topics that are left at the checkpoint.
func (f failover) stops() (stops []mirror.PartitionStop) {
	stop := mirror.Stop{
		Cause:  leftByFailover,
		Detail: "a failover has promoted other topics; run it again to return this one to the same checkpoint",
		Agreed: model.NoOffset,
	}
	for _, t := range where(f.topics, func(t topic) bool { return f.left[t.id] != "" }) {
		for _, p := range t.partitions {
			anyEpoch := mirror.PartitionEpoch{TopicIDPartition: p.id, LeaderEpoch: model.NoEpoch}
			stops = append(stops, mirror.PartitionStop{PartitionEpoch: anyEpoch, Stop: stop})
		}
	}
	return stops
}

// describeLeft returns what a plan with some topics waits for.
func describeLeft(topics []standbyop.PromotedTopic) (waiting []string) {
	var further []string
	for _, t := range topics {
		switch {
		case t.Left == "":
		case len(waiting) < shownLeft:
			waiting = append(waiting, t.Name+" stays a mirror: "+t.Left)
		default:
			further = append(further, t.Name)
		}
	}
	if len(further) > 0 {
		waiting = append(waiting, "so do "+listed(further))
	}
	if len(waiting) > 0 && slices.ContainsFunc(topics, func(t standbyop.PromotedTopic) bool { return t.Promoted }) {
		waiting = append(waiting, "the other topics have failed over, so start the applications that use only those")
	}
	return waiting
}

func leftFinding(standby string, left []topic) finding {
	return finding{
		state: condition.Failed,
		cause: "a failover is incomplete, and has left these topics as mirrors: " + listed(namesOf(left)),
		fix: fmt.Sprintf("run `ottla standby failover %s` again; its plan shows what they need. `ottla standby resync "+
			"%[1]s` follows the source again instead, beyond the state of the promoted topics", standby),
	}
}
