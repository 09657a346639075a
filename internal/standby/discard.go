package standby

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/standby/checkpoint"
	"ottla.dev/ottla/internal/sys/ptr"
)

// This file undoes a failover: a rehearsal, or a real failover that has turned out to be a false alarm.
//
// Say a partition was copied up to offset 100, failed over, and then got test records. A discard moves the group
// offsets back, truncates the log to 100, which is the end stored in the partition's handover, and makes the topic a
// mirror again. The copy continues from there.
//
// A rehearsal suspends compaction and retention, so it can be discarded without the source. After a real failover, a
// log may no longer be able to return to that offset, and must then be copied again.

// discard is the handler of standbyop.DiscardFailover.
func (s *Service) discard(ctx context.Context, req standbyop.DiscardRequest) (plan standbyop.DiscardPlan, _ error) {
	c, def, err := s.find(req.Name)
	if err != nil {
		return plan, err
	}
	// The end of a rehearsal must not touch topics that had really failed over before it.
	hasFailedOver := func(t topic) bool { return t.isPromoted() && t.Failover && t.Rehearsal == def.Rehearsal }
	topics := where(c.topics(), hasFailedOver)
	all := c.poll(ctx, pollRequest{Replicas: idsOf(topics)})
	plan.Rehearsal = def.Rehearsal
	plan.Topics = mapTopics(topics, all.describeWritten)
	// There is nothing to undo. A rehearsal goes on even without topics, because its flag in the definition must be
	// cleared.
	if len(topics) == 0 && !def.Rehearsal {
		return plan, nil
	}
	w, err := c.openLocally(ctx, def)
	if err != nil {
		return plan, err
	}
	change := mirror.Change{Discard: idsOf(topics)}
	if def.Rehearsal {
		change.Rewinds = rewindsToHandovers(topics)
	} else if change.Rewinds, err = w.rewindsToSource(ctx, topics, all); err != nil {
		return plan, withTransientCode(err)
	}
	if req.Execute && !def.Rehearsal && !req.AcceptLoss {
		return plan, invalidf(
			"nothing was changed: this failover was no rehearsal, so only this cluster has what was " +
				"written since; `ottla standby failback` keeps that, and --accept-loss discards it")
	}
	if plan.Waiting = w.localMembers(ctx, topics); len(plan.Waiting) > 0 || !req.Execute {
		return plan, nil
	}
	return plan, c.preempt(ctx, def, func(ctx context.Context) error { return w.resume(ctx, topics, change) })
}

// describeWritten counts the offsets that were written to a topic after its failover. The count is nil if a partition's
// leader has not responded.
func (all polled) describeWritten(t topic) standbyop.DiscardedTopic {
	described := standbyop.DiscardedTopic{Name: t.name, Partitions: int32(len(t.partitions))}
	var written int64
	for _, p := range t.partitions {
		leader, found := all.leader(p)
		if !found {
			return described
		}
		// Next is the offset at which the log continued after the failover, beyond the offsets that it skipped.
		written += max(0, int64(leader.High-p.handover().Next))
	}
	described.Written = &written
	return described
}

// handover returns where the partition's copy has ended. It returns zero for a partition that was added after a
// failover with --reuse-offsets.
func (p partition) handover() mirror.Handover { return ptr.Deref(p.Handover) }

// rewindsToHandovers returns the truncations that leave exactly the records that were copied before a rehearsal.
func rewindsToHandovers(topics []topic) (rewinds []mirror.PartitionRewind) {
	for _, t := range topics {
		for _, p := range t.partitions {
			// This is the handover's end, unless an unclean election has lost copied records since.
			copied := p.handover().LostRange().First
			rewinds = append(rewinds, mirror.PartitionRewind{PartitionEpoch: p.inEpoch(), Offset: copied})
		}
	}
	return rewinds
}

// rewindsToSource returns the truncations that undo a real failover. Compaction and retention have changed the logs
// since, so the source must be there to copy from.
func (w *work) rewindsToSource(
	ctx context.Context, topics []topic, all polled,
) (rewinds []mirror.PartitionRewind, _ error) {
	client, closeClient, err := w.connectUntil(ctx, w.def)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	source, err := describeSourceOf(ctx, client, w.def, topics)
	if err != nil {
		return nil, invalidf("a failover that was no rehearsal can be discarded only while the source works: %v", err)
	}
	states, err := statesAt(ctx, client, topics)
	if err != nil {
		return nil, err
	}
	offsets := listBounds(ctx, client, namesOf(topics))
	for _, t := range topics {
		// The source's topic is read-only or a mirror, as after a failback has begun.
		if states.Topics[t.name].State.RejectsWrites() {
			return nil, invalidf("the source takes no writes to topic %s, so the current records are here; "+
				"return them with `ottla standby failback %s`", t.name, w.name)
		}
		orders, err := planDiscard(t, source.topics[t.name], offsets, all)
		if err != nil {
			return nil, fmt.Errorf("topic %s: %w; delete the topic here to go on without it", t.name, err)
		}
		rewinds = append(rewinds, orders...)
	}
	return rewinds, nil
}

