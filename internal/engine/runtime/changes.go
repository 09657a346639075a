package runtime

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"

	"ottla.dev/ottla/internal/engine/task"
	"ottla.dev/ottla/internal/engine/topology"
)

// This file rejects a deployment that would misread what the previous deployment has stored, such as a float64 sum on
// the state of an int64 sum. It compares the topology's descriptions (topology.Contents) with the descriptions in the
// group's offset metadata. Stored state may have no description, and is then accepted.

// checkContents returns an error for each store and repartition topic whose data the topology cannot continue.
func (p *preflight) checkContents(ctx context.Context) error {
	stored := map[partitionID]map[uint32][]byte{}
	for id, position := range p.committed {
		stored[id] = task.Descriptions(position.Metadata)
	}
	var errs []error
	for i := range p.plan.Topology.Contents {
		c := &p.plan.Topology.Contents[i]
		format := changeOf(c, p.descriptionsOf(c, c.ID(), stored))
		lineage := p.changeOfLineage(c, p.descriptionsOf(c, c.LineageID(), stored))
		errs = append(errs, p.checkChange(ctx, c, format, acceptanceOf(c)), p.checkChange(ctx, c, lineage,
			fmt.Sprintf("%s:steps:%08x", c.Name, crc32.ChecksumIEEE(c.DescribeLineage()))))
	}
	// A final error makes it pointless to wait for the other instances.
	isFinal := func(err error) bool { return err != nil && !errors.Is(err, errOthersRunning) }
	if slices.ContainsFunc(errs, isFinal) {
		errs = slices.DeleteFunc(errs, func(err error) bool { return !isFinal(err) })
	}
	return errors.Join(errs...)
}

// descriptionsOf returns the committed descriptions of some contents. The tasks that now write the contents come first.
// The offsets of other topics count only if the writers have no description, as after a step has moved, because the
// offsets of a topic that is no longer read keep their old descriptions.
func (p *preflight) descriptionsOf(
	c *topology.Contents, id uint32, stored map[partitionID]map[uint32][]byte,
) [][]byte {
	topic := p.plan.TopicOf(c)
	writerInputs := map[string]bool{}
	for _, sub := range p.plan.Subs {
		for _, input := range sub.Inputs {
			writerInputs[p.plan.Topics[input].Name] = sub.Writes(topic)
		}
	}
	var own, others [][]byte
	for input, descriptions := range stored {
		if description, ok := descriptions[id]; ok && writerInputs[input.topic] {
			own = append(own, description)
		} else if ok {
			others = append(others, description)
		}
	}
	if len(own) > 0 {
		return own
	}
	return others
}

// changeOf returns a difference between some contents and their stored descriptions.
func changeOf(c *topology.Contents, stored [][]byte) (found topology.Change) {
	for _, description := range stored {
		// Another instance of this deployment has passed the check, and some of its tasks have yet to commit.
		if bytes.Equal(description, c.Full) {
			return topology.Change{}
		}
		if change := c.Compare(description); change.What != "" {
			found = change
		}
	}
	return found
}

// changeOfLineage returns how the topics and steps before a store differ from those with which it was computed. A new
// topic is no change if the application has yet to read it, because the store then gets all its records.
func (p *preflight) changeOfLineage(c *topology.Contents, stored [][]byte) (found topology.Change) {
	for _, description := range stored {
		if bytes.Equal(description, c.DescribeLineage()) || len(c.Lineage) == 0 { // see changeOf
			return topology.Change{}
		}
		old := slices.Collect(slices.Chunk(description, topology.FeedSize))
		kept := 0
		for _, feed := range c.Lineage {
			if slices.ContainsFunc(old, func(b []byte) bool { return bytes.Equal(b, feed.Describe()) }) {
				kept++
			} else if hasProcessed(p.committed, feed.Topic) && !p.wasReadFor(c, feed) {
				found.What = fmt.Sprintf("it was computed with other steps between topic %q and it", feed.Topic)
			}
		}
		if kept < len(old) && found.What == "" {
			found.What = "it was computed from other topics or with other steps"
		}
	}
	return found
}

// wasReadFor reports whether the tasks of a feed's topic have already run with that feed of a store.
func (p *preflight) wasReadFor(c *topology.Contents, feed topology.Feed) bool {
	var inputs []int // a task keeps its descriptions in the offsets of only one input
	for _, sub := range p.plan.Subs {
		if slices.Contains(sub.Inputs, p.plan.Index(feed.Topic)) {
			inputs = sub.Inputs
		}
	}
	for id, position := range p.committed {
		if !slices.Contains(inputs, p.plan.Index(id.topic)) {
			continue
		}
		for stored := range slices.Chunk(task.Descriptions(position.Metadata)[c.LineageID()], topology.FeedSize) {
			if bytes.Equal(stored, feed.Describe()) {
				return true
			}
		}
	}
	return false
}

// acceptanceOf returns the entry of Config.AcceptChanges for some contents. It has a checksum of the new description,
// so an entry that stays in the configuration does not cover the next change too.
func acceptanceOf(c *topology.Contents) string {
	return fmt.Sprintf("%s:%08x", c.Name, crc32.ChecksumIEEE(c.Full))
}

// checkChange returns the error for changed contents, unless the configuration has the entry acceptance, or nothing has
// been stored and nothing is being stored.
func (p *preflight) checkChange(
	ctx context.Context, c *topology.Contents, change topology.Change, acceptance string,
) error {
	topic := p.plan.TopicOf(c)
	if topic < 0 || change.What == "" {
		return nil
	}
	if slices.Contains(p.cfg.AcceptChanges, acceptance) {
		p.log.Info("continuing after an accepted change", "at", c.At, "name", c.Name, "change", change.What)
		return nil
	}
	changed := fmt.Sprintf("%s: %s has changed: %s", c.At, c.Label(), change.What)
	accept := fmt.Sprintf("if the old data is right for the program as it is, add %q to Config.AcceptChanges",
		acceptance)
	switch found, err := p.holdsData(ctx, p.conn, p.plan.Topics[topic].Name); {
	case err != nil:
		return err
	case found && c.Repartition:
		return fmt.Errorf("%s, and old records are waiting in its topic; run the previous version with a paused input "+
			"until its lag is 0, or %s; %s", changed, p.layout.ResetAdvice(), accept)
	case found && isTopicTable(p.layout, c.Name): // the program cannot rename this store
		return fmt.Errorf("%s; %s to compute the state again; %s", changed, p.layout.ResetAdvice(), accept)
	case found:
		return fmt.Errorf("%s; %s to compute the state again, or give the step a new name and accept its empty state, "+
			"which drops its totals and open windows; %s", changed, p.layout.ResetAdvice(), accept)
	}
	running, err := p.othersRunning(ctx)
	if running {
		return fmt.Errorf("%s, and %w; stop them first; %s", changed, errOthersRunning, accept)
	}
	return err
}
