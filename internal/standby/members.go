package standby

import (
	"context"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/standby/checkpoint"
)

// This file finds the groups that have members in the standby's own cluster, which keep a promotion from setting their
// offsets. In a former source, those can be the offsets of records that an adoption has discarded.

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
	changed, err := checkpoint.ChangedTopics(ctx, cp, p.store.Ledger(p.name))
	if err != nil {
		return nil, err
	}
	unclaimed, err := checkpoint.GroupsWithOffsets(ctx, p.local, forCheckpoint(p.unclaimed(adopted)), selected)
	if err != nil {
		return nil, err
	}
	groups := slices.Concat(groupsChangedIn(adopted, changed, selected), unclaimed)
	stale, err := checkpoint.ActiveGroups(ctx, p.local, groups)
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

// memberWarnings names the groups that a failover, which waits for none, cannot give their offsets.
func memberWarnings(active []string) []string {
	if len(active) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("these groups have members in this cluster, so they keep the offsets that they have "+
		"here, and can skip or repeat records: %s; stop the members before the failover, or reset the offsets after it",
		listed(active))}
}
