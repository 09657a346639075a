package standby

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/standby/checkpoint"
)

// This file handles consumer groups of the standby's own cluster whose offsets must give way to the source's.
//
// Say east was the source, and its group "billing" had reached offset 120 when west failed over at 100. In the
// failback, east adopts the topic: it truncates its log to 100 and makes it a mirror of west. But a consumer that is
// still connected to east can commit 120 again, a position among records that no longer exist.
//
// The standby normally deletes only offsets that it has written itself. So after an adoption it claims the offsets of
// the topic's groups: they count as its own, and checkpoints replace or delete them. The offsets can be changed only
// once their group has no members. A switch-over waits for that (formerMembers). A failover cannot wait, and names the
// groups (keptOffsets).

// An adoption identifies one occasion on which a topic became a mirror. Each failback of the topic has another time,
// and needs its own claim.
type adoption struct {
	topic model.UUID
	nanos int64
}

func (t topic) adoption() adoption { return adoption{topic: t.id, nanos: t.Since.UnixNano()} }

// claimOffsets claims the offsets of the groups that use the adopted topics among topics. It does so once for each
// adoption, and before anything waits for the source, because a group that starts on the mirror later must keep its
// offsets.
func (w *work) claimOffsets(ctx context.Context, topics []topic) error {
	isUnclaimed := func(t topic) bool {
		_, isClaimed := w.claimed.Load(t.adoption())
		return t.isFollowing() && t.Adopted && !isClaimed
	}
	isIncomplete := func(t topic) bool { return t.isFollowing() && t.Adopted && len(w.hiddenGroups(t)) > 0 }
	// This runs before every checkpoint, so take the write lock only if there is something to claim.
	isDue := slices.ContainsFunc(topics, isUnclaimed) || slices.ContainsFunc(topics, isIncomplete)
	selected, err := w.def.Groups.Selector()
	if err != nil || !isDue {
		return err
	}
	err = w.writeFor(ctx, w.def, func(ctx context.Context) error {
		if err := w.store.Sync(ctx); err != nil {
			return err
		}

		// A classic group without offsets does not reveal its topics while it rebalances. Repeat earlier claims for
		// such hidden groups only.
		current := w.reread(topics)
		incomplete := where(current, isIncomplete)
		hidden := w.hiddenGroups(incomplete...)
		wasHidden := func(group string) bool { return slices.Contains(hidden, group) }
		if err := w.claim(ctx, incomplete, wasHidden); err != nil {
			return err
		}
		// Skip the topics that the last checkpoint has. The coordinator that took it had claimed them first.
		unclaimed := where(current, isUnclaimed)
		if err := w.claim(ctx, adoptedSince(w.store.Last(w.name), unclaimed), selected); err != nil {
			return err
		}
		// Mark the skipped topics as claimed too. LoadOrStore keeps the hidden groups that claim has just stored for
		// the others.
		for _, t := range unclaimed {
			w.claimed.LoadOrStore(t.adoption(), []string(nil))
		}
		return nil
	})
	return during("reading the offsets of the groups in this cluster", err)
}

// claim claims the selected groups' offsets in the topics, and records which groups were hidden. The caller holds the
// write lock.
func (w *work) claim(ctx context.Context, topics []topic, selected func(string) bool) error {
	hidden, err := w.current.applier(w.name).Claim(ctx, forCheckpoint(topics), selected)
	if err != nil {
		return err
	}
	for _, t := range topics {
		w.claimed.Store(t.adoption(), hidden)
	}
	return nil
}

// hiddenGroups returns the groups that did not reveal their subscriptions when the topics were claimed.
func (w *work) hiddenGroups(topics ...topic) (groups []string) {
	for _, t := range topics {
		if hidden, isClaimed := w.claimed.Load(t.adoption()); isClaimed {
			groups = append(groups, hidden.([]string)...)
		}
	}
	return distinctNames(groups)
}

// adoptedSince returns the adopted mirrors among topics that the last checkpoint does not have yet. last may be nil.
func adoptedSince(last *checkpoint.Checkpoint, topics []topic) []topic {
	return where(topics, func(t topic) bool {
		_, isCovered := entryOf(last, model.TopicIDPartition{ID: t.id})
		return t.isFollowing() && t.Adopted && !isCovered
	})
}

