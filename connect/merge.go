package connect

import (
	"context"
	"time"
)

// MergingSink is a sink that may need the records of all partitions in one order, because a later
// record replaces an earlier one of another partition.
type MergingSink interface {
	Sink
	// Merger returns nil if the sink's configuration needs no such order. Otherwise the connector
	// must have one task, because a task waits for partitions that it does not own.
	Merger() Merger
}

// A Merger orders the records of a task. Of the next records of all partitions, the worker passes
// the one with the lowest time to Put. If a partition has no next record, it first makes sure that
// the partition still had none shortly after the record was written, which delays it by up to a second.
//
// The worker calls a Merger and its sink from one goroutine at a time.
type Merger interface {
	// Time returns the time of a record, in nanoseconds. It is called once for each record, in
	// offset order within each partition, before Put gets the record.
	Time(r *SinkRecord) int64
	// Missing reports offsets that the task skips. An error fails the task.
	Missing(ctx context.Context, gap Gap) error
	// CaughtUp reports that Put has had all records that were written before a time.
	CaughtUp(at time.Time)
}

// A Gap is a range of offsets without records.
type Gap struct {
	TopicPartition
	From, To int64 // To is not in the range; From is 0 if the task started at the start of the log
	// Deleted is set if the offsets were before the start of the log. Otherwise compaction has
	// removed their records, or their transactions were aborted.
	Deleted bool
}
