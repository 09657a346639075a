package api

import (
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/balance"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/metadata/image"
)

// This file has the layout of the topics that a broker creates for itself on their first use.

// The layout of model.TierTopic, which lists the segments in tiered storage. Its own segments are small, because the
// active segment is never compacted, and a coordinator reads all of it when it loads.
const (
	tierPartitions   = 8
	tierSegmentBytes = 2 << 20
)

// internalTopic applies this node's settings for an internal topic to a creation request. It leaves any other topic
// unchanged.
func internalTopic(c *config.Config, img *image.Image, t *kmsg.CreateTopicsRequestTopic) {
	var configs [][2]string
	statesMinimum := false
	switch t.Topic {
	case model.OffsetsTopic:
		t.NumPartitions = c.Int(config.OffsetsTopicNumPartitions)
		setFactor(c, img, t, config.OffsetsTopicReplicationFactor)
		configs = [][2]string{
			{"cleanup.policy", "compact"},
			{"compression.type", "producer"},
			{"segment.bytes", itoa(c.Int(config.OffsetsTopicSegmentBytes))},
		}
	case model.TxnTopic:
		t.NumPartitions = c.Int(config.TransactionStateLogNumPartitions)
		setFactor(c, img, t, config.TransactionStateLogReplicationFactor)
		statesMinimum = c.IsSet(string(config.TransactionStateLogMinISR))
		configs = [][2]string{
			{"cleanup.policy", "compact"},
			{"compression.type", "uncompressed"},
			{"min.insync.replicas", itoa(c.Int(config.TransactionStateLogMinISR))},
			{"segment.bytes", itoa(c.Int(config.TransactionStateLogSegmentBytes))},
			{"unclean.leader.election.enable", "false"},
		}
	case model.ShareStateTopic:
		// The share coordinator prunes its own log, so the topic has neither compaction nor a retention time.
		t.NumPartitions = c.Int(config.ShareCoordinatorStateTopicNumPartitions)
		setFactor(c, img, t, config.ShareCoordinatorStateTopicReplicationFactor)
		statesMinimum = c.IsSet(string(config.ShareCoordinatorStateTopicMinISR))
		configs = [][2]string{
			{"cleanup.policy", "delete"},
			{"compression.type", "producer"},
			{"min.insync.replicas", itoa(c.Int(config.ShareCoordinatorStateTopicMinISR))},
			{"retention.ms", "-1"},
			{"segment.bytes", itoa(c.Int(config.ShareCoordinatorStateTopicSegmentBytes))},
		}
	case model.TierTopic:
		t.NumPartitions = tierPartitions
		setFactor(c, img, t, config.OffsetsTopicReplicationFactor)
		configs = [][2]string{
			{"cleanup.policy", "compact"},
			{"compression.type", "producer"},
			{"min.insync.replicas", itoa(int32(t.ReplicationFactor+1) / 2)},
			{"segment.bytes", itoa(tierSegmentBytes)},
			{"unclean.leader.election.enable", "false"},
		}
	}
	for _, kv := range configs {
		if kv[0] == string(config.MinInsyncReplicas) && !statesMinimum && inheritsMinimum(c, img, t) {
			continue
		}
		entry := kmsg.NewCreateTopicsRequestTopicConfig()
		entry.Name = kv[0]
		entry.Value = &kv[1]
		t.Configs = append(t.Configs, entry)
	}
}

// setFactor gives an internal topic the replication factor of a property. If that is not set, the topic is elastic.
func setFactor(c *config.Config, img *image.Image, t *kmsg.CreateTopicsRequestTopic, key config.IntKey) {
	if c.IsSet(string(key)) {
		t.ReplicationFactor = int16(c.Int(key))
		return
	}
	t.ReplicationFactor = int16(controller.ElasticFactor(img))
	balance.RequestElastic(&t.UnknownTags)
}

// inheritsMinimum reports whether an internal topic does without a min.insync.replicas of its own. A fixed value would
// not suit an elastic topic at every size. With three replicas it is still needed if the cluster's value may be 1.
func inheritsMinimum(c *config.Config, img *image.Image, t *kmsg.CreateTopicsRequestTopic) bool {
	if !balance.RequestsElastic(&t.UnknownTags) {
		return false
	}
	return t.ReplicationFactor < defaults.FullReplicas || defaults.MinInsyncApplies(img, nil, c.StatesMinInsync())
}

func itoa(n int32) string { return strconv.FormatInt(int64(n), 10) }
