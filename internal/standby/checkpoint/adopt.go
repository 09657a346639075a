package checkpoint

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/model"
)

// The offsets that groups have in a topic at its adoption describe a history that the source may not share.

// LowerOffsets moves the offsets of the selected groups back to the ends that an adoption leaves of some topics. It
// skips the groups that have members.
func LowerOffsets(
	ctx context.Context, local *kgo.Client, topics []Topic, selected func(string) bool,
	ends map[model.TopicIDPartition]model.Offset,
) error {
	offsets, err := readSelected(ctx, local, topics, selected)
	if err != nil {
		return err
	}
	names := map[model.UUID]string{}
	for _, t := range topics {
		names[t.ID] = t.Name
	}
	groups := slices.Sorted(maps.Keys(offsets))
	active, err := ActiveGroups(ctx, local, groups)
	if err != nil {
		return err
	}
	for _, name := range groups {
		change := groupChange{name: name, share: offsets[name].Share, commit: map[model.TopicIDPartition]Offset{}}
		for id, offset := range offsets[name].Offsets {
			if end, found := ends[id]; found && offset.Offset > end && !slices.Contains(active, name) {
				change.commit[id] = Offset{Offset: end, Metadata: offset.Metadata}
			}
		}
		if err := change.execute(ctx, local, names); err != nil {
			return fmt.Errorf("group %s: %w", name, err)
		}
	}
	return nil
}

// Claim makes the offsets of the selected groups in adopted topics count as written by the standby. So Apply deletes
// those that the source lacks, whatever their value is by then: a member that is left from before the adoption can still
// commit the position that it had reached.
func (a *Applier) Claim(ctx context.Context, topics []Topic, selected func(string) bool) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if err := a.ledger.load(ctx); err != nil {
		return err
	}
	offsets, err := readSelected(ctx, a.client, topics, selected)
	if err != nil {
		return err
	}
	for name, g := range offsets {
		for id := range g.Offsets {
			a.ledger.set(name, id, model.NoOffset)
		}
	}
	return a.ledger.save(ctx)
}

// GroupsWithOffsets returns the groups whose offsets Claim would claim.
func GroupsWithOffsets(
	ctx context.Context, local *kgo.Client, topics []Topic, selected func(string) bool,
) ([]string, error) {
	if len(topics) == 0 {
		return nil, nil
	}
	offsets, err := readSelected(ctx, local, topics, selected)
	return slices.Collect(maps.Keys(offsets)), err
}

// ActiveGroups returns those of some groups that have members in the standby's cluster, sorted.
func ActiveGroups(ctx context.Context, local *kgo.Client, groups []string) (active []string, _ error) {
	listed, err := listLocalGroups(ctx, local, func(name string) bool { return slices.Contains(groups, name) })
	for _, g := range listed {
		if hasMembers(g) {
			active = append(active, g.Group)
		}
	}
	return active, err
}

func listLocalGroups(ctx context.Context, local *kgo.Client, selected func(string) bool) ([]admin.ListedGroup, error) {
	listed, err := admin.New(local, admin.Options{Timeout: stepTimeout}).ListGroups(ctx)
	if err != nil {
		return nil, fmt.Errorf("cannot list the standby's groups: %w", err)
	}
	return slices.DeleteFunc(listed, func(g admin.ListedGroup) bool { return !selected(g.Group) }), nil
}

// readSelected returns the offsets that the selected groups of the standby's cluster have in some topics.
func readSelected(
	ctx context.Context, local *kgo.Client, topics []Topic, selected func(string) bool,
) (groupOffsets, error) {
	listed, err := listLocalGroups(ctx, local, selected)
	if err != nil {
		return nil, err
	}
	consumers, shares := splitByType(listed)
	set := newTopicSet(topics)
	offsets := groupOffsets{}
	if _, err := readOffsets(ctx, local, offsetQuery{groups: consumers, topics: set}, offsets); err != nil {
		return nil, err
	}
	return offsets, readShareOffsets(ctx, local, shares, set, offsets)
}
