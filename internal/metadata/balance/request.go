package balance

import (
	"encoding/json"

	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/metadata/image"
)

// This file defines the messages between Ottla's tools and the controller's balancer. Kafka's
// AlterPartitionReassignments says only where replicas should go. The controller assumes that an operator has chosen
// these brokers, and pins the partition, so that the balancer does not undo the choice. A tool that has merely picked
// some broker for a third replica must be able to say so, which it does with an Intent.

// An Intent adds instructions to a reassignment request. Kafka's tools send no Intent, so their partitions are pinned.
type Intent struct {
	// Computed is set if a program has chosen the brokers, as for a new replication factor. The partitions are then
	// neither pinned nor unpinned.
	Computed bool `json:"computed,omitempty"`
	// Unpin releases the partitions to the balancer, instead of reassigning them.
	Unpin bool `json:"unpin,omitempty"`
	// Throttles are the configs that the controller removes when the moves have ended.
	Throttles []Throttle `json:"throttles,omitempty"`
}

// Tags are the tagged fields of a request or response, as in kmsg.Tags.
type Tags interface {
	Set(tag uint32, value []byte)
	Each(func(tag uint32, value []byte))
}

// AddTo adds the intent to tagged fields.
func (i Intent) AddTo(tags Tags) {
	value, _ := json.Marshal(i) // strings and booleans cannot fail to encode
	tags.Set(ottlatag.ReassignIntent, value)
}

// ReadIntent returns the intent in tagged fields. It ignores a value that does not decode, because another client might
// use the tag number for its own purpose.
func ReadIntent(tags Tags) (intent Intent, found bool) {
	tags.Each(func(tag uint32, value []byte) {
		if tag == ottlatag.ReassignIntent {
			found = json.Unmarshal(value, &intent) == nil
		}
	})
	if !found {
		return Intent{}, false
	}
	return intent, true
}

// Kafka's configs for throttled moves (KIP-73 and KIP-113).
const (
	LeaderReplicasKey   = "leader.replication.throttled.replicas"
	FollowerReplicasKey = "follower.replication.throttled.replicas"
	LeaderRateKey       = "leader.replication.throttled.rate"
	FollowerRateKey     = "follower.replication.throttled.rate"
	DirRateKey          = "replica.alter.log.dirs.io.max.bytes.per.second"
)

// A Throttle names a throttle config on a topic or a broker.
type Throttle struct {
	Resource string `json:"resource"` // a topic's name or a broker's ID
	Key      string `json:"key"`
}

// ConfigResource returns the topic or broker. ok is false unless t names a throttle config of a topic or a single
// broker, so that an Intent cannot make the controller remove any other config.
func (t Throttle) ConfigResource() (res image.ConfigResource, ok bool) {
	switch t.Key {
	case LeaderReplicasKey, FollowerReplicasKey:
		return image.ConfigResource{Type: image.TopicConfig, Name: t.Resource}, true
	case LeaderRateKey, FollowerRateKey, DirRateKey:
		return image.ConfigResource{Type: image.BrokerConfig, Name: t.Resource}, t.Resource != ""
	}
	return res, false
}

// DescribeOperation is the operation (package operation) that returns a View. Its request is empty.
const DescribeOperation = "placement.describe"

// A View holds the balancer's state that Kafka's requests do not show, so that a client can predict its moves.
type View struct {
	Enabled bool     `json:"enabled"` // ottla.rebalance.enable
	Tracked bool     `json:"tracked"`
	Brokers []Broker `json:"brokers"`
	// Pins has the pin of each partition, for the topics that have any.
	Pins map[string][]Pin `json:"pins,omitempty"`
	// Elastic has the topics whose number of replicas follows the number of brokers. It is nil for Apache Kafka.
	Elastic map[string]bool `json:"elastic"`
	// MinInsyncUnstated is set if the cluster has no stated min.insync.replicas, although it may list a value.
	MinInsyncUnstated bool `json:"min_insync_unstated,omitempty"`
	// Repairs has the reasons of the running repairs, by the partition's name.
	Repairs map[string]Reason `json:"repairs,omitempty"`
}
