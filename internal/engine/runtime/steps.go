package runtime

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/engine/task"
	"ottla.dev/ottla/internal/engine/topology"
)

// This file checks the steps that a deployment adds, removes, renames or brings back. The input offsets belong to the
// whole application and go on regardless, so the state of such a step would lack records without any error.

// A missingError means that an application which has processed records lacks the changelog of a store.
type missingError struct{ error }

// checkMissing runs before the missing internal topics are created. Creating a deleted changelog again would discard
// the local copies of its store, and would take the name that an undelete needs.
func (a *App) checkMissing(ctx context.Context, c *conn, l *topology.Layout, missing []topology.Topic) error {
	if len(l.Topology.Contents) == 0 {
		return nil
	}
	committed, err := fetchOffsets(ctx, &coordinator{conn: c, key: a.cfg.ID, kind: groupCoordinator}, nil, false)
	if err != nil {
		return fmt.Errorf("group %q: %w", a.cfg.ID, err)
	}
	if len(committed) == 0 {
		return nil
	}
	var errs []error
	for _, contents := range l.Topology.Contents {
		topic := topology.ChangelogTopic(l.ID, contents.Name)
		isChangelog := func(t topology.Topic) bool { return t.Name == topic }
		if contents.Repartition || !slices.ContainsFunc(missing, isChangelog) {
			continue
		}
		errs = append(errs, a.checkNewStore(l, &contents, committed))
	}
	return errors.Join(errs...)
}

// checkNewStore checks a store without a changelog, in an application that has run before.
func (a *App) checkNewStore(l *topology.Layout, c *topology.Contents, committed positions) error {
	acceptance := c.Name + ":empty"
	accepted := slices.Contains(a.cfg.AcceptChanges, acceptance)
	wasRead := false
	for id, position := range committed {
		wasRead = wasRead || id.topic == c.Name && position.Offset > 0
	}
	switch isTable := isTopicTable(l, c.Name); {
	case wasLogged(l, c.Name, committed) && !accepted:
		return missingError{fmt.Errorf("topic %q, the changelog of store %q, has been deleted; bring it back "+
			"(ottla topic undelete %[1]s), or %[3]s; to go on with empty state, add %[4]q to Config.AcceptChanges",
			topology.ChangelogTopic(l.ID, c.Name), c.Name, l.ResetAdvice(), acceptance)}
	case isTable && !wasRead: // the table is loaded from the beginning of its topic
		return nil
	case isTable && !accepted:
		return fmt.Errorf("%s: the new table of topic %q would lack the rows that the application has already read as "+
			"a stream, or that its offsets skip; %s; to go on with only the later rows, add %q to Config.AcceptChanges",
			c.At, c.Name, l.ResetAdvice(), acceptance)
	}
	if accepted || c.Queue || isTopicTable(l, c.Name) {
		return nil
	}
	cause := causeOfGap(l, c, committed)
	if cause == "" {
		return nil
	}
	return missingError{fmt.Errorf("%s: %s is new or renamed, and would start with empty state although %s; to keep "+
		"the state of a renamed step, give it its former name; to compute the state from all input, %s; to start it "+
		"empty, add %q to Config.AcceptChanges; if this program is another application, give it its own ID",
		c.At, c.Label(), cause, l.ResetAdvice(), acceptance)}
}

// causeOfGap returns why a new store may lack records, or "" if it will have all that a new application would give it.
func causeOfGap(l *topology.Layout, c *topology.Contents, committed positions) string {
	for _, feed := range c.Lineage {
		if hasProcessed(committed, feed.Topic) {
			return fmt.Sprintf("the application has already processed records of topic %q", feed.Topic)
		}
	}
	kept := map[uint32]bool{}
	for _, sub := range l.Topology.Subtopologies {
		for _, store := range sub.Stores {
			kept[task.StoreHash(store.Name)] = true
		}
	}
	isGone := func(end task.ChangelogEnd) bool { return !kept[end.Store] }
	for id, position := range committed {
		// The offsets of a topic that is no longer read list its stores for ever.
		if l.Index(id.topic) >= 0 && slices.ContainsFunc(task.ChangelogEnds(position.Metadata), isGone) {
			return "another store with state has disappeared"
		}
	}
	return ""
}

