package runtime

import (
	"context"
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

// A deletedError means that a changelog with committed records no longer exists.
type deletedError struct{ error }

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
	for _, contents := range l.Topology.Contents {
		topic := topology.ChangelogTopic(l.ID, contents.Name)
		isChangelog := func(t topology.Topic) bool { return t.Name == topic }
		if contents.Repartition || !slices.ContainsFunc(missing, isChangelog) {
			continue
		}
		acceptance := contents.Name + ":empty"
		if wasLogged(l, contents.Name, committed) && !slices.Contains(a.cfg.AcceptChanges, acceptance) {
			return deletedError{fmt.Errorf("topic %q, the changelog of store %q, has been deleted; bring it back "+
				"(ottla topic undelete %[1]s), or %[3]s; to go on with empty state, add %[4]q to Config.AcceptChanges",
				topic, contents.Name, l.ResetAdvice(), acceptance)}
		}
		a.log.Warn("a new or renamed step starts with empty state, without the records that the application has "+
			"already processed; to include them, "+l.ResetAdvice(), "at", contents.At, "name", contents.Name)
	}
	return nil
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
	removed := map[uint32]bool{}
	running := map[uint32]bool{}
	for _, position := range p.committed {
		descriptions := task.Descriptions(position.Metadata)
		absent := task.Removed(descriptions)
		for id := range descriptions {
			removed[id] = removed[id] || absent[id]
			running[id] = running[id] || !absent[id]
		}
	}
	for i := range p.plan.Topology.Contents {
		c := &p.plan.Topology.Contents[i]
		topic := p.plan.TopicOf(c)
		acceptance := c.Name + ":outdated"
		if c.Repartition || topic < 0 || !removed[c.ID()] || running[c.ID()] ||
			slices.Contains(p.cfg.AcceptChanges, acceptance) {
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
