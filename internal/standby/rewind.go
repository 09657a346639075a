package standby

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/standby/checkpoint"
	"ottla.dev/ottla/internal/standby/copier"
	"ottla.dev/ottla/internal/sys/retry"
)

// This file plans rewinds: truncations after which a log can follow a source from which it has diverged.
//
// Say the source lost offsets 90 to 99 in an unclean election, and the mirror stopped with the only copy of them. With
// `ottla standby resync`, the operator gives them up: every replica truncates its log to 90, and the copy continues. A
// failback does the same to the former source's topics, when it adopts them as mirrors (adopt.go).
//
// Truncation cannot undo compaction or retention. If either has passed offset 90 on any replica, the log is emptied,
// and copied again from the source's start. After such a loss, a resync always does that to a topic that the source may
// compact, because the lost records may have replaced records at any earlier offset.

// stopPollInterval is how often a resync polls leaders that are still reading their stopped logs.
const stopPollInterval = 100 * time.Millisecond

// rewindTo returns the rewind that keeps as much of a partition as possible below agreed, the offset up to which it
// equals the source. With model.NoOffset, it keeps nothing. source has the offsets of the source's log.
func rewindTo(p partition, agreed model.Offset, source mirror.Range, all polled) (mirror.PartitionRewind, error) {
	leader, found := all.leader(p)
	if !found {
		return mirror.PartitionRewind{}, operation.Errorf(kerr.LeaderNotAvailable, "%v: %s", p, all.whyAbsent(p))
	}
	to := min(agreed, leader.High)
	// Start again if compaction or local retention has passed the offset, or if the source cannot continue the log from
	// there.
	if to < max(all.floors[p.id], leader.Start) || to < source.First || to > source.End {
		return mirror.PartitionRewind{PartitionEpoch: p.inEpoch(), Offset: source.First, Restart: true}, nil
	}
	return mirror.PartitionRewind{PartitionEpoch: p.inEpoch(), Offset: to}, nil
}

// planAdoption returns the rewinds that make a local topic a mirror of the source's topic. agreed has, for each
// partition, the offset below which the two are equal.
func planAdoption(
	ours topic, theirs sourceTopic, agreed []model.Offset, source bounds, all polled,
) (rewinds []mirror.PartitionRewind, _ error) {
	switch {
	case ours.id != theirs.id:
		return nil, errors.New("it cannot be adopted, because the source's topic with this name has another ID")
	// Partitions cannot be removed from a topic, and the extra partitions would have nothing to follow.
	case len(ours.partitions) > len(theirs.leaders):
		return nil, fmt.Errorf("it has %d partitions here, but only %d at the source; add the others there",
			len(ours.partitions), len(theirs.leaders))
	case len(agreed) != len(ours.partitions):
		return nil, fmt.Errorf("it has %d partitions, but the request has offsets for %d",
			len(ours.partitions), len(agreed))
	}
	for i, p := range ours.partitions {
		offsets, err := source.of(ours.name, p.id.Partition)
		if err != nil {
			return nil, err
		}
		if agreed[i] > offsets.End {
			return nil, fmt.Errorf("%v cannot equal the source below offset %d, where it ends at %d",
				p, agreed[i], offsets.End)
		}
		rewind, err := rewindTo(p, agreed[i], offsets, all)
		if err != nil {
			return nil, err
		}
		rewinds = append(rewinds, rewind)
	}
	return rewinds, nil
}

// toCopy returns how many offsets of a source's topic must be copied. kept has the offsets at which the existing local
// partitions continue, and may be shorter than the topic.
func toCopy(t sourceTopic, source bounds, gaps gap.Topic, kept []model.Offset) (count int64) {
	for index := range int32(len(t.leaders)) {
		offsets, _ := source.of(t.name, index) // a partition with unknown offsets counts as empty
		if int(index) < len(kept) {
			offsets.First = kept[index]
		}
		// The count leaves out the gaps, the offsets that a restore or a failover has skipped.
		count += gaps[index].Count(int64(offsets.First), int64(offsets.End))
	}
	return count
}

