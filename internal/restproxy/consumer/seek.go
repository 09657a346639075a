package consumer

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
)

// A Target is where a seek leads.
type Target struct {
	// At is the next offset to read. With ByTime, it is a time in Unix milliseconds, fetch.Earliest or fetch.Latest.
	At     int64
	ByTime bool
}

// Seek sets the positions of assigned partitions, either all of them or none. It waits for a rebalance to end. Times
// are resolved at once, so a record that is written after a seek to the end is read.
func (c *Consumer) Seek(ctx context.Context, targets map[model.TopicPartition]Target) error {
	names := slices.SortedFunc(maps.Keys(targets), model.TopicPartition.Compare)
	return c.persist(ctx, func(ctx context.Context) error {
		if err := c.awaitAssignment(ctx); err != nil {
			return err
		}
		if err := c.ifAssigned(names, func() {}); err != nil {
			return err
		}
		metadata, err := c.describeExisting(ctx, names)
		if err != nil {
			return err
		}
		moved := partitions{}
		for name, target := range targets {
			p := newPartition(name)
			p.locate(metadata.Topic(name.Topic))
			offset := target.At
			if target.ByTime {
				if offset, err = c.offsetAt(ctx, p.leader, name, target.At); err != nil {
					return fmt.Errorf("cannot list the offsets of %s: %w", name, err)
				}
			}
			p.moveTo(fetch.At(offset))
			moved[name] = p
		}
		return c.ifAssigned(names, func() {
			maps.Copy(c.partitions, moved)
			c.settling = true
			c.notify()
		})
	})
}

// ifAssigned calls f under c.mu, if the consumer has all the named partitions.
func (c *Consumer) ifAssigned(names []model.TopicPartition, f func()) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.member != nil && c.member.rebalancing {
		return errRebalancing
	}
	for _, name := range names {
		if c.partitions[name] == nil {
			return fmt.Errorf("%w %s", ErrNotAssigned, name)
		}
	}
	f()
	return nil
}
