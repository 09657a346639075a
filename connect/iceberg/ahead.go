package iceberg

import (
	"context"
	"fmt"
	"slices"

	"ottla.dev/ottla/connect"
)

// A table can have records that its topic has lost. Say the sink has written offsets 0 to 2, and then the cluster is
// restored from a backup that ends after offset 0. The table keeps two rows that no other consumer will see. An unclean
// leader election has the same effect.
//
// The checks in this file detect that, and mark the table with a property that the task's status shows as a warning.
// They do not fail the task: the table may be the only copy of the lost records, and new records should still reach it.

// checkAhead compares the offset that a table stores for a newly assigned partition with the partition's log. If the
// leader epoch of the table's last record ends before that offset, the log has been truncated.
// p holds the consumer group's offset of the partition, and the metadata that was committed with that offset.
func (s *sink) checkAhead(ctx context.Context, t *table, p *resumption) error {
	log, hasEpochs := s.task.(connect.EpochReader)
	stored, written := t.offsets.Partitions[p.key]
	// A restore sets the consumer group's offsets back together with the topic. If the group's offset is newer than the
	// table's last commit, there was no restore, or an earlier task has checked the table. Skipping the check then
	// ensures that a mark which the user has removed does not return.
	if !hasEpochs || !written || stored.RolledBack || p.knowsLastCommit(t) {
		return nil
	}

	end, err := log.EndOfEpoch(ctx, p.TopicPartition, stored.Epoch)
	if err != nil {
		return fmt.Errorf("cannot compare table %s with %s: %w", t.settings.name, p.TopicPartition, err)
	}
	// end is negative if the broker does not know the epoch.
	if end >= 0 && end < stored.Next {
		t.markAhead(p.TopicPartition, end, stored)
	}
	return nil
}

// knowsLastCommit reports whether the group's offset was committed after the connector's last commit to a table. The
// metadata of the offset shows this, because it has a receipt with the sequence number of each table.
func (p *resumption) knowsLastCommit(t *table) bool {
	last := t.receipt()
	last.Sequence = uint32(t.offsets.Sequence)
	return slices.ContainsFunc(p.receipts, func(r receipt) bool { return r.hasSameName(last) && r.continues(last) })
}

// checkReuse detects a truncation of the log that has not changed the group's offsets. The record at the given position
// is no duplicate, so if the table or the buffer has already passed its offset, the log is using the offset again.
// src is the table's state for the record's Kafka partition.
func (t *table) checkReuse(src *source, at position) {
	passed := src.stored
	if src.seen.compare(passed) > 0 {
		passed = src.seen
	}
	// RolledBack means that the user has rolled the table back to an earlier snapshot. Reading earlier offsets again is
	// then the remedy, and no sign of a truncation.
	if at.offset < passed.Next && !passed.RolledBack {
		t.markAhead(src.partition, at.offset, passed)
	}
}

func (t *table) markAhead(tp connect.TopicPartition, from int64, passed partitionOffset) {
	t.markIncomplete(lossAhead, fmt.Sprintf("it is ahead of the topic, which has lost offsets %d to %d of %s in a "+
		"restore or an unclean leader election", from, passed.Next-1, tp))
}