// formerMembers returns the reasons for a switch-over to wait while groups of adopted topics have members in this
// cluster. That includes groups that the source lacks, unless they began to read the topics after the claim.
func (p *promotion) formerMembers(ctx context.Context, cp *checkpoint.Checkpoint, topics []topic) ([]string, error) {
	adopted := where(topics, func(t topic) bool { return t.Adopted })
	if len(adopted) == 0 {
		return nil, nil
	}
	selected, err := p.def.Groups.Selector()
	if err != nil {
		return nil, err
	}
	if err := p.claimOffsets(ctx, adopted); err != nil {
		return nil, err
	}
	if hidden := p.hiddenGroups(adopted...); len(hidden) > 0 {
		return []string{"these groups of the standby show no topics while they rebalance: " + listed(hidden)}, nil
	}
	// The ledger lists the offsets that the standby has written or claimed.
	changed, err := checkpoint.ChangedTopics(ctx, cp, p.store.Ledger(p.name))
	if err != nil {
		return nil, err
	}
	stale, err := checkpoint.ActiveGroups(ctx, p.local, groupsChangedIn(adopted, changed, selected))
	if len(stale) > 0 {
		return []string{"these groups have members in the standby: " + listed(stale)}, nil
	}
	return nil, err
}

// groupsChangedIn returns the selected groups whose offsets a checkpoint may change in any of the topics. changed is a
// result of checkpoint.ChangedTopics.
func groupsChangedIn(topics []topic, changed map[string][]model.UUID, selected func(string) bool) (groups []string) {
	ids := map[model.UUID]bool{}
	for _, t := range topics {
		ids[t.id] = true
	}
	for group, itsTopics := range changed {
		if selected(group) && slices.ContainsFunc(itsTopics, func(id model.UUID) bool { return ids[id] }) {
			groups = append(groups, group)
		}
	}
	return groups
}

// keptOffsets lists the groups that keep their local offsets in a failover, instead of getting the source's.
type keptOffsets struct {
	// active has the groups that should get the checkpoint's offsets, but have members.
	active []string
	// adopted has the groups of the adopted topics that have no checkpoint yet. unknown is set if that list may be
	// incomplete.
	adopted []string
	unknown error
}

// findKeptOffsets lists the groups that will keep their local offsets, within a few seconds even if a broker hangs.
// changed is the result of checkpoint.ChangedTopics for last.
func (p *promotion) findKeptOffsets(
	ctx context.Context, last *checkpoint.Checkpoint, changed map[string][]model.UUID, selected func(string) bool,
) (k keptOffsets) {
	var listing sync.WaitGroup
	listing.Go(func() {
		k.active = checkpoint.ActiveInTime(ctx, p.local, groupsChangedIn(p.mirrors(), changed, selected))
	})
	k.adopted, k.unknown = checkpoint.UsersInTime(ctx, p.local, forCheckpoint(adoptedSince(last, p.chosen)), selected)
	listing.Wait()
	return k
}

// warnings names all groups, however many they are, since the user must check each.
func (k keptOffsets) warnings() (warnings []string) {
	if len(k.active) > 0 {
		warnings = append(warnings, fmt.Sprintf("these groups have members in this cluster, so they keep the offsets "+
			"that they have here, and can skip or repeat records: %s; stop the members before the failover, or reset "+
			"the offsets after it", strings.Join(k.active, ", ")))
	}
	const risk = "can repeat records, or skip some if they had members when this cluster became the standby"
	switch {
	case k.unknown != nil:
		warnings = append(warnings, fmt.Sprintf(
			"the groups of the topics without a checkpoint %s; it is unknown which they are: %v", risk, k.unknown))
	case len(k.adopted) > 0:
		warnings = append(warnings, fmt.Sprintf(
			"these groups may use topics without a checkpoint, and %s: %s; check their offsets",
			risk, strings.Join(k.adopted, ", ")))
	}
	return warnings
}
