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

// This file finds the groups of the standby's own cluster to which a promotion cannot give the source's offsets. In a
// former source, theirs can be the offsets of records that an adoption has discarded.

// An adoption is one time that a topic has become a mirror.
type adoption struct {
	topic model.UUID
	nanos int64
}

func (t topic) adoption() adoption { return adoption{topic: t.id, nanos: t.Since.UnixNano()} }

// claimOffsets hands over to the standby the offsets of the groups that use the adopted ones of some topics. It does so
// once, and before anything waits for the source, because a group that starts on the mirror later must keep its own.
// It repeats that only for the groups that have hidden their topics.
func (w *work) claimOffsets(ctx context.Context, topics []topic) error {
	isUnclaimed := func(t topic) bool {
		_, isClaimed := w.claimed.Load(t.adoption())
		return t.isFollowing() && t.Adopted && !isClaimed
	}
	isIncomplete := func(t topic) bool { return t.isFollowing() && t.Adopted && len(w.hiddenGroups(t)) > 0 }
	isDue := slices.ContainsFunc(topics, isUnclaimed) || slices.ContainsFunc(topics, isIncomplete)
	selected, err := w.def.Groups.Selector()
	if err != nil || !isDue {
		return err
	}
	err = w.writeFor(ctx, w.def, func(ctx context.Context) error {
		if err := w.store.Sync(ctx); err != nil {
			return err
		}
		current := w.reread(topics)
		incomplete := where(current, isIncomplete)
		hidden := w.hiddenGroups(incomplete...)
		wasHidden := func(group string) bool { return slices.Contains(hidden, group) }
		if err := w.claim(ctx, incomplete, wasHidden); err != nil {
			return err
		}
		// The coordinator that has taken a checkpoint of a topic has made the claim first.
		unclaimed := where(current, isUnclaimed)
		if err := w.claim(ctx, adoptedSince(w.store.Last(w.name), unclaimed), selected); err != nil {
			return err
		}
		for _, t := range unclaimed {
			w.claimed.LoadOrStore(t.adoption(), []string(nil))
		}
		return nil
	})
	return during("reading the offsets of the groups in this cluster", err)
}

// claim claims some topics for some groups. The caller has the turn.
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

// hiddenGroups returns the groups that the claims of some topics still wait for.
func (w *work) hiddenGroups(topics ...topic) (groups []string) {
	for _, t := range topics {
		if hidden, isClaimed := w.claimed.Load(t.adoption()); isClaimed {
			groups = append(groups, hidden.([]string)...)
		}
	}
	return distinctNames(groups)
}

// adoptedSince returns those of some topics that are adopted mirrors, and that a checkpoint lacks. It may be nil.
func adoptedSince(last *checkpoint.Checkpoint, topics []topic) []topic {
	return where(topics, func(t topic) bool {
		_, isCovered := entryOf(last, model.TopicIDPartition{ID: t.id})
		return t.isFollowing() && t.Adopted && !isCovered
	})
}

// formerMembers returns what a switch-over waits for if groups of adopted topics have members here. That includes the
// groups that the source lacks, unless they have begun to read the topics after the standby had claimed their offsets.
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

// groupsChangedIn returns the selected groups of a result of checkpoint.ChangedTopics that have one of some topics.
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

// keptOffsets has the groups that keep the offsets that they have here in a failover, which waits for none.
type keptOffsets struct {
	// active has those that are to get the checkpoint's offsets, but have members.
	active []string
	// adopted has those of the adopted topics that the checkpoint lacks. unknown is why it may lack some.
	adopted []string
	unknown error
}

// findKeptOffsets takes a few seconds at most. changed is the result of checkpoint.ChangedTopics for last.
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