// isTopicTable reports whether a store is the table of an input topic. Such a store has the topic's name.
func isTopicTable(l *topology.Layout, store string) bool {
	return slices.ContainsFunc(l.Topology.Subtopologies, func(sub topology.Subtopology) bool {
		return slices.ContainsFunc(sub.Inputs, func(in topology.Input) bool { return in.Table && in.Topic == store })
	})
}

// wasLogged reports whether the tasks of a store have committed records to its changelog.
func wasLogged(l *topology.Layout, store string, committed positions) bool {
	sub, _, _ := l.FindStore(store)
	isStore := func(end task.ChangelogEnd) bool { return end.Store == task.StoreHash(store) }
	for id, position := range committed {
		if slices.Contains(l.Subs[sub].Inputs, l.Index(id.topic)) &&
			slices.ContainsFunc(task.ChangelogEnds(position.Metadata), isStore) {
			return true
		}
	}
	return false
}

// checkReturned fails if a step is back that an earlier deployment has run without, as after the rollback of a rename.
// Its changelog still has the state from before.
func (p *preflight) checkReturned(ctx context.Context) error {
	absent := p.absentSteps()
	for i := range p.plan.Topology.Contents {
		c := &p.plan.Topology.Contents[i]
		topic := p.plan.TopicOf(c)
		acceptance := c.Name + ":outdated"
		if c.Repartition || topic < 0 || slices.Contains(p.cfg.AcceptChanges, acceptance) ||
			!absent[c.ID()] && !p.wasCutOff(c, absent) {
			continue
		}
		switch found, err := p.holdsData(ctx, p.conn, p.plan.Topics[topic].Name); {
		case err != nil:
			return err
		case found:
			return fmt.Errorf("%s: %s is outdated, because the application has run without it; %s to compute the "+
				"state again; to go on without the records since then, add %q to Config.AcceptChanges",
				c.At, c.Label(), p.layout.ResetAdvice(), acceptance)
		}
	}
	return nil
}

// absentSteps returns the IDs of the stores and repartition topics that the last deployment has run without.
func (p *preflight) absentSteps() map[uint32]bool {
	absent := map[uint32]bool{}
	running := map[uint32]bool{}
	for _, position := range p.committed {
		descriptions := task.Descriptions(position.Metadata)
		removed := task.Removed(descriptions)
		for id := range descriptions {
			running[id] = running[id] || !removed[id]
			absent[id] = !running[id]
		}
	}
	return absent
}

// wasCutOff reports whether an earlier deployment has run without a repartition topic that leads to a store. When a
// GroupBy and its Count are removed, the tasks of the Count stop with their last offsets, and note nothing. Only the tasks
// that wrote the repartition topic note its removal.
func (p *preflight) wasCutOff(store *topology.Contents, absent map[uint32]bool) bool {
	if isTopicTable(p.layout, store.Name) { // it continues from the offsets of its own topic
		return false
	}
	sub, _, _ := p.plan.FindStore(store.Name)
	above := slices.Clone(p.plan.Subs[sub].Inputs)
	for i := 0; i < len(above); i++ {
		for _, writer := range p.plan.Topics[above[i]].Writers {
			for _, input := range p.plan.Subs[writer].Inputs {
				if !slices.Contains(above, input) {
					above = append(above, input)
				}
			}
		}
	}
	return slices.ContainsFunc(p.plan.Topology.Contents, func(c topology.Contents) bool {
		return c.Repartition && absent[c.ID()] && slices.Contains(above, p.plan.TopicOf(&c))
	})
}

