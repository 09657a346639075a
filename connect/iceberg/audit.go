package iceberg

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/iceberg"
)

// A task starts to read at the consumer group's offsets, and so relies on the tables having all earlier records. Say
// the group is at offset 100 and a user drops the table. Without a check, the sink would create the table again and
// fill it from offset 100, and nothing would show that rows are missing. Retention, skipped records and offsets that a
// tool has moved forward leave similar gaps.
//
// The worker reports these events through connect.AuditingSink. The sink then fails the task, or marks the table as
// incomplete with a table property. To recognize a dropped table, it commits receipts in the metadata of each group
// offset: the name, UUID and sequence number of each table that has records of the partition.
var _ connect.AuditingSink = (*sink)(nil)

// A resumption is the state of an assigned partition: where reading started, and which tables have its records.
type resumption struct {
	connect.Resumption
	key     string // in offsets.Partitions
	audited bool   // the metadata of the group's offset is a list of receipts, possibly an empty list
	offsetMetadata
	resumedTally tally // the checksum of table names that was committed with the starting offset
	read         int64 // the offset after the last record that was put
}

// Resume checks the open tables against a newly assigned partition. sink.table checks the tables that are opened later.
func (s *sink) Resume(ctx context.Context, at connect.Resumption) error {
	p := &resumption{Resumption: at, key: partitionKey(at.TopicPartition, at.TopicID)}
	p.offsetMetadata, p.audited = parseOffsetMetadata(at.Metadata, at.Offset)
	p.resumedTally = p.overflow.Tally
	// The partition's previous owner may have written to tables since their offsets were cached.
	s.allOffsets = nil
	s.resumed[at.TopicPartition] = p
	for _, t := range s.tables {
		if err := s.checkResumed(ctx, t, p); err != nil {
			return err
		}
	}
	if err := s.checkStart(ctx, p); err != nil {
		return err
	}
	return s.storeLosses(ctx)
}

// checkResumed checks that a table has neither fewer nor more of a partition's earlier records than the topic.
func (s *sink) checkResumed(ctx context.Context, t *table, p *resumption) error {
	if err := s.checkReceipt(ctx, t, p); err != nil {
		return err
	}
	return s.checkAhead(ctx, t, p)
}

// checkReceipt checks that t is the same table that received the earlier records of a partition, and has not been
// dropped, recreated or restored since.
func (s *sink) checkReceipt(ctx context.Context, t *table, p *resumption) error {
	i := slices.IndexFunc(p.receipts, t.receipt().hasSameName)
	// Either the table has no records of the partition, or its receipt did not fit into the metadata.
	if i < 0 {
		return s.checkOverflow(ctx, t, p)
	}
	// A receipt with only a name is a note from an earlier task, which lost records for this table but could not mark
	// it, because the table had not been created yet.
	if p.receipts[i].isNameOnly() {
		t.markIncomplete(lossSkipped, fmt.Sprintf("records of %s were skipped or deleted before the table existed",
			p.TopicPartition))
		return nil
	}
	if t.receipt().continues(p.receipts[i]) {
		return nil
	}
	// The partition's last owner may have committed since the table was loaded.
	if err := t.load(ctx); err != nil || t.receipt().continues(p.receipts[i]) {
		return err
	}
	return t.failOrMarkDropped(p)
}

func (t *table) failOrMarkDropped(p *resumption) error {
	return t.failOrMark(lossDropped, fmt.Sprintf("the table that had the records of %s before offset %d was dropped, "+
		"renamed or restored to an earlier state", p.TopicPartition, p.Offset))
}

