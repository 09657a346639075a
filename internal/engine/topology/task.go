package topology

import (
	"errors"
	"sync/atomic"
)

// This file has the two interfaces between an application's code and the runtime. The streams library and SQL implement
// Task, which the runtime calls with records, watermarks and the wall time. A Task acts only through its Context. The
// runtime can therefore commit its outputs, state and input offsets in one transaction, and after an abort discard the
// Task and open a new one.

// MaxBatch is the maximum number of records in a call of Task.Process.
const MaxBatch = 1024

// MaxSaved is the maximum number of bytes for Context.Save. They are stored in the metadata of a committed offset,
// whose size brokers limit.
const MaxSaved = 1024

// AllPartitions makes Context.EmitTo write a record to every partition.
const AllPartitions int32 = -1

// A Record is a Kafka record. A nil key or value is null, and differs from an empty one.
type Record struct {
	Key, Value []byte
	Headers    []Header
	// Time is the event time of an input record, and becomes the timestamp of an emitted one.
	Time int64
	// Timestamp and Offset are the record's timestamp and offset in the input topic. They are ignored in emitted
	// records.
	Timestamp, Offset int64
	// Written is the timestamp of the record in a user topic from which this record derives, or less if that is not
	// known. It differs from Time if the application takes times from the values.
	Written int64
}

// A Header is a record header.
type Header struct {
	Key   string
	Value []byte
}

// A Task processes one partition number of a sub-topology. An error from any method discards all
// work since the last commit, and stops the application.
type Task interface {
	// Process handles consecutive records of Subtopology.Inputs[input]. Inputs are merged by time: the
	// next record is the oldest of the inputs' first records, and the lower index wins a tie. The task
	// may overwrite the slice, and must not retain it. It must not modify the bytes.
	Process(input int, batch []Record) error
	// Advance raises the watermark of an input: later records should have at least this time. The call follows the
	// batch that raised the watermark. A task that has just been opened first gets the committed watermarks again. In a
	// bounded run every input reaches End.
	Advance(input int, watermark int64) error
	// Tick passes the wall time, about every 100 ms.
	Tick(now int64) error
	// Flush precedes each commit. The task writes the dirty entries of its caches to the stores, and may
	// emit records. It may keep the entries cached.
	Flush() error
	// Close releases the task. It must not use the Context, and uncommitted work is discarded.
	Close()
}

// A LossObserver is a Task that wants to know when an input or a changelog has lost records that the task may have
// used, as after an unclean leader election.
type LossObserver interface {
	Lost(cause string)
}

// A Background is a Task with steps that work on other goroutines, such as calls of a service. These steps keep their
// unfinished records in stores, so a commit does not wait for them.
type Background interface {
	// Collect emits some of the results that are ready, and reports whether there were any. Context.Wake announces them.
	Collect() (bool, error)
	// Accepts reports whether Process may get records of an input now.
	Accepts(input int) bool
	// Busy reports whether there are unfinished records.
	Busy() bool
	// Unfinished returns the lowest offset of the input records that have caused unfinished records, or End.
	Unfinished(input int) int64
}

// An Origin is the input record that has caused an emitted record.
type Origin struct {
	// Offset is -1 if the passing of time was the cause.
	Offset int64
	Input  int32
	// Detail is for the task's own use, and Bytes is the memory that it keeps alive.
	Bytes  int32
	Detail any
}

// A Rejecter is a Task that can go on without a record that the broker has rejected. Only such a task may call
// Context.EmitFor and Context.EmitNamed.
type Rejecter interface {
	// Reject reports, before the commit, that a topic has not taken a record through a fault of the record, such as its
	// size. The task may emit other records instead.
	Reject(origin Origin, topic string, cause error) error
	// Skip takes the place of Process for a record that has caused a Fault in an earlier attempt.
	Skip(input int, r *Record, cause error) error
}

// A Fault is a failure to store the effect of one of the records since the last commit. If the task is a Rejecter, the
// runtime searches for that record.
type Fault struct{ Err error }

func (f Fault) Error() string { return f.Err.Error() }
func (f Fault) Unwrap() error { return f.Err }

// ErrNoTopic marks the error of Context.EmitNamed for a name that is no topic which a task may write.
var ErrNoTopic = errors.New("invalid output topic")

// A Context connects a task to its stores and outputs. All that a task does between two commits takes
// effect atomically. Methods copy the bytes that they get, so the caller can reuse its buffers.
type Context interface { //nolint:interfacebloat // it is all that a task can do, and has one implementation
	// Partition returns the task's partition number.
	Partition() int32
	// InputTopic returns the full name of the topic of an input.
	InputTopic(input int) string
	// Store returns a store of the sub-topology, or a global store, which is read-only. It returns nil
	// for any other name.
	Store(name string) Store

	// Emit writes a record to Subtopology.Outputs[output], in the partition given by the murmur2 hash of
	// its key. Records with a null key go to the task's partition number modulo the partition count.
	Emit(output int, r *Record) error
	// EmitBy is like Emit, but hashes partitionKey instead of the record's key.
	EmitBy(output int, r *Record, partitionKey []byte) error
	// EmitTo writes a record to the given partition, or to AllPartitions.
	EmitTo(output int, r *Record, partition int32) error
	// EmitFor is like EmitBy. If the broker rejects the record, the task's Reject gets origin.
	EmitFor(output int, r *Record, partitionKey []byte, origin Origin) error
	// EmitNamed is like EmitFor, for any user topic that exists.
	EmitNamed(topic string, r *Record, partitionKey []byte, origin Origin) error
	// CheckTopic returns the error that EmitNamed would return for a name.
	CheckTopic(topic string) error
	// Advance sets the watermark of an output to a repartition topic, and does nothing for a user topic.
	// It is sent at the next commit, after the records. Readers get the lowest watermark of all writers.
	// Once all inputs have reached End, all outputs do so too; but where sub-topologies form a cycle, a
	// task must pass End on as soon as the inputs that feed the output have reached it.
	Advance(output int, watermark int64)

	// Observe reports the event time of a record, for an input with Input.Observed.
	Observe(input int, time int64)
	// Now returns the wall time as of the current call of the task.
	Now() int64
	// Plausible reports whether a time is at most an hour ahead of the wall time, as brokers require by default.
	Plausible(time int64) bool
	// Save sets up to MaxSaved bytes that are stored with each commit, such as the stream time of each
	// operator. Saved returns them, also in a task that was opened later; at first they are empty.
	Save(state []byte) error
	Saved() []byte

	// CacheBytes returns the memory that the task's caches may use in all. It changes as tasks come and go.
	CacheBytes() int64
	// Interrupt returns a flag that is set when a shutdown cannot wait any longer for the current call of the task. The
	// call should then return an error with context.Canceled.
	Interrupt() *atomic.Bool
	// Wake asks for a call of Background.Collect. Any goroutine may call it, also after the task has been closed.
	Wake()
	// Report logs a failure that the task retries. It is as safe to call as Wake.
	Report(err error)
	// Late counts records that were dropped because they were late.
	Late(n int64)
	// Corrected counts late records that were applied to a closed window.
	Corrected(n int64)
	// Bad counts a record that could not be processed and was skipped. The last cause is reported.
	Bad(cause error)
	// Ignored counts a tombstone that was dropped by a step that has no use for it.
	Ignored()
	// Unprovoked notes that something other than an input record, such as a timer, has changed the state. No record is
	// then blamed for a Fault before the next commit.
	Unprovoked()
}
