package iceberg

import (
	"context"
	"fmt"
	"slices"

	"ottla.dev/ottla/connect"
)

// This file finds a table that has records which its topic has lost. That marks the table and does not fail the task:
// the table may now be the only copy of those records, and new ones should still reach it.

// checkAhead compares a table's mark in a partition with the log.
func (s *sink) checkAhead(ctx context.Context, t *table, p *resumption) error {
	log, hasEpochs := s.task.(connect.EpochReader)
	stored, written := t.offsets.Partitions[p.key]
	// A restore turns the group's receipts back with the topic. Once they have caught up, the table has been checked,
	// and a user who has accepted it is not asked again.
	if !hasEpochs || !written || stored.RolledBack || p.knowsLastCommit(t) {
		return nil
	}

	end, err := log.EndOfEpoch(ctx, p.TopicPartition, stored.Epoch)
	if err != nil {
		return fmt.Errorf("cannot compare table %s with %s: %w", t.settings.name, p.TopicPartition, err)
	}
	if end >= 0 && end < stored.Next {
		t.markAhead(p.TopicPartition, end, stored)
	}
	return nil
}

// knowsLastCommit reports whether the group's offset was committed after the connector's last commit to a table.
func (p *resumption) knowsLastCommit(t *table) bool {
	last := t.receipt()
	last.Sequence = uint32(t.offsets.Sequence)
	return slices.ContainsFunc(p.receipts, func(r receipt) bool { return r.hasSameName(last) && r.continues(last) })
}

// checkReuse notices a truncation that has left the group's offsets alone: a new record has an offset that the table
// or the buffer has passed.
func (t *table) checkReuse(src *source, at position) {
	passed := src.stored
	if src.seen.compare(passed) > 0 {
		passed = src.seen
	}
	if at.offset < passed.Next && !passed.RolledBack {
		t.markAhead(src.partition, at.offset, passed)
	}
}

func (t *table) markAhead(tp connect.TopicPartition, from int64, passed partitionOffset) {
	t.markIncomplete(lossAhead, fmt.Sprintf("it is ahead of the topic, which has lost offsets %d to %d of %s in a "+
		"restore or an unclean leader election", from, passed.Next-1, tp))
}