// checkMoved warns if a tool has set the offsets of a task without state, whose records go on to tasks with state.
// worker.warnOfMovedOffsets covers the tasks with state.
func (p *preflight) checkMoved() {
	moved := false
	hasState := false
	for id, position := range p.committed {
		isOwn := task.IsOwn(position.Metadata) || position.Metadata == startMetadata
		moved = moved || p.plan.Index(id.topic) >= 0 && !isOwn
		hasState = hasState || len(task.ChangelogEnds(position.Metadata)) > 0
	}
	if moved && hasState {
		p.warnMoved()
	}
}

func (a *App) warnMoved() {
	a.warnOnce("another tool has set the offsets of an application with state, so records that are read again count " +
		"twice, and skipped records are missing; to compute the state again, " + a.layout.ResetAdvice())
}

// abandonedTimeout limits checkAbandoned, which concerns topics that the application may no longer have rights for.
const abandonedTimeout = 5 * time.Second

// checkAbandoned looks for records that wait in a repartition topic which the topology no longer has. Their input
// offsets are committed, so no task will ever process them. That is an error if the topology has a new repartition
// topic instead, as after a GroupBy got a new name. If the step has just been removed, the records may not matter.
func (p *preflight) checkAbandoned(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, abandonedTimeout)
	defer cancel()
	described := map[uint32]bool{}
	for _, position := range p.committed {
		for id := range task.Descriptions(position.Metadata) {
			described[id] = true
		}
	}
	renamed := slices.ContainsFunc(p.plan.Topology.Contents, func(c topology.Contents) bool {
		return c.Repartition && !described[c.ID()] && !p.hasOffsets(&p.plan.Topics[p.plan.TopicOf(&c)])
	})
	for _, topic := range p.withRecords(ctx, p.abandonedTopics(ctx, described)) {
		if renamed {
			return fmt.Errorf("topic %q, which the program no longer uses, has unprocessed records; keep the name of "+
				"its step, or %s, or delete the topic if the records do not matter", topic, p.layout.ResetAdvice())
		}
		p.log.Warn("a repartition topic that the program no longer uses has unprocessed records, so the results "+
			"lack them; "+p.layout.ResetAdvice()+", or delete the topic if they do not matter", "topic", topic)
	}
	return nil
}

// abandonedTopics returns the repartition topics that earlier deployments have read or written, and the topology lacks.
func (p *preflight) abandonedTopics(ctx context.Context, described map[uint32]bool) []string {
	topics := map[string]bool{}
	for id := range p.committed {
		topics[id.topic] = true
	}
	// A topic that was written and never read has no offsets. Only the hash of its name is in a description.
	unknown := maps.Clone(described)
	for _, c := range p.plan.Topology.Contents {
		delete(unknown, c.ID())
		delete(unknown, c.LineageID())
	}
	for _, topic := range p.plan.Topics {
		delete(unknown, task.PartitionersID(topic.Name))
	}
	if len(unknown) > 0 {
		all, _ := listTopics(ctx, p.conn.cl) // if that fails, the topics with offsets are still checked
		for topic := range all {
			name := strings.TrimSuffix(strings.TrimPrefix(topic, p.cfg.ID+"-"), "-repartition")
			contents := topology.Contents{Name: strings.TrimSuffix(name, "-topic"), Repartition: true}
			topics[topic] = topics[topic] || unknown[contents.ID()]
		}
	}
	maps.DeleteFunc(topics, func(topic string, used bool) bool {
		return !used || !isInternal(p.cfg.ID, topic) || strings.HasSuffix(topic, "-changelog") ||
			p.plan.Index(topic) >= 0
	})
	return slices.Sorted(maps.Keys(topics))
}

// withRecords returns the topics that can be read and have unprocessed records.
func (p *preflight) withRecords(ctx context.Context, topics []string) []string {
	if len(topics) == 0 {
		return nil
	}
	c, err := p.dialTopics(ctx, topics)
	if err != nil {
		return nil
	}
	defer c.close()
	if c.retry(ctx, c.refresh) != nil {
		return nil
	}
	return slices.DeleteFunc(topics, func(topic string) bool {
		found, _ := p.holdsData(ctx, c, topic)
		return !found
	})
}
