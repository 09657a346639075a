package standby

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/standby/checkpoint"
	"ottla.dev/ottla/internal/text/finding"
)

// This file decides which topics a failover leaves for later when the standby's own cluster is degraded too.
//
// Say the source is lost, and a partition of "clicks" is offline here. "payments" should fail over at once all the
// same. Even "clicks" can, if the checkpoint determines where the offline partition ends (canHandOverOffline) and the
// user allows discarding whatever was copied after it. A topic is left as a mirror if it is unknown where one of its
// partitions must end, if one of its groups cannot get its offsets, or if it belongs to a service that needs a topic
// that is left (services.go). The operator runs the failover again later, and the topic returns to the same checkpoint
// as the others.
//
// The unit is a topic, because a topic is promoted as a whole, and its groups get no offsets from the standby
// afterwards.

// leftByFailover is the cause with which a failover stops the topics that it leaves. It prevents all further
// checkpoints, even if the source returns. With a later checkpoint, groups would skip input whose output the promoted
// topics lack.
const leftByFailover mirror.Cause = "failover"

// shownLeft is how many of the topics that are left get their own line in PromotePlan.Waiting.
const shownLeft = 5

// errLacksReplicas is the reason why a group coordinator serves reads, but accepts no commits.
var errLacksReplicas = errors.New("its ISR is smaller than min.insync.replicas")

func (t topic) isLeft() bool { return t.hasStop(leftByFailover) }

// firstFault describes the first partition that has stopped because of a fault, or returns "". It ignores the stops
// that a failover has ordered, and the topics that the source has deleted.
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

// lacksCheckpoints reports whether the topic with the checkpoints is offline. The checkpoint in memory is no
// substitute: it may be older than the groups' offsets, and than the offsets to which the logs can still return.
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

// coordinators has, for each partition of __consumer_offsets and of the share groups' state topic, the reason why it
// accepts no writes, or nil.
type coordinators struct{ offsets, shares []error }

func (p *promotion) pollCoordinators(ctx context.Context) coordinators {
	img := p.broker.Image()
	var topics []topic
	for _, name := range []string{model.OffsetsTopic, model.ShareStateTopic} {
		// Both topics are created on first use, so either may be missing.
		if t := topicNamed(img, name); t != nil {
			topics = append(topics, *t)
		}
	}
	all := p.poll(ctx, pollRequest{Replicas: idsOf(topics)})
	problems := map[string][]error{}
	for _, t := range topics {
		for _, part := range t.partitions {
			problems[t.name] = append(problems[t.name], whyUnwritable(part, all))
		}
	}
	return coordinators{offsets: problems[model.OffsetsTopic], shares: problems[model.ShareStateTopic]}
}

func whyUnwritable(p partition, all polled) error {
	switch leader, found := all.leader(p); {
	case !found:
		return fmt.Errorf("%v: %s", p, all.whyAbsent(p))
	case leader.LacksReplicas:
		return fmt.Errorf("%v: %w", p, errLacksReplicas)
	}
	return nil
}

// unservedAmong returns the groups whose offsets cannot be changed, each with the reason.
func (f failover) unservedAmong(groups map[string][]model.UUID, c coordinators) map[string]error {
	unserved := map[string]error{}
	for group := range groups {
		var problems []error
		if len(c.offsets) > 0 {
			problems = append(problems, c.offsets[model.CoordinatorPartition(group, len(c.offsets))])
		}
		// The state of a share group is spread over the share coordinators by partition, so require all of them.
		if f.last.Groups[group].Share {
			problems = append(problems, c.shares...)
		}
		if first := cmp.Or(problems...); first != nil {
			unserved[group] = first
		}
	}
	return unserved
}

// groupsInPlace returns the groups whose coordinators accept no commits, but that already have the checkpoint's
// offsets. They do not hold up their topics.
func (p *promotion) groupsInPlace(ctx context.Context, f failover) []string {
	var readable []string
	for _, group := range slices.Sorted(maps.Keys(f.unserved)) {
		// Only a coordinator with too small an ISR can still report its offsets. In the other cases its leader is
		// absent.
		if errors.Is(f.unserved[group], errLacksReplicas) {
			readable = append(readable, group)
		}
	}
	// With --reuse-offsets, even an offset that equals the checkpoint's may have to move back, to the end of a log that
	// has lost records. Otherwise the group would skip new records there.
	if len(readable) == 0 || f.req.ReuseOffsets {
		return nil
	}
	covered := where(f.topics, func(t topic) bool { return t.isMirror() && f.covers(t) })
	return checkpoint.InPlace(ctx, p.local, f.last, forCheckpoint(covered), readable)
}

