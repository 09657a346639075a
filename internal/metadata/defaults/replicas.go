package defaults

import (
	"strings"

	"ottla.dev/ottla/internal/kafka/pseudotopic"
	"ottla.dev/ottla/internal/metadata/image"
)

// Apache Kafka gives a topic one replica, and acknowledges a write that one replica has, unless its properties state
// more. Three nodes then lose records with one disk. This file has the values that apply if the operator has set
// none. The controller, the brokers and the health checks all use these values: if the controller assumed a higher
// minimum than a leader, it would elect a replica that lacks committed records (KIP-966).

// FullReplicas is the smallest replication factor that has two in-sync replicas after a failure.
const FullReplicas = 3

// Replicas returns the default replication factor of a cluster in which so many brokers take replicas.
func Replicas(brokers int) int { return max(1, min(brokers, FullReplicas)) }

// MinInsync returns the default min.insync.replicas of a partition. replicas includes those that a reassignment is
// adding and removing. Of the assignments before and after it the smaller one counts, so no write waits for a copy.
func MinInsync(replicas, adding, removing int) int {
	if replicas-max(adding, removing) < FullReplicas {
		return 1
	}
	return FullReplicas - 1
}

// TopicMinInsync returns the highest MinInsync of a topic's partitions. They differ only if their factors do.
func TopicMinInsync(t *image.Topic) int {
	most := 1
	for _, p := range t.Partitions() {
		most = max(most, MinInsync(len(p.Replicas), len(p.Adding), len(p.Removing)))
	}
	return most
}

const minInsyncKey = "min.insync.replicas"

// With eligible leader replicas, min.insync.replicas always has a cluster-wide value. If that is 1, the config
// OriginKey of pseudotopic.MinInsyncOrigin tells where it came from.
const (
	OriginKey      = "ottla.min.insync.replicas"
	OriginDefault  = "default"  // the operator has set no value, so MinInsync applies
	OriginProperty = "property" // the controller has copied it from its properties
	OriginOperator = "operator"
)

// Origin returns where a cluster-wide min.insync.replicas of 1 came from, or "" if that is unknown.
func Origin(img *image.Image) string {
	return img.Config(image.PseudoTopic(pseudotopic.MinInsyncOrigin))[OriginKey]
}

// MinInsyncApplies reports whether MinInsync applies to a topic with the given configs, because no value is stated.
// ofNode is set if the node has a value of its own, which a cluster-wide value hides.
func MinInsyncApplies(img *image.Image, overrides map[string]string, ofNode bool) bool {
	if _, isSet := overrides[minInsyncKey]; isSet {
		return false
	}
	if value, isSet := img.Config(image.ConfigResource{Type: image.BrokerConfig})[minInsyncKey]; isSet {
		return strings.TrimSpace(value) == "1" && Origin(img) == OriginDefault
	}
	return !ofNode && Adopted(img)
}

// AffectsAllTopics reports whether a change of a config resource can change the defaults of every topic.
func AffectsAllTopics(res image.ConfigResource) bool {
	kind := res.Kind()
	return kind == pseudotopic.MinInsyncOrigin || kind == pseudotopic.Defaults
}

// ObeyedBy reports whether a broker obeys the defaults. A broker of Apache Kafka may join after their adoption.
func ObeyedBy(b *image.Broker) bool { return b.Features.Has(Feature) }
