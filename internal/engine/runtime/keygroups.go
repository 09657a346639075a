package runtime

import (
	"context"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/engine/task"
	"ottla.dev/ottla/internal/engine/topology"
)

// This file finds the partitioners with which each task.KeyGroup starts. They come from the committed offsets, and for
// a topic that has not been read, from a sample. So a join of topics with different partitioners fails before it has
// emitted a result.

// startKeyGroups sets the session's keyGroups.
func (p *preflight) startKeyGroups(ctx context.Context) error {
	groups := map[string]*task.KeyGroup{}
	for _, sub := range p.plan.Topology.Subtopologies {
		members := map[int][]topology.Input{}
		for _, in := range sub.Inputs {
			if in.KeyGroup != 0 && (in.Internal || p.testsKeys(in)) {
				members[in.KeyGroup] = append(members[in.KeyGroup], in)
			}
		}
		for _, number := range slices.Sorted(maps.Keys(members)) {
			g, err := p.startKeyGroup(ctx, members[number])
			if err != nil {
				return err
			}
			for _, topic := range g.Topics {
				groups[topic] = g
			}
		}
	}
	p.keyGroups = groups
	return nil
}

func (p *preflight) testsKeys(in topology.Input) bool {
	return p.topicOf(in).Partitions > 1 && !slices.Contains(p.cfg.AcceptChanges, in.Topic+":partitions")
}

func (p *preflight) topicOf(in topology.Input) *topology.Topic {
	return &p.plan.Topics[p.plan.Index(in.Topic)]
}

func (p *preflight) startKeyGroup(ctx context.Context, inputs []topology.Input) (*task.KeyGroup, error) {
	allowed := task.AllPartitioners()
	var topics []string
	var samples []task.Placement
	found := map[string][]task.Partitioners{}
	ownPartitioner := false
	untested := false
	for _, in := range inputs {
		if in.Internal {
			allowed = task.Murmur2
			continue
		}
		topics = append(topics, in.Topic)
		if stored := p.storedPartitioners(in.Topic); len(stored) > 0 {
			found[in.Topic] = stored
			ownPartitioner = ownPartitioner || slices.Contains(stored, 0)
			continue
		}
		var sample task.Placement
		switch read, err := p.wasRead(ctx, in); {
		case err != nil:
			return nil, err
		case read:
			untested = true
			sample = p.sampleBothEnds(ctx, in)
			ownPartitioner = ownPartitioner || sample.Fitting() == 0
		case !p.hasOffsets(p.topicOf(in)) && !p.startsAtEnd(in):
			sample = p.sample(ctx, in)
		}
		samples = append(samples, sample)
		found[in.Topic] = []task.Partitioners{sample.Fitting()}
	}
	// An application that has run without a test of its keys may be right although no common partitioner explains them
	// all, and a sample cannot rule that out for later keys. So it stays untested, and the tasks store that decision.
	// Only a repartition topic, or a key that two topics have in different partitions, can prove its results wrong.
	if ownPartitioner || untested && allowed != task.Murmur2 && !haveSplitKey(samples) {
		return task.NewKeyGroup(p.layout, topics, 0), nil
	}
	g := task.NewKeyGroup(p.layout, topics, allowed)
	for _, topic := range topics {
		for _, fitting := range found[topic] {
			if err := g.Narrow(topic, fitting); err != nil {
				return nil, err
			}
		}
	}
	return g, nil
}

// wasRead reports whether the state may include records of an input. A tool that sets the offsets replaces those of the
// tasks, and only the changelogs then tell an existing application from a new one.
func (p *preflight) wasRead(ctx context.Context, in topology.Input) (found bool, err error) {
	found = hasProcessed(p.committed, in.Topic)
	isSet := false
	for id, position := range p.committed {
		isSet = isSet || id.topic == in.Topic && !task.IsOwn(position.Metadata) && position.Metadata != startMetadata
	}
	for _, topic := range p.plan.Topics {
		if isSet && !found && err == nil && topic.Role == topology.ChangelogRole {
			found, err = p.holdsData(ctx, p.conn, topic.Name)
		}
	}
	return found, err
}

// haveSplitKey reports whether the samples of some topics have a key in different partitions.
func haveSplitKey(samples []task.Placement) bool {
	_, _, found := mergeSamples(samples...).SplitKey()
	return found
}

// storedPartitioners returns the sets that the tasks have committed for a topic.
func (p *preflight) storedPartitioners(topic string) (sets []task.Partitioners) {
	for id, position := range p.committed {
		fitting, found := task.StoredPartitioners(task.Descriptions(position.Metadata), topic)
		// The offsets of a topic that is no longer read keep their old descriptions.
		if found && p.plan.Index(id.topic) >= 0 {
			sets = append(sets, fitting)
		}
	}
	return sets
}

// hasProcessed reports whether a task has committed an offset after the start of a topic. An offset that a tool or
// commitStart has set only says where the application starts.
func hasProcessed(committed positions, topic string) bool {
	for id, position := range committed {
		if id.topic == topic && position.Offset > 0 && task.IsOwn(position.Metadata) {
			return true
		}
	}
	return false
}
