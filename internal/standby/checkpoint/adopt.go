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
	listed, err := listLocalGroups(ctx, local, selected)
	if err != nil {
		return err
	}
	offsets, err := readListed(ctx, local, listed, newTopicSet(topics))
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

// Claim makes the offsets of the selected groups that use adopted topics count as written by the standby, in all
// partitions. So Apply deletes those that the source lacks, whatever they are by then: a member that is left from before
// the adoption can still commit the position that it had reached, also where its group has had no offset.
// It returns the groups that hide their topics for now, for which the caller must repeat it.
func (a *Applier) Claim(ctx context.Context, topics []Topic, selected func(string) bool) (hidden []string, _ error) {
	if len(topics) == 0 {
		return nil, nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if err := a.ledger.load(ctx); err != nil {
		return nil, err
	}
	users, hidden, err := readUsers(ctx, a.client, topics, selected)
	if err != nil {
		return nil, err
	}
	for _, t := range topics {
		for group := range users[t.ID] {
			for index := range t.Partitions {
				a.ledger.set(group, model.TopicIDPartition{ID: t.ID, Partition: index}, model.NoOffset)
			}
		}
	}
	return hidden, a.ledger.save(ctx)
}

// readUsers returns, for each of some topics, the selected groups of the standby's cluster that have an offset in it, or
// a member that consumes it. Only its offsets show the topics of a classic group that is rebalancing, so one that
// has none is hidden until the rebalance ends.
func readUsers(
	ctx context.Context, local *kgo.Client, topics []Topic, selected func(string) bool,
) (users map[model.UUID]map[string]bool, hidden []string, _ error) {
	listed, err := listLocalGroups(ctx, local, selected)
	if err != nil {
		return nil, nil, err
	}
	set := newTopicSet(topics)
	users = map[model.UUID]map[string]bool{}
	for _, t := range topics {
		users[t.ID] = map[string]bool{}
	}
	// The members come first, because one that leaves in between may commit as it does.
	active := slices.DeleteFunc(slices.Clone(listed), func(g admin.ListedGroup) bool { return !hasMembers(g) })
	var rebalancing []string
	for group, m := range admin.New(local, admin.Options{Timeout: stepTimeout}).DescribeMemberships(ctx, active) {
		if isTransient(m.Err) {
			return nil, nil, fmt.Errorf("cannot describe the standby's group %s: %w", group, m.Err)
		}
		if hidesTopicsForNow(m) {
			rebalancing = append(rebalancing, group)
		}
		for _, name := range m.Topics {
			if t, found := set[name]; found {
				users[t.ID][group] = true
			}
		}
	}
	hidden = neverCommitted(ctx, local, rebalancing)
	offsets, err := readListed(ctx, local, listed, set)
	for group, g := range offsets {
		for id := range g.Offsets {
			users[id.ID][group] = true
		}
	}
	return users, hidden, err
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

// readListed returns the offsets that some groups of the standby's cluster have in some topics.
func readListed(
	ctx context.Context, local *kgo.Client, listed []admin.ListedGroup, topics topicSet,
) (groupOffsets, error) {
	consumers, shares := splitByType(listed)
	offsets := groupOffsets{}
	if _, err := readOffsets(ctx, local, offsetQuery{groups: consumers, topics: topics}, offsets); err != nil {
		return nil, err
	}
	return offsets, readShareOffsets(ctx, local, shares, topics, offsets)
}