// resync is the handler of standbyop.Resync.
func (s *Service) resync(ctx context.Context, req standbyop.ResyncRequest) (plan standbyop.ResyncPlan, _ error) {
	c, def, err := s.find(req.Name)
	if err != nil {
		return plan, err
	}
	topics, err := choose(where(c.topics(), topic.isMirror), req.Topics)
	if err != nil {
		return plan, err
	}
	topics = where(topics, func(t topic) bool { return req.All || firstStop([]topic{t}) != "" })
	plan.Partitions = []standbyop.Discard{}
	if len(topics) == 0 {
		return plan, nil
	}
	w, err := c.open(ctx, def)
	if err != nil {
		return plan, err
	}
	defer w.close()
	// Nothing is discarded unless the source has something to replace it with.
	source, err := describeSourceOf(ctx, w.source, def, topics)
	if err != nil {
		return plan, err
	}
	all, err := c.pollForResync(ctx, topics, req.All)
	if err != nil {
		return plan, err
	}
	offsets := listBounds(ctx, w.source, namesOf(topics))
	plan, change, err := planResync(topics, req.All, source, offsets, all)
	if err != nil || !req.Execute {
		return plan, withTransientCode(err)
	}
	if err := checkDiscardsSaved(plan.Partitions, req.Saved); err != nil {
		return plan, err
	}
	return plan, c.preempt(ctx, def, func(ctx context.Context) error {
		if err := w.rewindCheckpoint(ctx, change); err != nil {
			return during("moving back the checkpoint and the offsets of groups", err)
		}
		c.log.Info("resynchronizing a standby", "partitions", len(change.Rewinds), "dropped", plan.Dropped)
		return c.changeLast(ctx, change)
	})
}

// checkDiscardsSaved rejects a resync that would discard more than its command has saved, as when another partition has
// stopped meanwhile. saved is nil if the command saves nothing.
func checkDiscardsSaved(discards, saved []standbyop.Discard) error {
	for _, d := range discards {
		covers := func(s standbyop.Discard) bool {
			return s.Topic == d.Topic && s.Partition == d.Partition && s.First <= d.First && s.End >= d.End
		}
		if saved != nil && d.End > d.First && !slices.ContainsFunc(saved, covers) {
			return invalidf("%s-%d has records that were not there to save; run the command again, with another file "+
				"if you have named one", d.Topic, d.Partition)
		}
	}
	return nil
}

// pollForResync polls until the leader of each stopped partition has reported its open transactions, which agreedAfter
// needs unless everything is copied again.
func (c *coordinator) pollForResync(ctx context.Context, topics []topic, everything bool) (all polled, _ error) {
	for range retry.Every(stopPollInterval).Loop(ctx) {
		all = c.poll(ctx, pollRequest{Standby: c.name, Replicas: idsOf(topics)})
		isPending := func(t topic) bool { return slices.ContainsFunc(t.partitions, all.lacksUnstable) }
		if everything || !slices.ContainsFunc(topics, isPending) {
			return all, nil
		}
	}
	return all, awaiting("the leaders to find the open transactions of the stopped partitions", ctx.Err())
}

// lacksUnstable reports whether a leader has yet to find the transactions that are open where its stopped log diverges
// from the source.
func (all polled) lacksUnstable(p partition) bool {
	_, isLed := all.leader(p) // without a leader, rewindTo reports the error
	if !isLed || p.Stop == nil || p.Stop.Agreed <= 0 {
		return false
	}
	r, found := all.report(p)
	return !found || r.Unstable == copier.Unknown
}

// planResync plans to rewind the stopped partitions of some topics, or to copy all of their partitions again.
func planResync(
	topics []topic, everything bool, source sourceMetadata, offsets bounds, all polled,
) (plan standbyop.ResyncPlan, change mirror.Change, _ error) {
	plan.Partitions = []standbyop.Discard{}
	for _, t := range topics {
		theirs := source.topics[t.name]
		// OwnID means that the source has no topic IDs. Such a source cannot undelete a topic, so a topic that exists
		// after a deletion is a new topic.
		wasLost := t.isDeletedAtSource() || t.hasStop(mirror.Recreated)
		isGone := theirs.isDeleted() || errclass.Denied(theirs.err) // its ACLs may have been deleted with it
		switch {
		case wasLost && (isGone || theirs.replaces(t) || theirs.err == nil && t.OwnID):
			// The copied topic no longer exists, so delete its mirror. If the source has a new topic with the name,
			// syncTopics creates a mirror for it.
			plan.Dropped = append(plan.Dropped, t.name)
			change.Drop = append(change.Drop, t.id)
			continue
		case theirs.err != nil:
			return plan, change, fmt.Errorf("the source does not describe the topic %s: %w", t.name, theirs.err)
		case theirs.replaces(t):
			return plan, change, invalidf("the source has another topic %s; wait until the standby has stopped it",
				t.name)
		}
		for _, p := range t.partitions {
			if p.Stop == nil && !everything {
				continue
			}
			bounds, err := offsets.of(t.name, p.id.Partition)
			if err != nil {
				return plan, change, err
			}
			rewind, err := rewindTo(p, agreedAfter(p, everything, all), bounds, all)
			if err != nil {
				return plan, change, err
			}
			change.Rewinds = append(change.Rewinds, rewind)
			plan.Partitions = append(plan.Partitions, discardOf(p, rewind, all.leaders[p.id]))
		}
	}
	return plan, change, nil
}