// checkStart looks for missing records before a partition's starting offset in the cases that receipts do not cover: a
// table that is new to the connector, or an offset that the sink did not commit.
func (s *sink) checkStart(ctx context.Context, p *resumption) error {
	passed, err := s.countOffsets(ctx, p.TopicPartition, p.LogStart, p.Offset)
	if err != nil {
		return err
	}
	// Tools leave the metadata empty, so the sink has committed this offset and has read the earlier records. Only a
	// table that was added to the config since then can lack them.
	if passed > 0 && p.Metadata != "" {
		return s.checkEmptyTables(ctx, p)
	}
	// There is no gap if the sink has committed the offset itself, or if no record precedes the start.
	if p.Metadata != "" || max(p.Offset, p.LogStart) <= 0 {
		return nil
	}
	// A tool has set or removed the offset, so only the tables show how far the connector had read.
	tables, err := s.destinationsOf(ctx, p.Topic)
	if err != nil && s.upserts == nil && p.Offset < 0 && !errors.Is(err, iceberg.ErrUnavailable) && ctx.Err() == nil {
		// This is usually a new connector, and appends have no other need to list the catalog.
		s.env.Log.Warn("cannot check the tables for deleted records", "partition", p.TopicPartition, "error", err)
		return nil
	}
	if err != nil {
		return err
	}

	// With routing, each table gets only some of the records, so the highest stored offset counts for all tables.
	var read int64
	for _, t := range tables {
		if err := t.refresh(ctx); err != nil {
			return err
		}
		read = max(read, t.offsets.Partitions[p.key].Next)
	}
	// If the tables end at 10, the log starts at 30 and the group is at 50, then retention has deleted 10 to 29, and
	// the tool has skipped 30 to 49.
	skipped, skippedErr := s.countOffsets(ctx, p.TopicPartition, max(read, p.LogStart), p.Offset)
	deleted, deletedErr := s.countOffsets(ctx, p.TopicPartition, read, p.LogStart)
	if err := errors.Join(skippedErr, deletedErr); err != nil {
		return err
	}
	for _, t := range tables {
		// A table with snapshots but no stored offsets may have been filled by Apache's sink, which also commits group
		// offsets without metadata. Continuing where that sink stopped leaves no gap.
		takenOver := t.offsets.Sequence == 0 && !t.isEmpty()
		switch {
		case takenOver:
		case skipped > 0:
			t.markIncomplete(lossOffsets, fmt.Sprintf("the connector's offset of %s was set to %d, so the table "+
				"lacks the earlier records from offset %d on", p.TopicPartition, p.Offset, max(read, p.LogStart)))
		// Records that were deleted before the connector had read anything do not count as a loss.
		case read > 0 && deleted > 0:
			t.markIncomplete(lossDeleted, deletedCause(p.TopicPartition, read, p.LogStart))
		}
	}
	return nil
}

// countOffsets returns the number of offsets in [from, to). It leaves out ranges that a restore of the cluster has
// jumped over, because they contain no records.
func (s *sink) countOffsets(ctx context.Context, tp connect.TopicPartition, from, to int64) (int64, error) {
	if counter, ok := s.task.(connect.OffsetCounter); ok {
		return counter.CountOffsets(ctx, tp, from, to)
	}
	return max(0, to-from), nil
}

// checkEmptyTables marks the tables that should get every record, but are empty although the connector has already read
// records of the partition.
func (s *sink) checkEmptyTables(ctx context.Context, p *resumption) error {
	// If no table has a receipt, the earlier records produced no rows; for example, they were all tombstones.
	madeNoRows := p.audited && len(p.receipts) == 0
	// With routing, a table may be empty simply because no record was meant for it.
	if !s.router.broadcasts() || madeNoRows {
		return nil
	}
	for _, t := range s.router.static {
		// checkReceipt has already judged an empty table that has a receipt.
		if !t.isEmpty() || slices.ContainsFunc(p.receipts, t.receipt().hasSameName) {
			continue
		}
		// Another task may have committed since the table was loaded.
		if err := t.load(ctx); err != nil {
			return err
		}
		cause := fmt.Sprintf("it was empty when the connector continued at offset %d of %s, so it lacks the "+
			"earlier records", p.Offset, p.TopicPartition)
		// This does not fail the task: the table may be new to the connector, or a filter may have dropped all records.
		if t.isEmpty() {
			t.markIncomplete(lossOffsets, cause)
		}
	}
	return nil
}

func (t *table) isEmpty() bool { return t.meta == nil || len(t.meta.Metadata.Snapshots) == 0 }

// destinationsOf returns the tables to which an unknown record of a topic may belong.
func (s *sink) destinationsOf(ctx context.Context, topic string) ([]*table, error) {
	if s.router.dynamic {
		return s.tablesOf(ctx, topic)
	}
	return s.router.static, nil
}

