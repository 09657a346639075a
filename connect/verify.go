package connect

import "context"

// A Verification is the worker's side of [Connector.Verify]. Its functions may be called from one goroutine at a time.
type Verification struct {
	// Repair is set if the connector should also correct the differences that it finds.
	Repair bool

	// Partitions lists the partitions of topics. It leaves out a topic that does not exist.
	Partitions func(ctx context.Context, topics ...string) ([]PartitionRange, error)
	// Read calls each for the committed records of a range, after the converters, and for a sink also after the
	// transforms. It returns the number of records that those have rejected.
	Read func(ctx context.Context, offsets PartitionRange, each func(*SinkRecord) error) (rejected int64, err error)
	// CountOffsets, if set, returns the size of a range without the offsets that a restore or a failover has skipped.
	CountOffsets func(ctx context.Context, offsets PartitionRange) (int64, error)

	// Topics are those that a sink reads.
	Topics []string
	// AwaitCommit waits until a sink has committed the records that its topics have now, unless it stops making
	// progress. It returns the committed offsets, and how many of those records the sink has not reached.
	AwaitCommit func(ctx context.Context) (committed map[TopicPartition]int64, behind int64, err error)
	// PrecedesStart, if set, reports whether a record is from before the offset at which a sink was started. The sink has
	// left it out, and later records repeat the rows that still exist.
	PrecedesStart func(Origin) bool
	// RoutedTopics returns the topics that a sink's records have after its transforms. It may have to read them all.
	RoutedTopics func(ctx context.Context) ([]string, error)
	// RouteTopic returns the topic that a sink's transforms give to an empty record of a topic.
	RouteTopic func(topic string) string
	// OtherWriters returns the other connectors of the worker's group that write each table, even if they are stopped.
	// A repair would delete or overwrite their rows. It is nil in a call of [Connector.Writes].
	OtherWriters func(ctx context.Context, tables []TableRef) (map[TableRef][]string, error)

	// Tables are those that a source captures.
	Tables []string
	// ReadTable has the source's running task read a table. The topic then has all changes that the read has seen.
	ReadTable func(ctx context.Context, read TableRead) error
	// ReadTables is quicker for several tables. It reads one after another in any order, and returns the error of each.
	ReadTables func(ctx context.Context, reads []TableRead) []error
}

// A TableRef identifies a table, however a config spells the address of its database.
type TableRef struct {
	// Database is a text that two connections have in common only if they reach the same database.
	Database     string
	Schema, Name string
}

// A PartitionRange is the offsets of a partition from Start to before End.
type PartitionRange struct {
	TopicPartition
	TopicID    [16]byte // as in Assignment
	Start, End int64
}

// A TableRead is a read of a captured table, during which the source goes on writing changes.
type TableRead struct {
	Table string
	// Start is called before the read, with the table's topic and an estimate of its rows.
	Start func(topic string, rows int64) error
	// Each gets the record of each row as a reader of the topic would, and decides whether it is written. A row that
	// changes during the read may be left out.
	Each func(r *SinkRecord) (write bool, err error)
	// RemoveGone also deletes the keys of the topic that the table lacks.
	RemoveGone bool
}

// A Comparison is the result of [Connector.Verify] for one table.
type Comparison struct {
	Table  string
	Topics []string

	// These count keys. The copy is the topic of a source, or the table of a sink.
	Equal     int64
	Missing   int64 // from the copy
	Extra     int64 // in the copy
	Different int64
	Changing  int64 // not settled, because they have changed during the comparison
	// Keys are some of the keys that differ.
	Keys []KeyDifference

	// Pending is the number of records that a sink had yet to write.
	Pending int64
	// Limits say what could not be compared. A table with a limit does not count as equal.
	Limits []string
	// Repaired is set if the connector has corrected differences. The worker then compares again.
	Repaired bool
	// Advice explains differences, or names what corrects those that the connector cannot.
	Advice []string
}

// A KeyDifference is a key whose row is wrong in a copy.
type KeyDifference struct {
	Key     string   // for people
	Kind    string   // "missing", "extra", "duplicate" or "different"
	Columns []string // whose values are different
}
