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
	var untested []topology.Input
	found := map[string][]task.Partitioners{}
	ownPartitioner := false
	for _, in := range inputs {
		if in.Internal {
			allowed = task.Murmur2
			continue
		}
		topics = append(topics, in.Topic)
		stored := p.storedPartitioners(in.Topic)
		ownPartitioner = ownPartitioner || slices.Contains(stored, 0)
		switch {
		case len(stored) > 0:
			found[in.Topic] = stored
		case hasProcessed(p.committed, in.Topic):
			untested = append(untested, in)
		case !p.hasOffsets(p.topicOf(in)) && !p.startsAtEnd(in):
			found[in.Topic] = []task.Partitioners{p.sample(ctx, in).Fitting()}
		}
	}
	if ownPartitioner || p.hasOwnPartitioner(ctx, untested, allowed) {
		return task.NewKeyGroup(p.layout, topics, 0), nil
	}
	for _, in := range untested {
		found[in.Topic] = []task.Partitioners{p.sample(ctx, in).Fitting()}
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

// hasOwnPartitioner decides about inputs that the application has processed without a test of their keys. Its
// results may be right although no common partitioner fits, and it must then keep running. The tasks store the decision.
func (p *preflight) hasOwnPartitioner(ctx context.Context, inputs []topology.Input, allowed task.Partitioners) bool {
	fitting := allowed
	partitionOf := map[string]int{}
	split := false
	for _, in := range inputs {
		sample := p.sample(ctx, in)
		if sample.Fitting() == 0 {
			return true
		}
		fitting &= sample.Fitting()
		for partition, keys := range sample {
			for _, key := range keys {
				earlier, seen := partitionOf[string(key)]
				split = split || seen && earlier != partition
				partitionOf[string(key)] = partition
			}
		}
	}
	// A repartition topic, or a key that two topics have in different partitions, proves that the results are wrong.
	if len(inputs) == 0 || allowed == task.Murmur2 || split {
		return false
	}
	return fitting == 0 || len(partitionOf) == 0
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

// hasProcessed reports whether a task has committed an offset after the start of a topic.
func hasProcessed(committed positions, topic string) bool {
	for id, position := range committed {
		if id.topic == topic && position.Offset > 0 && position.Metadata != startMetadata {
			return true
		}
	}
	return false
}
