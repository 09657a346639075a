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
		change := changeOf(c, p.descriptionsOf(c, stored))
		switch {
		case change.What == "":
		case slices.Contains(p.cfg.AcceptChanges, acceptanceOf(c)):
			p.log.Info("continuing after an accepted change", "at", c.At, "name", c.Name, "change", change.What)
		case change.Uncertain:
			p.log.Warn("the stored state may not fit the program; if it does not, "+p.layout.ResetAdvice(),
				"at", c.At, "name", c.Name, "change", change.What)
		default:
			errs = append(errs, p.checkUnused(ctx, c, change))
		}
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
func (p *preflight) descriptionsOf(c *topology.Contents, stored map[partitionID]map[uint32][]byte) [][]byte {
	topic := p.plan.TopicOf(c)
	writerInputs := map[string]bool{}
	for _, sub := range p.plan.Subs {
		for _, input := range sub.Inputs {
			writerInputs[p.plan.Topics[input].Name] = sub.Writes(topic)
		}
	}
	var own, others [][]byte
	id := c.ID()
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

// changeOf returns the most serious difference between some contents and their stored descriptions.
func changeOf(c *topology.Contents, stored [][]byte) (worst topology.Change) {
	for _, description := range stored {
		// Another instance of this deployment has passed the check, and some of its tasks have yet to commit.
		if bytes.Equal(description, c.Full) {
			return topology.Change{}
		}
		if change := c.Compare(description); change.What != "" && (worst.What == "" || worst.Uncertain) {
			worst = change
		}
	}
	return worst
}

// acceptanceOf returns the entry of Config.AcceptChanges for some contents. It has a checksum of the new description,
// so an entry that stays in the configuration does not cover the next change too.
func acceptanceOf(c *topology.Contents) string {
	return fmt.Sprintf("%s:%08x", c.Name, crc32.ChecksumIEEE(c.Full))
}

// checkUnused returns the error for changed contents, unless nothing has been stored and nothing is being stored.
func (p *preflight) checkUnused(ctx context.Context, c *topology.Contents, change topology.Change) error {
	topic := p.plan.TopicOf(c)
	if topic < 0 {
		return nil
	}
	changed := fmt.Sprintf("%s: %s has changed: %s", c.At, c.Label(), change.What)
	accept := fmt.Sprintf("if the program reads the old data correctly, add %q to Config.AcceptChanges",
		acceptanceOf(c))
	switch found, err := p.holdsData(ctx, p.conn, p.plan.Topics[topic].Name); {
	case err != nil:
		return err
	case found && c.Repartition:
		return fmt.Errorf("%s, and old records are waiting in its topic; run the previous version with a paused input "+
			"until its lag is 0, or %s; %s", changed, p.layout.ResetAdvice(), accept)
	case found && isTopicTable(p.layout, c.Name): // the program cannot rename this store
		return fmt.Errorf("%s; %s to compute the state again; %s", changed, p.layout.ResetAdvice(), accept)
	case found:
		return fmt.Errorf("%s; %s to compute the state again, or give the step a new name to start with empty state, "+
			"which drops its totals and open windows; %s", changed, p.layout.ResetAdvice(), accept)
	}
	running, err := p.othersRunning(ctx)
	if running {
		return fmt.Errorf("%s, and %w; stop them first; %s", changed, errOthersRunning, accept)
	}
	return err
}
