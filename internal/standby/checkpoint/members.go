package checkpoint

import (
	"context"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/model"
)

// This file finds the source's groups that still consume the topics of a switch-over, a planned move to the standby.
// The switch-over waits for them, because records that they process in the source afterwards would be processed again
// in the standby.
//
// Committed offsets do not show all such groups: a consumer that started a second ago has none yet. So ReadWithoutCut
// also describes the groups with members, to learn their subscriptions. If that fails for a transient reason, the
// switch-over waits. If the source will never reveal them, it only warns.

// subscriptions has the topics that the members of the source's groups consume.
type subscriptions struct {
	// topics has, by group, the checkpoint's topics that its members subscribe to or are assigned.
	topics map[string][]model.UUID
	// unknown has the groups with members whose topics the source has not reported yet.
	unknown []string
	// hidden has the groups that the source refuses to describe, or that have a malformed subscription.
	hidden []string
}

// ActiveGroupsOf returns the groups that have members, and that have an offset in any of the topics or consume any of
// them. ReadWithoutCut lists the members before it reads the offsets. So for every other group, the checkpoint has the
// last commit of any member that has left.
func (c *Checkpoint) ActiveGroupsOf(topics []model.UUID) []string {
	active := slices.DeleteFunc(c.GroupsOf(topics), func(group string) bool { return !c.active[group] })
	selected := selection(topics)
	for group, consumed := range c.subscribed.topics {
		if slices.ContainsFunc(consumed, selected) {
			active = append(active, group)
		}
	}
	slices.Sort(active)
	return slices.Compact(active)
}

// UndescribedGroups returns the groups that may be missing from ActiveGroupsOf, and that a later read may be able to
// describe.
func (c *Checkpoint) UndescribedGroups() []string { return c.withoutOffsets(c.subscribed.unknown) }

// HiddenGroups returns the groups that may be missing from ActiveGroupsOf, and that the source refuses to describe.
// Kafka does so if the login may not describe one of a group's topics, unless it is a classic group.
// A group with a malformed subscription counts too.
func (c *Checkpoint) HiddenGroups() []string { return c.withoutOffsets(c.subscribed.hidden) }

// withoutOffsets returns the given groups that have no offset in the checkpoint. ActiveGroupsOf finds the others by
// their offsets.
func (c *Checkpoint) withoutOffsets(groups []string) []string {
	return slices.DeleteFunc(slices.Clone(groups), func(group string) bool {
		_, hasOffsets := c.Groups[group]
		return hasOffsets
	})
}

// readSubscriptions describes the listed groups that may have members.
func (r *readRun) readSubscriptions(ctx context.Context, groups []admin.ListedGroup) subscriptions {
	groups = slices.DeleteFunc(slices.Clone(groups), func(g admin.ListedGroup) bool { return !hasMembers(g) })
	described := r.admin.DescribeMemberships(ctx, groups)
	s := subscriptions{topics: map[string][]model.UUID{}}
	var rebalancing []string
	for _, g := range groups {
		d := described[g.Group]
		// Before Kafka 2.6, a listing has no states, so every group has counted as active until here.
		if d.Err == nil && g.State == "" {
			r.active[g.Group] = d.Members > 0
		}
		switch {
		case isTransient(d.Err):
			s.unknown = append(s.unknown, g.Group)
		case d.Err != nil:
			s.hidden = append(s.hidden, g.Group)
		case hidesTopicsForNow(d):
			rebalancing = append(rebalancing, g.Group)
		// The group is stable and still shows no topics, so its subscription is malformed, and waiting would not help.
		case d.LacksTopics:
			s.hidden = append(s.hidden, g.Group)
		}
		for _, name := range d.Topics {
			if t, found := r.topics[name]; found {
				s.topics[g.Group] = append(s.topics[g.Group], t.ID)
			}
		}
	}
	// A classic group hides its subscriptions while it rebalances. Wait for it only if it has no offsets at all.
	// Offsets show a group's topics well enough, and a group that is stuck must not hold up unrelated topics.
	s.unknown = append(s.unknown, neverCommitted(ctx, r.client, rebalancing)...)
	return s
}

// hidesTopicsForNow reports whether a group's description lacks topics that it may show after a rebalance.
func hidesTopicsForNow(m admin.Membership) bool {
	return m.LacksTopics && !strings.EqualFold(m.State, "Stable")
}

// neverCommitted returns the given groups for which a cluster shows no offset in any topic. It modifies groups.
func neverCommitted(ctx context.Context, client *kgo.Client, groups []string) []string {
	if len(groups) == 0 {
		return nil
	}
	req := kmsg.NewPtrOffsetFetchRequest()
	for _, name := range groups {
		// Without a list of topics, the coordinator returns all offsets of the group.
		g := kmsg.NewOffsetFetchRequestGroup()
		g.Group = name
		req.Groups = append(req.Groups, g)
	}
	resp, err := req.RequestWith(ctx, client)
	if err != nil {
		return groups // the cautious result; the next read asks again
	}
	committed := map[string]bool{}
	for _, g := range resp.Groups {
		committed[g.Group] = len(g.Topics) > 0
	}
	return slices.DeleteFunc(groups, func(name string) bool { return committed[name] })
}
