package connect

import (
	"context"
	"fmt"
)

// Origin is the position of a record in Kafka.
type Origin struct {
	TopicPartition
	Offset int64
}

// String returns the position in the form "orders-3 at offset 17".
func (o Origin) String() string { return fmt.Sprintf("%v at offset %d", o.TopicPartition, o.Offset) }

// SinkRecord is a record that a sink receives, after the converters and transforms.
type SinkRecord struct {
	Record
	Origin Origin // not affected by transforms
	Size   int    // of the key, value and headers in Kafka, in bytes

	// LeaderEpoch and Assignment.TopicID distinguish records that have the same Origin, because a
	// topic was truncated, restored or created again.
	LeaderEpoch int32
	Assignment  Assignment
}

// Assignment describes a partition from the time when it was assigned to a task.
type Assignment struct {
	TopicID [16]byte // zero if the broker is older than Kafka 3.1
	// Start is the offset at which the task started to read, or 0 if that was the start of the log.
	Start int64
}

// Sink writes records to another system. If a method fails, the worker closes the sink and opens
// a new one at the committed offsets, so records can be delivered again.
type Sink interface {
	// Put writes records, in offset order within each partition. When it returns nil they must be
	// durable, unless the sink is a BufferedSink. The sink may retain the records but not the
	// slice.
	Put(ctx context.Context, records []*SinkRecord) error
	// Close releases the sink's resources and discards anything that it has not written.
	Close() error
}

// PartialError is an error of Put that occurred after its first Written records had become durable
// or had been skipped. The worker commits their offsets, so that a sink whose writes are slow or
// not idempotent does not repeat them at every restart. It has no effect for a BufferedSink.
type PartialError struct {
	Written int
	Err     error
}

func (e PartialError) Error() string { return e.Err.Error() }
func (e PartialError) Unwrap() error { return e.Err }

// BufferedSink is a sink that holds records after Put, for example to fill a file.
type BufferedSink interface {
	Sink
	// Flush writes whatever is due. It returns, for each partition that has records that are not
	// yet durable, the offset of the first of them; the worker commits nothing beyond it. Flush is
	// called after each Put and about once a second while no records arrive.
	Flush(ctx context.Context) (pending map[TopicPartition]int64, err error)
	// Revoke discards the buffered records of partitions that the task no longer owns. Their next
	// owner reads them again.
	Revoke(partitions []TopicPartition)
}

// CommittingSink is a BufferedSink that writes in infrequent commits of its own. The worker counts its
// pending records as lag, and commits their offsets soon after Flush has stopped reporting them.
// The sink must recognize the records that it has written, because they can be delivered again.
type CommittingSink interface {
	BufferedSink
	// Commit writes all buffered records now. It is called before the task gives up partitions in a
	// rebalance, and before it stops, also after a failure. Its error is only logged, because the
	// records are delivered again.
	Commit(ctx context.Context) error
}

// SinkTask is the worker's side of a running sink task.
type SinkTask interface {
	// Reject reports a record that the sink can never write, during the call of Put that delivered
	// it. If errors.tolerance allows it, Reject logs and counts the error, writes the record to the
	// dead-letter topic, if there is one, and returns nil. Otherwise it returns an error that names
	// the record's position, which Put must return.
	Reject(ctx context.Context, r *SinkRecord, cause error) error
}
