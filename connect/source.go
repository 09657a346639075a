package connect

import (
	"context"
	"encoding/json"
)

// SourcePartition identifies an independent stream of a source, such as a file or a table. It is
// a JSON object with sorted members, so equal partitions are equal strings.
type SourcePartition string

// NewSourcePartition returns the partition with these members. It panics if one of them cannot be
// encoded as JSON.
func NewSourcePartition(members map[string]any) SourcePartition {
	text, err := json.Marshal(members)
	if err != nil {
		panic("connect: invalid source partition: " + err.Error())
	}
	return SourcePartition(text)
}

// Position is the place from which a source resumes. The zero value means that there is none.
type Position struct {
	Partition SourcePartition
	// Offset must encode with encoding/json as an object whose members are not arrays or objects.
	// It is encoded only when it is committed, so it must not change after it has been passed to
	// the worker. A nil Offset deletes the stored one.
	Offset any
}

// SourceRecord is a record that a source emits.
type SourceRecord struct {
	Record
	// Position is where the source resumes once this record and all earlier ones are in Kafka.
	Position Position
	// Done, if set, is called once when the outcome is known, unless Emit returns an error. A nil
	// error means that the record was acknowledged (with exactly-once delivery: that its
	// transaction was committed), or that it was dropped, in which case at.Offset is -1. Done
	// runs on a goroutine of the worker, or within Emit. It must not block, call the SourceTask, or
	// take a lock that the source holds while it calls Emit or Commit.
	Done func(at Origin, err error)
	// Rejected, if set, receives an error that concerns only this record, such as a failed
	// transform or its size. It is for a source that can return the error to the record's sender:
	// errors.tolerance does not apply, Done is not called, and Emit returns nil. Rejected runs
	// within Emit, under the same rules as Done, and may change Position.
	Rejected func(err error)
	// AllPartitions writes a copy of the record to every partition of its topic. It is for a record that
	// concerns all keys, such as a truncate event. Done then reports the copy in the last partition.
	AllPartitions bool
	// NeedsKey, if set, is Rejected for one more error, which otherwise fails the task: the record has no
	// key after its transforms, and its topic needs one because it is compacted. To find that out, Emit may
	// wait for the acknowledgements of all earlier records.
	NeedsKey func(err error)
	// NeedsTopic, if set, is Rejected for only one error: the record's topic cannot be created, because
	// its name collides with that of another topic.
	NeedsTopic func(err error)
	// NeedsHistory means that the record lacks values that only earlier records have. Before it is written, its topic
	// is changed to keep all records instead of being compacted. If that is denied, it is an error of the record.
	NeedsHistory bool
	// TopicPartitions, if set, is how many partitions the topic of a record with a Partition should have. A missing
	// topic is created with that many. If the topic lacks the record's partition, the task fails.
	TopicPartitions int32
}

// PartitionsHeader is the header that each copy of a record for all partitions has, if there are several.
// Its value is their number, in decimal digits.
const PartitionsHeader = "__ottla.partitions"

// SourceTask is the worker's side of a running source task. Its methods are safe for concurrent
// use.
type SourceTask interface {
	// Offset decodes the committed offset of a partition into v with encoding/json, and reports
	// whether there is one.
	Offset(ctx context.Context, partition SourcePartition, v any) (found bool, err error)

	// Emit transforms, converts and produces a record. It does not wait for the acknowledgement,
	// but blocks while the task's buffer is full. The source must return if Emit fails. Emit does
	// not retain r itself, but may change its fields. The key, the value and the headers may be
	// plain Go values; see [Normalizer].
	Emit(ctx context.Context, r *SourceRecord) error

	// Advance moves the position without a record. It takes effect after all earlier records.
	Advance(p Position)

	// Commit waits until all earlier records are acknowledged and their positions are stored. The
	// worker also commits periodically and when the task stops.
	Commit(ctx context.Context) error

	// OnCommit registers a function that receives each position after it has been stored, so that
	// the source can release what precedes it. The function must not block.
	OnCommit(f func(Position))

	// Reject reports input that cannot become a record, such as a malformed row; where describes
	// it for the user. If errors.tolerance allows it, Reject logs and counts the error and
	// returns nil. Otherwise it returns the error with which the source must end.
	Reject(where string, cause error) error
}

// Connected reports that a source with [Connector.Connects] has reached its system. Further calls have no effect.
func Connected(task SourceTask) {
	if worker, ok := task.(interface{ Connected() }); ok {
		worker.Connected()
	}
}
