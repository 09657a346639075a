package checkpoint

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/model"
)

// subscriptions is what the members of groups consume. It shows the groups that have yet to commit an offset.
type subscriptions struct {
	// topics has, by group, those of a reading that its members subscribe to or are assigned.
	topics map[string][]model.UUID
	// unknown has the groups with members for which the source has not reported that.
	unknown []string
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

// UndescribedGroups returns the groups that may be missing from ActiveGroupsOf, because their topics are unknown.
func (c *Checkpoint) UndescribedGroups() []string {
	return slices.DeleteFunc(slices.Clone(c.subscribed.unknown), func(group string) bool {
		_, hasOffsets := c.Groups[group]
		return hasOffsets
	})
}

func isClassic(g admin.ListedGroup) bool { return g.Type == "" || g.Type == "classic" }

// readSubscriptions describes those of some groups that have members and can consume topics.
func (r *reading) readSubscriptions(ctx context.Context, groups []admin.ListedGroup) subscriptions {
	groups = slices.DeleteFunc(slices.Clone(groups), func(g admin.ListedGroup) bool {
		return !hasMembers(g) || isClassic(g) && g.Protocol != "consumer"
	})
	consumed := r.describeTopics(ctx, groups)
	s := subscriptions{topics: map[string][]model.UUID{}}
	for _, g := range groups {
		names, isDescribed := consumed[g.Group]
		// A classic group has no subscriptions in its description during a rebalance.
		isRebalancing := isClassic(g) && len(names) == 0 && !strings.EqualFold(g.State, "Stable")
		if !isDescribed || isRebalancing {
			s.unknown = append(s.unknown, g.Group)
		}
		for _, name := range names {
			if t, found := r.topics[name]; found {
				s.topics[g.Group] = append(s.topics[g.Group], t.ID)
			}
		}
	}
	return s
}

// describeTopics returns the topics of the members of groups. A group that could not be described is missing.
func (r *reading) describeTopics(ctx context.Context, groups []admin.ListedGroup) map[string][]string {
	consumed := map[string][]string{}
	_, shares := splitByType(groups)
	others := slices.DeleteFunc(slices.Clone(groups), func(g admin.ListedGroup) bool { return g.Type == shareType })
	for name, membership := range r.admin.DescribeMemberships(ctx, others) {
		consumed[name] = membership.Topics
	}
	if len(shares) == 0 {
		return consumed // the request would be for all
	}
	described, _ := kadm.NewClient(r.client).DescribeShareGroups(ctx, shares...) // it has those that have not failed
	maps.DeleteFunc(described, func(_ string, g kadm.DescribedShareGroup) bool { return g.Err != nil })
	for name, g := range described {
		var topics []string
		for _, m := range g.Members {
			topics = append(topics, m.SubscribedTopicNames...)
		}
		consumed[name] = topics
	}
	return consumed
}