// planDiscard returns the truncations for one topic. It plans them as for a failback, in which an ordinary topic also
// becomes a mirror.
func planDiscard(t topic, theirs sourceTopic, source bounds, all polled) ([]mirror.PartitionRewind, error) {
	if theirs.isDeleted() {
		return nil, invalidf("the source has deleted it")
	}
	// The source had no topic IDs, so skip planAdoption's comparison of the IDs.
	if t.OwnID {
		theirs.id = t.id
	}
	var agreed []model.Offset
	for _, p := range t.partitions {
		// Go back to the last stable offset. The failover has ended the transactions that were open, perhaps
		// differently from the source, and compaction may have relied on that outcome.
		agreed = append(agreed, min(p.handover().Stable, p.handover().LostRange().First))
	}
	// A shorter retention from --topic-config may have deleted older records since the failover.
	if len(t.OwnConfigs) > 0 {
		agreed = withHistory(t, agreed, source, all)
	}
	return planAdoption(t, theirs, agreed, source, all)
}

func anyGroup(string) bool { return true }

// localMembers returns the reasons to wait while consumers read the topics in this cluster. Such a consumer would
// commit its position again, which is far beyond the source's offsets, and its group would skip records after the next
// failover.
func (w *work) localMembers(ctx context.Context, topics []topic) (waiting []string) {
	groups, err := checkpoint.UsersInTime(ctx, w.local, forCheckpoint(topics), anyGroup)
	if err == nil {
		groups, err = checkpoint.ActiveGroups(ctx, w.local, groups)
	}
	switch {
	case err != nil:
		return []string{err.Error()}
	case len(groups) > 0:
		return []string{"these groups have members in this cluster: " + listed(groups)}
	}
	return nil
}

// resume moves the offsets of groups back, and then makes the topics mirrors again. The caller holds the write lock.
func (w *work) resume(ctx context.Context, topics []topic, change mirror.Change) error {
	if err := w.lowerOffsets(ctx, topics, anyGroup, change); err != nil {
		return err
	}
	// The last checkpoint shows which groups are copied. Another broker may have saved it, so catch up with the store.
	if err := w.store.Sync(ctx); err != nil {
		return err
	}
	if last := w.store.Last(w.name); last != nil {
		// A copied group must also lose the offsets that it has committed here in partitions where the source has none.
		// After Claim, the next checkpoint deletes them.
		isCopied := func(group string) bool { return len(last.Groups[group].Offsets) > 0 }
		if _, err := w.current.applier(w.name).Claim(ctx, forCheckpoint(topics), isCopied); err != nil {
			return during("claiming the offsets of groups", err)
		}
	}
	// After a rehearsal the logs still have the checkpoint's records, and a real failover may need it at once.
	if !w.def.Rehearsal {
		if err := w.discardCheckpoint(ctx); err != nil {
			return during("deleting the old checkpoint", err)
		}
	}
	change.Define = new(w.def)
	change.Define.Ended = false
	change.Define.Rehearsal = false
	w.log.Info("discarding a failover", "topics", len(topics), "rehearsal", w.def.Rehearsal)
	return w.changeLast(ctx, change)
}

// lowerOffsets moves back each group offset that is beyond the end to which a change truncates its partition.
func (w *work) lowerOffsets(ctx context.Context, topics []topic, groups func(string) bool, change mirror.Change) error {
	if len(topics) == 0 {
		return nil
	}
	// The topics are not mirrors yet, and the group coordinator accepts commits with the client ID of w.local only for
	// mirrors. So use an ordinary client.
	local, err := kgo.NewClient(w.localOptions()...)
	if err != nil {
		return err
	}
	defer local.Close()
	if err := checkpoint.LowerOffsets(ctx, local, forCheckpoint(topics), groups, endsAfter(change)); err != nil {
		return fmt.Errorf("moving back the offsets of groups: %w", err)
	}
	return nil
}
