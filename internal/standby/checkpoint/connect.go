package checkpoint

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/model"
)

// roleAge is how often a topic is examined again if its name suggests a service. The search for evidence of a role is
// best effort, and too expensive to repeat for all topics.
const roleAge = time.Minute

// connectTopics remembers which topics hold the source offsets of Connect.
type connectTopics map[model.UUID]role

type role struct {
	holdsOffsets bool
	examined     time.Time
}

// among returns those of the topics that are known to hold offsets.
func (c connectTopics) among(topics topicSet) topicSet {
	found := topicSet{}
	for name, t := range topics {
		if c[t.ID].holdsOffsets {
			found[name] = t
		}
	}
	return found
}

// search examines the topics that are due, and reports whether one of them holds offsets. A topic without records is not
// due: it shows no role, and has nothing that could be ahead.
func (c connectTopics) search(
	ctx context.Context, source *admin.Client, topics topicSet, ends logOffsets,
) (bool, error) {
	due := map[string]bool{}
	for tp, end := range ends {
		r, examined := c[topics[tp.Topic].ID]
		expired := examined && !r.holdsOffsets && time.Since(r.examined) > roleAge && admin.SuggestsService(tp.Topic)
		if end > 0 && (!examined || expired) {
			due[tp.Topic] = true
		}
	}
	if len(due) == 0 {
		return false, nil
	}
	roles, err := source.TopicRoles(ctx, slices.Sorted(maps.Keys(due))...)
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return false, fmt.Errorf("cannot find the offsets topics of Connect in the source: %w", err)
	}
	found := false
	for name := range due {
		holdsOffsets := roles[name] == admin.ConnectOffsetsTopic
		c[topics[name].ID] = role{holdsOffsets: holdsOffsets, examined: time.Now()}
		found = found || holdsOffsets
	}
	return found, nil
}
