package runtime

import (
	"context"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/engine/task"
	"ottla.dev/ottla/internal/engine/topology"
)

// This file implements Config.FromEnd. A consumer with auto.offset.reset=latest skips records in two cases: if it is
// restarted before its first commit, and if a partition is added. So here the first instance commits the end offsets of
// all partitions with one request, before it joins the group. From then on the tasks start as in any application: at
// the committed offset, or else at the beginning.

// noGeneration is the generation of a commit from outside the group, which succeeds only while the group is empty.
const noGeneration = -1

// isNew reports whether the group has no offset for any input of the topology.
func (p *preflight) isNew() bool {
	return !slices.ContainsFunc(p.plan.Subs, func(sub topology.SubLayout) bool {
		return slices.ContainsFunc(sub.Inputs, func(topic int) bool { return p.hasOffsets(&p.plan.Topics[topic]) })
	})
}

// startMetadata tells the offsets of commitStart from offsets that an operator has set. Tasks ignore it.
const startMetadata = "from the end"

// startsAtEnd reports whether commitStart skips the records of an input.
func (p *preflight) startsAtEnd(in topology.Input) bool {
	return p.cfg.FromEnd && !in.Internal && !in.Table && p.isNew()
}

// commitStart commits the last stable offsets of the inputs that start at their end.
func (p *preflight) commitStart(ctx context.Context) error {
	start := positions{}
	for _, sub := range p.plan.Topology.Subtopologies {
		for _, in := range sub.Inputs {
			if !p.startsAtEnd(in) {
				continue
			}
			topic := p.plan.Index(in.Topic)
			for partition := range p.plan.Topics[topic].Partitions {
				id := partitionID{in.Topic, partition}
				end, err := p.conn.listOffset(ctx, id, fetch.Latest, fetch.ReadCommitted)
				if err != nil {
					return err
				}
				start[id] = position{
					Position:    task.Position{Offset: end, Metadata: startMetadata},
					leaderEpoch: fetch.NoEpoch,
					topicID:     p.plan.info[topic].id,
				}
			}
		}
	}
	if len(start) == 0 {
		return nil
	}
	if err := p.checkNoState(ctx); err != nil {
		return err
	}

	// If two instances start together, both may commit. The coordinator rejects the later commit once the first
	// instance has joined, so an offset never moves after a task has read it.
	outsider := &member{coordinator: coordinator{conn: p.conn, key: p.cfg.ID}, generation: noGeneration}
	switch err := outsider.commitOffsets(start); {
	case lostMembership(err):
		return fmt.Errorf("cannot start at the end of the inputs: %w, and have committed no offsets; stop them first",
			errOthersRunning)
	case err != nil:
		return outsider.explain(needs("Read", err))
	}
	p.log.Info("starting at the end of the inputs, because the group has no committed offsets")
	return nil
}

// checkNoState fails if the application has run before, and has lost its offsets. A start at the end would then leave
// the records since its last commit out of the state.
func (p *preflight) checkNoState(ctx context.Context) error {
	for _, topic := range p.plan.Topics {
		if topic.Role != topology.ChangelogRole {
			continue
		}
		found, err := p.holdsData(ctx, p.conn, topic.Name)
		if err != nil {
			return err
		}
		if !found {
			continue
		}
		// Another instance may have started and committed since the offsets were fetched.
		if running, _ := p.othersRunning(ctx); running {
			return fmt.Errorf("cannot start at the end of the inputs: %w; stop them first", errOthersRunning)
		}
		return fmt.Errorf("changelog %q has state, but group %q has no offsets for its inputs: they have expired or "+
			"been deleted; %s, or set the offsets (ottla group reset-offsets %[2]s)",
			topic.Name, p.cfg.ID, p.layout.ResetAdvice())
	}
	return nil
}
