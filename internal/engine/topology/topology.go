// Package topology is the contract between the front ends of stream processing (the streams library and persistent SQL
// queries) and the code that runs them: package runtime on a cluster, and package driver in memory. A front end
// describes its topics and stores as a Topology, and implements Task. It gets its stores and outputs from a Context.
//
// A word count, for example, has two sub-topologies. The first splits lines and writes the words to a repartition
// topic. The second reads that topic, and counts in a store. The runtime sees only these topics and stores, and none of
// the operators between them, so both front ends share one implementation of transactions, restores and rebalances.
//
// The package is pure, and works on bytes. All times are milliseconds since the epoch. One goroutine
// at a time drives a task, so a task needs no locks; different tasks may run concurrently.
//
// To run the main tests of this package:
//
//	go test ./internal/engine/driver ./streams ./internal/engine/runtime
package topology

import (
	"math"
	"strings"
)

// The first and the last watermark. No record follows End.
const (
	Start int64 = math.MinInt64
	End   int64 = math.MaxInt64
)

// A Topology describes an application. It must not change once it is in use, and must be the same on all instances of
// the application.
type Topology struct {
	Subtopologies []Subtopology
	Repartitions  []Repartition
	Globals       []Global
	// Watermarks makes the runtime call Task.Advance as time passes, and send the watermarks of
	// Context.Advance through repartition topics. Without it, the only watermark is the End of a
	// bounded run.
	Watermarks bool
	// ResetAdvice replaces the advice to run `ottla streams reset` in error messages, for an application that is reset
	// in another way.
	ResetAdvice string
	// RegroupAdvice, if not nil, replaces the advice to call Repartition on an input that has got more partitions.
	RegroupAdvice func(topic string) string
	// Contents describes the stores and repartition topics whose formats can change between deployments.
	Contents []Contents
}

// A Subtopology is the code between topics. It runs as one task for each partition number of its
// inputs. Its index in Topology.Subtopologies is not stored, so it may change between runs.
type Subtopology struct {
	Inputs  []Input // at least one; a topic is the input of at most one sub-topology, and only once
	Outputs []Output
	Stores  []StoreSpec
	// Copartitioned lists groups of indexes into Inputs that must have equal partition counts.
	// Repartition topics without a fixed count adopt the count of their group.
	Copartitioned [][]int
	// Paced is set if the tasks call functions of the user, which may be slow. They then get few records at a time.
	Paced bool
	// Open creates a task, whose stores have been restored. After an aborted transaction the task is
	// closed and opened again, so it must derive all its state from the Context.
	Open func(Context) (Task, error)
}

// An Input is a topic that a sub-topology reads.
type Input struct {
	Topic    string // the name of a Repartition if Internal is set
	Internal bool
	// Time extracts the event time of a record. If it is nil, that is the record's timestamp. A
	// negative time moves no clock, and the task decides what to do with the record.
	Time func(*Record) int64
	// Observed means that the task reports event times with Context.Observe, which saves decoding a
	// record twice. Record.Time then only orders the inputs.
	Observed bool
	// Delay is how far the watermark of a user topic stays behind the highest event time.
	Delay int64
	// Table makes even a run with a start time read this topic from its beginning, because older records are still rows
	// of the table.
	Table bool
	// Keys is how far the results depend on the partitions of a user topic's keys.
	Keys KeyUse
	// KeyGroup, if not 0, is shared by the inputs of a sub-topology whose keys meet in a step with state. One partitioner
	// must have placed all their records.
	KeyGroup int
	// Unhashed is the number of bytes at the end of a key that do not affect its partition, such as those of a window.
	Unhashed int
}

// HashedPart returns the part of a key that determines its partition.
func (in *Input) HashedPart(key []byte) []byte { return key[:max(len(key)-in.Unhashed, 0)] }

// An Output is a topic that a sub-topology writes. A user topic must exist.
type Output struct {
	Topic    string // the name of a Repartition if Internal is set
	Internal bool
	// Late selects the application's topic of late records instead of Topic. The runtime creates it with one
	// partition, and a reset deletes it.
	Late bool
}

// LateTopic returns the name of the topic of late records in the application id.
func LateTopic(id string) string { return id + "-ottla-late" }

// A Repartition is an internal topic between sub-topologies, which may form cycles. Records are
// deleted from it once they have been processed.
type Repartition struct {
	Name string
	// Partitions is the partition count. With 0, the topic takes the count of the topics that it is co-partitioned
	// with, or else the highest task count of the sub-topologies that write it.
	Partitions int32
	Configs    map[string]string // override the default topic configs
	// Like may name an input. Where the topic would take the task count of its writers, it takes that input's count.
	Like string
	// Ordered makes the readers merge the records of the writing tasks by time, and wait for a writer that is behind.
	// The reading sub-topology needs a store with StoreSpec.Held.
	Ordered bool
}

// A Global is a topic of which every instance holds all partitions in a store. It is loaded before
// any task runs, and then follows the topic independently of the tasks' time.
type Global struct {
	Topic string
	Store string
	// Entry converts a record to an entry of the store; a nil value deletes the key, and a nil key skips
	// the record. If Entry is nil, the record's key and value are stored. An error stops the application.
	Entry func(*Record) (key, value []byte, err error)
	// Open takes the place of Entry if the effect of a record depends on the store's entries.
	Open func(Store) (Loader, error)
}

// A Loader applies a record to a global store. It returns false for a record that it has to skip.
type Loader func(partition int32, r *Record) (kept bool, err error)

// A StoreSpec describes a store of which each task of a sub-topology has its own part.
type StoreSpec struct {
	Name string // unique in the topology
	// Inputs are the indexes into Subtopology.Inputs of the topics whose records reach the store. Their
	// partition count determines the partition of a key. An empty list means all inputs.
	Inputs []int
	// Unlogged stores have no changelog. They are empty whenever a task starts on an instance, and
	// keep their committed entries when a transaction is aborted.
	Unlogged bool
	// Held marks the unlogged store in which the records of ordered inputs wait if they do not fit into memory. The
	// front end does not use it.
	Held bool
	// Retention, if positive, is how long entries are needed after their time (for windows, size plus grace). The
	// changelog is then "compact,delete". The runtime deletes its records once they are older than the store's highest
	// time by Retention plus RetentionMargin.
	Retention int64
	Configs   map[string]string // override the default configs of the changelog
	// ChangelogKey and LocalKey append the changelog's key for a local key, and the reverse. Both are nil
	// if the keys are the same. They may be called concurrently.
	ChangelogKey func(dst, local []byte) []byte
	LocalKey     func(dst, logged []byte) ([]byte, error)
	// Expired, if not nil, appends the local key below which all entries have expired once the store has held an entry
	// with the given time. Restores and standbys need it: Store.Expire logs nothing, and they run no operator that
	// would call it.
	Expired func(dst []byte, time int64) []byte
}

// ChangelogTopic returns the name of a store's changelog in the application id.
func ChangelogTopic(id, store string) string { return id + "-" + store + "-changelog" }

// RepartitionTopic returns the name of a repartition topic in the application id. The topics of a
// foreign-key join end in "-topic" instead, as in Kafka Streams.
func RepartitionTopic(id, name string) string {
	if strings.HasSuffix(name, "-subscription-registration") || strings.HasSuffix(name, "-subscription-response") {
		return id + "-" + name + "-topic"
	}
	return id + "-" + name + "-repartition"
}
