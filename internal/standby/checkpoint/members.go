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

// subscriptions is what the members of groups consume. It shows the groups that have yet to commit an offset.
type subscriptions struct {
	// topics has, by group, those of a reading that its members subscribe to or are assigned.
	topics map[string][]model.UUID
	// unknown has the groups with members for which the source has not reported that yet.
	unknown []string
	// hidden has those for which it refuses to, or has a malformed subscription.
	hidden []string
}

// ActiveGroupsOf returns the groups that had members just before ReadWithoutCut read their offsets, and that have an
// offset in one of some topics or consume one. So it has the last offsets of the members that the others have had.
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

// UndescribedGroups returns the groups that may be missing from ActiveGroupsOf, and that a later reading may describe.
func (c *Checkpoint) UndescribedGroups() []string { return c.withoutOffsets(c.subscribed.unknown) }

// HiddenGroups returns the groups that may be missing from ActiveGroupsOf, and that the source refuses to describe.
// Kafka does so if the login may not describe one of a group's topics, unless it is a classic group.
// A group with a malformed subscription counts too.
func (c *Checkpoint) HiddenGroups() []string { return c.withoutOffsets(c.subscribed.hidden) }

func (c *Checkpoint) withoutOffsets(groups []string) []string {
	return slices.DeleteFunc(slices.Clone(groups), func(group string) bool {
		_, hasOffsets := c.Groups[group]
		return hasOffsets
	})
}

// readSubscriptions describes those of some groups that may have members. It corrects r.active for the groups that were
// listed without a state, as all are before Kafka 2.6.
func (r *readRun) readSubscriptions(ctx context.Context, groups []admin.ListedGroup) subscriptions {
	groups = slices.DeleteFunc(slices.Clone(groups), func(g admin.ListedGroup) bool { return !hasMembers(g) })
	described := r.admin.DescribeMemberships(ctx, groups)
	s := subscriptions{topics: map[string][]model.UUID{}}
	var rebalancing []string
	for _, g := range groups {
		d := described[g.Group]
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
		case d.LacksTopics:
			s.hidden = append(s.hidden, g.Group)
		}
		for _, name := range d.Topics {
			if t, found := r.topics[name]; found {
				s.topics[g.Group] = append(s.topics[g.Group], t.ID)
			}
		}
	}
	// The offsets of a group show its topics well enough, and one that is stuck must not hold back other topics.
	s.unknown = append(s.unknown, neverCommitted(ctx, r.client, rebalancing)...)
	return s
}

// hidesTopicsForNow reports whether a later description of a group may show topics that this one lacks.
func hidesTopicsForNow(m admin.Membership) bool {
	return m.LacksTopics && !strings.EqualFold(m.State, "Stable")
}

// neverCommitted returns those of some groups for which a cluster shows no offset in any topic.
func neverCommitted(ctx context.Context, client *kgo.Client, groups []string) []string {
	if len(groups) == 0 {
		return nil
	}
	req := kmsg.NewPtrOffsetFetchRequest()
	for _, name := range groups {
		g := kmsg.NewOffsetFetchRequestGroup()
		g.Group = name
		req.Groups = append(req.Groups, g)
	}
	resp, err := req.RequestWith(ctx, client)
	if err != nil {
		return groups // the next reading asks again
	}
	committed := map[string]bool{}
	for _, g := range resp.Groups {
		committed[g.Group] = len(g.Topics) > 0
	}
	return slices.DeleteFunc(groups, func(name string) bool { return committed[name] })
}
