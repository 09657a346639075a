package restore

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/kafka/erased"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/erasure"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/tier/point"
)

// The copy of a topic leaves out the erased records (erasures.go). But a record can be erased after it has been sent,
// while the copy runs or is interrupted. This file then erases it in the new topic too, under the same erasure ID.
//
// The erasure cannot be passed on as it is, because the new topic has another ID, and its leader gives the batches its
// own leader epoch. So the copy looks up which of the erased offsets have the erased epoch in the backup, and erases
// these offsets in every epoch that the new partition has had.

// ErasedRecords returns the number of erased offsets that the copy leaves out.
func (t *Topic) ErasedRecords() int64 { return t.erased.records() }

// readErasures sets t.erased. others has erasures that the store may lack.
func (t *Topic) readErasures(ctx context.Context, others []erasure.Erasure) (err error) {
	t.erased, err = t.source.erasures(ctx, t.Partitions, slices.Concat(t.erased.list(), others))
	return err
}

// refreshErasures reads the erasures again. It also asks the target's cluster, which may have the original topic: its
// latest erasure needs a moment to reach the store, and never reaches a copy of the store.
func (t *Topic) refreshErasures(ctx context.Context, to Target) error {
	var list erasure.List
	im := importer{to: to}
	err := im.withLeader(ctx, func(bool) (err error) {
		req := erasure.ListRequest{Topics: []string{t.Name}}
		list, err = operation.Call[erasure.List](ctx, im.leader, erasure.ListOperation, req)
		return err
	})
	// Apache Kafka has no erasures, and the copy reports a cluster that cannot import.
	if err != nil && !errors.Is(err, operation.ErrUnsupported) {
		return fmt.Errorf("restoring %s: %w", t.Name, err)
	}
	return t.readErasures(ctx, list.Erasures)
}

// eraseSent erases the records in the target that have been erased since they were sent.
func (c *partitionCopy) eraseSent(ctx context.Context) error {
	c.leftOut = c.erased.of(c.from.ID())
	digest := c.leftOut.Digest(0, c.from.End)
	if digest == c.at.Erased {
		c.absent = c.leftOut
		return nil
	}
	end := c.out.next
	// The target's last records may be a producer's. They wait until the copy has confirmed that they are its own.
	if c.out.unconfirmed != nil {
		end = c.at.End
	}
	sent, err := c.inPoint(ctx, point.Unknown(c.leftOut, c.absent), min(end, c.from.End))
	if err != nil {
		return err
	}
	byID := c.erased[c.from.ID()]
	for _, id := range slices.Sorted(maps.Keys(byID)) {
		if err := c.out.erase(ctx, id, intersect(byID[id], sent)); err != nil {
			return fmt.Errorf("applying the erasure %s to the restored records: %w", id, err)
		}
	}
	if c.out.unconfirmed == nil {
		c.absent = c.leftOut
		c.at.Erased = digest
	}
	return nil
}

// inPoint returns the records of a set that the point has below an offset, or may have had in a damaged object.
func (c *partitionCopy) inPoint(ctx context.Context, set erased.Set, end model.Offset) (erased.Set, error) {
	var found []erased.Range
	next := c.from.Start
	for wanted := range set.Within(c.from.Start, end) {
		if wanted.End <= next {
			continue
		}
		for chunk, err := range c.aheadScanner.Chunks(ctx, c.from, max(next, wanted.First)) {
			if err != nil {
				return erased.Set{}, err
			}
			found = append(found, inChunk(set, chunk, end)...)
			if next = max(next, chunk.End); next >= wanted.End {
				break
			}
		}
	}
	return erased.New(found...), nil
}

func inChunk(set erased.Set, chunk point.Chunk, end model.Offset) (found []erased.Range) {
	if d := chunk.Damage; d != nil && d.Lost == point.LostRecords {
		return slices.Collect(set.Within(d.Start, min(d.End, end)))
	}
	for _, b := range chunk.Batches {
		for r := range set.Within(b.BaseOffset(), min(b.NextOffset(), end)) {
			if r.Epoch == b.LeaderEpoch() {
				found = append(found, r)
			}
		}
	}
	return found
}

// intersect returns the records that are in both sets.
func intersect(a, b erased.Set) (both []erased.Range) {
	for _, outer := range a.Ranges() {
		for r := range b.Within(outer.First, outer.End) {
			if r.Epoch == outer.Epoch {
				both = append(both, r)
			}
		}
	}
	return both
}

// erase erases some committed offsets of the partition. It ignores the epochs of the ranges.
func (im *importer) erase(ctx context.Context, id erasure.ID, offsets []erased.Range) error {
	if len(offsets) == 0 {
		return nil
	}
	im.leader = nil // connecting again gives the current leader epoch
	return im.withLeader(ctx, func(bool) error {
		p := erasure.Partition{TopicID: im.to.ID, Index: im.partition}
		for epoch := range im.position.LeaderEpoch + 1 {
			for _, r := range offsets {
				p.Ranges = append(p.Ranges, erased.Range{Epoch: epoch, First: r.First, End: r.End})
			}
		}
		for _, part := range (erasure.Erasure{ID: id, Partitions: []erasure.Partition{p}}).Split() {
			if _, err := operation.Call[erasure.Added](ctx, im.leader, erasure.AddOperation, part); err != nil {
				return err
			}
		}
		return nil
	})
}
