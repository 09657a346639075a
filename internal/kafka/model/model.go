// Package model defines the IDs, offsets and epochs that all other packages share. It has only
// types, their text forms and Kafka's rules for names, and imports no other Ottla package, so any
// package may import it.
//
// The types are distinct so that the compiler rejects mixing, for example, an offset with a file
// position or an epoch with a version.
//
// To run the main tests of this package:
//
//	go test ./internal/kafka/model ./internal/storage
package model

import (
	"cmp"
	"fmt"
	"strconv"
)

// NodeID identifies a broker, controller or combined node. It is Kafka's node.id. Valid IDs are >=
// 0.
type NodeID int32

// NoNode means no node, for example as the leader of an offline partition.
const NoNode NodeID = -1

// ClusterID identifies a cluster. Kafka's tools generate a UUID, but any string is valid, and
// container setups often use a plain word, so it is stored verbatim. It is "" if the cluster is
// unknown.
type ClusterID string

// String returns the ID unchanged.
func (id ClusterID) String() string { return string(id) }

// Offset is a record's position in a partition, from 0. It is never reused and never changes.
type Offset int64

// NoOffset means an unknown offset, which is -1 in Kafka's protocol.
const NoOffset Offset = -1

// Epoch is a leader epoch. It increases whenever the leader of a partition may have changed. For
// the metadata quorum it is the Raft term.
type Epoch int32

// NoEpoch means an unknown epoch, which is -1 in Kafka's protocol.
const NoEpoch Epoch = -1

// BrokerEpoch is the metadata offset of a broker's registration record. It identifies one
// incarnation of the broker.
type BrokerEpoch int64

// TopicPartition identifies a partition by topic name.
type TopicPartition struct {
	Topic     string
	Partition int32
}

// String returns topic-partition, which is also the name of the partition's directory.
func (tp TopicPartition) String() string { return tp.Topic + "-" + strconv.Itoa(int(tp.Partition)) }

// Compare orders partitions by the topic's name, and then by their number.
func (tp TopicPartition) Compare(other TopicPartition) int {
	return cmp.Or(cmp.Compare(tp.Topic, other.Topic), cmp.Compare(tp.Partition, other.Partition))
}

// TopicIDPartition identifies a partition by topic ID. Unlike a TopicPartition, it never refers to
// a recreated topic with the same name.
type TopicIDPartition struct {
	ID        UUID
	Partition int32
}

// String returns id:partition.
func (tp TopicIDPartition) String() string { return fmt.Sprintf("%s:%d", tp.ID, tp.Partition) }

// Compare orders partitions by topic ID, and then by number.
func (tp TopicIDPartition) Compare(other TopicIDPartition) int {
	return cmp.Or(tp.ID.Compare(other.ID), cmp.Compare(tp.Partition, other.Partition))
}

// Producer is the ID and epoch of an idempotent or transactional producer. ID -1 means a
// non-idempotent producer, which has no sequence numbers.
type Producer struct {
	ID    int64
	Epoch int16
}

// NoProducer is the Producer of non-idempotent batches.
var NoProducer = Producer{ID: -1, Epoch: -1}

// Names of Kafka's internal topics.
const (
	MetadataTopic   = "__cluster_metadata"
	OffsetsTopic    = "__consumer_offsets"
	TxnTopic        = "__transaction_state"
	ShareStateTopic = "__share_group_state"
)

// TierTopic names the internal topic that lists the remote segments of tiered partitions.
const TierTopic = "__ottla_tier"

// IcebergTopic holds the namespaces and tables of the Iceberg catalog.
const IcebergTopic = "__ottla_iceberg"

// StandbyTopic holds the checkpoints of the cluster's standbys.
const StandbyTopic = "__ottla_standby"

// RegistryIDsPrefix, followed by the name of a schema registry's topic, names the topic in which that
// registry records the highest schema IDs that it has assigned. MirrorMaker does not copy a topic that
// starts with two underscores; a copy would make the other cluster's registry report a loss.
const RegistryIDsPrefix = "__ottla_registry_ids-"

// InternalTopic reports whether a topic belongs to a coordinator, and is marked as internal in Metadata
// responses.
func InternalTopic(name string) bool {
	return name == OffsetsTopic || name == TxnTopic || name == ShareStateTopic || name == TierTopic
}