// agreedAfter returns the offset below which a resync keeps a partition, or model.NoOffset.
func agreedAfter(p partition, everything bool, all polled) model.Offset {
	switch {
	case everything:
		return model.NoOffset
	case p.Stop.Cause == mirror.Deleted, p.Stop.Cause == leftByFailover:
		// No difference is known: the source has undeleted the topic, or has had it all along. Keep everything. The
		// copier compares the logs before it appends.
		return all.leaders[p.id].High
	// Stop.Agreed is the offset below which the copy is known to equal the source. Here no such record is known.
	case p.Stop.Agreed <= 0:
		return p.Stop.Agreed
	}
	// The source can end the open transactions differently, so they are copied again. Unstable is the distance from
	// Agreed back to the first of them.
	return p.Stop.Agreed - model.Offset(all.reports[p.id].Unstable)
}

func discardOf(p partition, rewind mirror.PartitionRewind, leader replica) standbyop.Discard {
	lost := mirror.Range{First: rewind.Offset, End: leader.High}
	if rewind.Restart {
		lost.First = leader.Start
	}
	return standbyop.Discard{Topic: p.topic, Partition: p.id.Partition, Range: lost}
}

// rewindCheckpoint moves the stored checkpoint and the group offsets back to where a change will truncate the logs. It
// precedes the change, so that no offset is ever ahead of the records.
func (w *work) rewindCheckpoint(ctx context.Context, change mirror.Change) error {
	if err := w.store.Sync(ctx); err != nil {
		return err
	}
	last := w.store.Last(w.name)
	if last == nil {
		return nil
	}
	shortened := rewound(last, change)
	if err := w.store.Save(ctx, w.name, shortened); err != nil {
		return err
	}
	return w.apply(ctx, shortened)
}

// endsAfter returns the offsets at which the logs end after a change's rewinds.
func endsAfter(change mirror.Change) map[model.TopicIDPartition]model.Offset {
	ends := map[model.TopicIDPartition]model.Offset{}
	for _, r := range change.Rewinds {
		ends[r.TopicIDPartition] = r.Offset
	}
	return ends
}

// rewound returns a copy of a checkpoint without the records that a change truncates or deletes.
func rewound(cp *checkpoint.Checkpoint, change mirror.Change) *checkpoint.Checkpoint {
	left := withOffsetsBelow(cp, endsAfter(change))
	left.Partitions = maps.Clone(cp.Partitions)
	loses := false
	for _, r := range change.Rewinds {
		p, found := left.Partitions[r.TopicIDPartition]
		if !found {
			continue
		}
		if r.Restart || r.Offset < p.End {
			loses = true
			p = checkpoint.Partition{
				Start:  min(p.Start, r.Offset),
				Stable: min(p.Stable, r.Offset),
				End:    r.Offset,
				// Keep is the end for an offsets topic of Connect. For other topics it is model.NoOffset, which min
				// preserves.
				Keep: min(p.Keep, r.Offset),
			}
		}
		// Drop the source's leader epoch, which may be from the history that the source has lost.
		p.Position = fetch.At(int64(r.Offset))
		left.Partitions[r.TopicIDPartition] = p
	}
	for _, id := range change.Drop {
		maps.DeleteFunc(left.Partitions, func(p model.TopicIDPartition, _ checkpoint.Partition) bool {
			loses = loses || p.ID == id
			return p.ID == id
		})
	}
	// The checkpoint no longer is the source's state at one moment, so a failover must not promise whole transactions.
	if loses {
		left.Instant = false
		left.NotInstant = discardedByResync
	}
	return left
}

const discardedByResync = "a resync has discarded some of its records"

// wasRewound reports whether a resync has discarded records of a checkpoint. cp may be nil.
func wasRewound(cp *checkpoint.Checkpoint) bool {
	return cp != nil && cp.NotInstant == discardedByResync
}