// Deleted handles records that were deleted before the task had read them. In append mode it marks the tables and does
// not fail the task: the existing rows are still correct, and retention would delete more records while the task waited
// for the user.
func (s *sink) Deleted(ctx context.Context, gap connect.Gap) error {
	// In upserts, a lost change leaves a wrong row, so Missing fails the task by default.
	if s.upserts != nil {
		return s.upserts.Missing(ctx, gap)
	}
	tables, err := s.destinationsOf(ctx, gap.Topic)
	if err != nil {
		return err
	}
	for _, t := range tables {
		if err := t.refresh(ctx); err != nil {
			return err
		}
		// The table can be ahead of the group's offset, and then already has a part of the gap.
		if from := max(gap.From, s.storedOffset(t, gap.TopicPartition)); from < gap.To {
			t.markIncomplete(lossDeleted, deletedCause(gap.TopicPartition, from, gap.To))
		}
	}
	return s.storeLosses(ctx)
}

func deletedCause(tp connect.TopicPartition, from, to int64) string {
	return fmt.Sprintf("offsets %d to %d of %s were deleted before the sink had read them", from, to-1, tp)
}

// Skipped marks the tables that may lack a skipped record. The record has not been routed, so any table of its topic
// may be affected.
func (s *sink) Skipped(record connect.Origin) {
	// The record's table may not be open yet, which markPendingSkips handles.
	if _, waits := s.unmarked[record.Topic]; !waits && s.upserts != nil && s.router.dynamic {
		s.unmarked[record.Topic] = record
	}
	for _, t := range s.tables {
		mayBelong := !s.router.dynamic || t.hasReceived(record.Topic)
		if mayBelong && record.Offset >= s.storedOffset(t, record.TopicPartition) {
			t.markSkipped(record)
		}
	}
}

// markPendingSkips marks the tables that were not open when a record of their topic was skipped, as after a restart. If the
// topic has no table yet, the record stays in s.unmarked until a table exists.
func (s *sink) markPendingSkips(ctx context.Context) error {
	for topic, record := range s.unmarked {
		tables, err := s.tablesOf(ctx, topic)
		if err != nil && !s.concernsOneTable(err) {
			return err
		}
		// tablesOf goes by offsets, so it misses a table that was created for the topic and has no commit yet.
		for _, t := range s.tables {
			if len(t.offsets.Partitions) == 0 && s.originTopic(t.meta) == topic {
				tables = append(tables, t)
			}
		}
		for _, t := range tables {
			if record.Offset >= s.storedOffset(t, record.TopicPartition) {
				t.markSkipped(record)
			}
			delete(s.unmarked, topic)
		}
	}
	return nil
}

// storedOffset returns the offset before which a table has the records of a partition.
func (s *sink) storedOffset(t *table, tp connect.TopicPartition) (next int64) {
	if p := s.resumed[tp]; p != nil {
		return t.offsets.Partitions[p.key].Next
	}
	// The topic's ID is not known yet.
	for key, m := range t.offsets.Partitions {
		if partitionOfKey(key) == tp {
			next = max(next, m.Next)
		}
	}
	return next
}

// tablesWithReceipts returns the tables that can have a receipt for a partition, ordered by name. In a sink for a whole
// database, this is usually one table out of hundreds.
func (s *sink) tablesWithReceipts(p *resumption) (tables []*table) {
	var names []string
	for name, t := range s.tables {
		_, written := t.offsets.Partitions[p.key]
		if written || len(t.losses) > 0 || slices.ContainsFunc(p.receipts, receipt{Name: t.nameHash}.hasSameName) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	for _, name := range names {
		tables = append(tables, s.tables[name])
	}
	return tables
}

// OffsetMetadata returns the receipts that the worker commits with the group's offset of a partition.
func (s *sink) OffsetMetadata(tp connect.TopicPartition) string {
	// The tally is a checksum of the names of the partition's tables. It reveals a dropped table if there are too many
	// tables for a receipt each.
	p := s.resumed[tp]
	s.advanceTally(p)
	for _, t := range s.tablesWithReceipts(p) {
		// Until a loss is stored as a property of the table, the next task must be able to detect it again. A table
		// that does not exist yet gets a receipt with only its name for that. In the other cases, the metadata or the
		// receipt that revealed the loss stays as it is.
		if len(t.losses) > 0 && t.meta == nil && !slices.ContainsFunc(p.receipts, t.receipt().hasSameName) {
			p.put(t.receipt())
			p.audited = true
		}
		if len(t.losses) > 0 && !p.audited && s.router.broadcasts() {
			return p.Metadata
		}
		if len(t.losses) > 0 || t.meta == nil {
			continue
		}
		current := t.receipt()
		if _, written := t.offsets.Partitions[p.key]; written || slices.ContainsFunc(p.receipts, current.hasSameName) {
			p.put(current)
		}
	}
	p.audited = true
	return p.format()
}