// obstacles returns the mirrors that cannot be promoted, each with the reason. changed has, by group, the topics in
// which the group may need other offsets. inPlace has the groups that are known not to.
func (f failover) obstacles(changed map[string][]model.UUID, inPlace []string) map[model.UUID]string {
	ofGroups := map[model.UUID][]string{}
	for _, group := range slices.Sorted(maps.Keys(f.unserved)) {
		if slices.Contains(inPlace, group) {
			continue
		}
		for _, id := range changed[group] {
			ofGroups[id] = append(ofGroups[id], fmt.Sprintf("%s (%v)", group, f.unserved[group]))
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

// obstaclesOfLogs returns the reasons why the failover cannot decide where a topic's partitions must end.
func (f failover) obstaclesOfLogs(t topic) []string {
	others := t
	others.partitions = slices.DeleteFunc(slices.Clone(t.partitions), func(p partition) bool {
		return f.canHandOverOffline(t, p)
	})
	reasons := waitingFor([]topic{others}, f.polled, func(p partition, leader replica) string {
		_, inCheckpoint := entryOf(f.last, p.id)
		// A new leader's high watermark may be too low. That does not matter if the checkpoint determines the end.
		if leader.Settled || f.returnsToInstant(t) && inCheckpoint {
			return ""
		}
		return unsettled
	})
	if len(others.partitions) == len(t.partitions) {
		return reasons
	}
	// Some partitions would be promoted while offline, so their records after the checkpoint cannot be saved. They may
	// have copied until just now, so the whole age of the checkpoint counts against the limit on how much a failover
	// discards unasked.
	limit := f.req.MaxHeldBackMs
	if f.req.Save || limit > 0 && f.now.Sub(f.last.Time).Milliseconds() > limit {
		reasons = append(reasons, listed(offlineOf([]topic{t}))+": it has no leader, so it is unknown what it has "+
			"copied after the checkpoint (--to-checkpoint --no-save discards that, and does not wait for it)")
	}
	return reasons
}

// canHandOverOffline reports whether a partition has no leader, and can be promoted all the same. That is so if it
// returns to a checkpoint of one instant, which determines its end and its transactions' outcomes. Each replica keeps
// its log able to return there, and the next leader truncates it.
func (f failover) canHandOverOffline(t topic, p partition) bool {
	saved, _ := entryOf(f.last, p.id)
	// The log has lost the checkpoint's end if it was emptied because the source's retention overtook the copy
	// (Missed). The floor is the lowest offset to which the replicas that have responded can be truncated.
	wasRestarted := p.Missed != nil && p.Missed.End > saved.End
	return p.isOffline() && f.returnsToInstant(t) && !wasRestarted && f.polled.floors[p.id] <= saved.End
}

// waiting returns the reasons for which topics are left.
func (f failover) waiting() []string { return slices.Collect(maps.Values(f.left)) }

// stops returns the stops for all partitions of the topics that are left.
func (f failover) stops() (stops []mirror.PartitionStop) {
	stop := mirror.Stop{
		Cause:  leftByFailover,
		Detail: "a failover has promoted other topics; run it again to return this one to the same checkpoint",
		Agreed: model.NoOffset,
	}
	for _, t := range where(f.topics, func(t topic) bool { return f.left[t.id] != "" }) {
		for _, p := range t.partitions {
			// The stop does not depend on the log, so an election must not make the controller reject the failover.
			anyEpoch := mirror.PartitionEpoch{TopicIDPartition: p.id, LeaderEpoch: model.NoEpoch}
			stops = append(stops, mirror.PartitionStop{PartitionEpoch: anyEpoch, Stop: stop})
		}
	}
	return stops
}

// describeLeft returns the lines of PromotePlan.Waiting for the topics that are left.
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

func leftAssessment(standby string, left []topic) assessment {
	return assessment{
		state: condition.Failed,
		cause: "a failover is incomplete, and has left these topics as mirrors: " + listed(namesOf(left)),
		fix: fmt.Sprintf("run %s again; its plan shows what they need. %s follows the source again instead, "+
			"beyond the state of the promoted topics",
			finding.Ottla("standby failover %s", standby), finding.Ottla("standby resync %s", standby)),
	}
}
