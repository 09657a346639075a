package restore

import (
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/metadata/image"
)

// A restore onto fewer brokers lowers the replication factors, and min.insync.replicas must follow. A topic with three
// replicas and min.insync.replicas=2 tolerates the loss of a broker. Restored onto two brokers with the same value, it
// would reject acks=all writes during every restart. This file lowers the value, here to 1, and lists the affected
// topics for the plan.

const minInsyncKey = "min.insync.replicas"

// fitMinInsync returns min.insync.replicas for a topic whose replication factor changes.
func fitMinInsync(minInsync, oldFactor, newFactor int) int {
	if newFactor >= oldFactor {
		return minInsync
	}
	if minInsync < oldFactor {
		// The topic accepted writes with one replica down. It still does, unless it has a single replica.
		return max(1, min(minInsync, newFactor-1))
	}
	// The topic required all its replicas, and still does.
	return newFactor
}

// topicMinInsync converts a topic's own min.insync.replicas for a cluster of another size.
func (c *converter) topicMinInsync(r *record.ConfigRecord) *record.ConfigRecord {
	topic, _ := c.old.Topic(r.ResourceName)
	first, ok := topic.Partition(0)
	if !ok || r.Value == nil {
		return r
	}
	oldFactor := len(first.Replicas) - len(first.Removing)
	newFactor := c.replicationFactor(topic.Name, oldFactor)
	// __ottla_tier gets the same value as when a broker creates it.
	if topic.Name == model.TierTopic {
		return withValue(r, (newFactor+1)/2)
	}
	return withValue(r, fitMinInsync(parseMinInsync(*r.Value), oldFactor, newFactor))
}

// clusterMinInsync converts the cluster-wide min.insync.replicas for a cluster of another size. The controller copies
// that config from the properties when a cluster is created, and the copy then overrides the properties. So the new
// value starts from the new node's properties. It is still fitted, because the user may have reused the old cluster's
// properties file.
func (c *converter) clusterMinInsync(r *record.ConfigRecord) *record.ConfigRecord {
	return withValue(r, fitMinInsync(int(c.MinInsync), len(c.oldBrokers), len(c.Brokers)))
}

func withValue(r *record.ConfigRecord, value int) *record.ConfigRecord {
	changed := *r
	changed.Value = new(strconv.Itoa(value))
	return &changed
}

// parseMinInsync parses a value that the controller has validated. It returns 1 for an empty value.
func parseMinInsync(value string) int {
	n, _ := strconv.Atoi(strings.TrimSpace(value))
	return max(1, n)
}

// minInsyncOf returns the min.insync.replicas that the metadata has for a topic.
func minInsyncOf(img *image.Image, topic string) int {
	overrides := img.Config(image.ConfigResource{Type: image.TopicConfig, Name: topic})
	if t, exists := img.Topic(topic); exists && defaults.MinInsyncApplies(img, overrides, false) {
		return defaults.TopicMinInsync(t)
	}
	value, own := overrides[minInsyncKey]
	if !own {
		value = img.Config(image.ConfigResource{Type: image.BrokerConfig})[minInsyncKey]
	}
	return parseMinInsync(value)
}

// LoweredMinInsync returns the sorted names of the topics whose min.insync.replicas is lower in the new
// cluster.
func (p *Plan) LoweredMinInsync() (names []string) {
	for topic := range p.New.Topics() {
		if minInsyncOf(p.New, topic.Name) < minInsyncOf(p.Old, topic.Name) {
			names = append(names, topic.Name)
		}
	}
	slices.Sort(names)
	return names
}
