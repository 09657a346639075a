package topology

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
	// Partitions returns the partition count of an output.
	Partitions(output int) int32
	// Advance sets the watermark of an output to a repartition topic, and does nothing for a user topic.
	// It is sent at the next commit, after the records. Readers get the lowest watermark of all writers.
	// Once all inputs have reached End, all outputs do so too; but where sub-topologies form a cycle, a
	// task must pass End on as soon as the inputs that feed the output have reached it.
	Advance(output int, watermark int64)

	// Observe reports the event time of a record, for an input with Input.Observed.
	Observe(input int, time int64)
	// StreamTime returns the highest time of the task's records before the current batch, or Start. It
	// is stored with each commit.
	StreamTime() int64
	// Now returns the wall time as of the current call of the task.
	Now() int64
	// Save sets up to MaxSaved bytes that are stored with each commit, such as the stream time of each
	// operator. Saved returns them, also in a task that was opened later; at first they are empty.
	Save(state []byte) error
	Saved() []byte

	// CacheBytes returns the memory that the task's caches may use in all. It changes as tasks come and go.
	CacheBytes() int64
	// RequestCommit asks for a commit soon after the current call.
	RequestCommit()
	// Late counts records that were dropped because they were late.
	Late(n int64)
	// Corrected counts late records that were applied to a closed window.
	Corrected(n int64)
	// Bad counts a record that could not be processed and was skipped. The last cause is reported.
	Bad(cause error)
}
