package controller

import (
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/pseudotopic"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/balance"
	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/metadata/image"
)

// With eligible leader replicas (KIP-966), the first controller copies min.insync.replicas from its properties file
// into the cluster-wide dynamic config, which takes precedence from then on. A cluster-wide 1 can therefore mean three
// things: nobody has stated a value, the properties have, or an operator has. In the first case a partition with three
// replicas needs two (package defaults). In the first two, a cluster that grows to three brokers whose files say 2 must
// not keep the 1.
//
// The controller therefore records the origin of a cluster-wide 1. A controller that becomes active brings a 1 that was
// copied in line with its own properties, and leaves an operator's 1 alone.

// A minimum is a topic's stated min.insync.replicas, or unstated.
type minimum int

const unstated minimum = 0

func (c *Controller) minimumOf(img *image.Image, t *image.Topic) minimum {
	overrides := img.Config(image.ConfigResource{Type: image.TopicConfig, Name: t.Name})
	if defaults.MinInsyncApplies(img, overrides, c.cfg.MinInsyncSet) {
		return unstated
	}
	n, ok := parseInt(strings.TrimSpace(topicSetting(img, t.Name, minInsyncKey)))
	if !ok {
		n = int64(c.cfg.MinInsync)
	}
	return minimum(max(1, min(n, 1<<31-1)))
}

// of returns how many replicas of a partition must be in sync.
func (m minimum) of(replicas, adding, removing []model.NodeID) int {
	if m == unstated {
		return defaults.MinInsync(len(replicas), len(adding), len(removing))
	}
	return min(int(m), len(replicas))
}

// obeyedBy returns the minimum on which elections may rely. A broker of Apache Kafka sees only the cluster-wide 1, so
// as a leader it commits records that a replica outside the ISR lacks.
func (m minimum) obeyedBy(img *image.Image, replicas []model.NodeID) minimum {
	disobeys := func(id model.NodeID) bool {
		b, registered := img.Broker(id)
		return registered && !defaults.ObeyedBy(b)
	}
	if m == unstated && slices.ContainsFunc(replicas, disobeys) {
		return 1
	}
	return m
}

// minISR returns how many replicas of a partition must be in sync.
func (c *Controller) minISR(img *image.Image, t *image.Topic, p *image.Partition) int {
	return c.minimumOf(img, t).of(p.Replicas, p.Adding, p.Removing)
}

func originRecord(origin string) *record.ConfigRecord {
	return configRecord(image.PseudoTopic(pseudotopic.MinInsyncOrigin), defaults.OriginKey, origin)
}

func isOne(value string) bool {
	n, ok := parseInt(strings.TrimSpace(value))
	return ok && n == 1
}

// followMinInsync returns the records that bring a cluster-wide value of 1 in line with this controller's properties.
// pending has the records of a new cluster or of the adoption of the defaults, which are not in the image yet.
func (c *Controller) followMinInsync(img *image.Image, pending []record.Metadata) []record.Metadata {
	migrating := c.cfg.Migrating != nil && c.cfg.Migrating()
	stored := img.Config(image.ConfigResource{Type: image.BrokerConfig})[minInsyncKey]
	hasOne := img.Feature(feature.EligibleLeaderVersion) > 0 && isOne(stored)
	origin := defaults.Origin(img)
	if migrating || origin == defaults.OriginOperator || !hasOne && !slices.ContainsFunc(pending, setsMinInsyncToOne) {
		return nil
	}
	adopted := defaults.Adopted(img) || slices.ContainsFunc(pending, adoptsDefaults)
	switch {
	case !c.cfg.MinInsyncSet:
		if adopted && origin != defaults.OriginDefault {
			return []record.Metadata{originRecord(defaults.OriginDefault)}
		}
	case c.cfg.MinInsync > 1:
		// A cluster may have no recorded origin, because it was formed before origins were recorded. If it has a single
		// broker, the value has no effect, so assume that no operator chose it.
		if origin != "" || img.NumBrokers() == 1 {
			return c.raiseMinInsync(img)
		}
	case origin == "":
		return []record.Metadata{originRecord(defaults.OriginProperty)}
	case origin == defaults.OriginDefault: // the minimum falls, which outdates the eligible leader replicas
		one := configRecord(image.ConfigResource{Type: image.BrokerConfig}, minInsyncKey, stored)
		return clearELR(img, []record.Metadata{one, originRecord(defaults.OriginProperty)})
	}
	return nil
}

func adoptsDefaults(r record.Metadata) bool {
	set, ok := r.(*record.ConfigRecord)
	return ok && image.ResourceOf(set).Kind() == pseudotopic.Defaults
}

// originWithELR returns the origin of the cluster-wide 1 that a cluster has once eligible leader replicas are enabled.
func (c *Controller) originWithELR(img *image.Image) []record.Metadata {
	stored, isSet := img.Config(image.ConfigResource{Type: image.BrokerConfig})[minInsyncKey]
	switch {
	case !defaults.Adopted(img):
	case isOne(stored) && defaults.Origin(img) == "": // without ELR, no controller copies a value
		return []record.Metadata{originRecord(defaults.OriginOperator)}
	case !isSet && !c.cfg.MinInsyncSet:
		return []record.Metadata{originRecord(defaults.OriginDefault)}
	case !isSet && c.cfg.MinInsync == 1:
		return []record.Metadata{originRecord(defaults.OriginProperty)}
	}
	return nil
}

// keepMinInsync is the keeper of min.insync.replicas=1. It starts the default minimum, and stores 1 for the topics
// whose writes that would stop, because a partition has only one of its three replicas in sync.
func keepMinInsync(c *Controller, env Env) (recs []record.Metadata) {
	img := env.Image
	_, isStored := img.Config(image.ConfigResource{Type: image.BrokerConfig})[minInsyncKey]
	if c.cfg.MinInsyncSet {
		return nil
	}
	origin := c.followMinInsync(img, []record.Metadata{defaults.Record()})
	if isStored && len(origin) == 0 {
		return nil
	}
	for t := range img.Topics() {
		res := image.ConfigResource{Type: image.TopicConfig, Name: t.Name}
		if _, hasOwn := img.Config(res)[minInsyncKey]; !hasOwn && isBelowDefaultMinimum(t) {
			recs = append(recs, configRecord(res, minInsyncKey, "1"))
		}
	}
	return append(recs, origin...)
}

// isBelowDefaultMinimum reports whether a partition accepts writes that the default minimum would reject.
func isBelowDefaultMinimum(t *image.Topic) bool {
	for _, p := range t.Partitions() {
		if p.Leader != noLeader && len(p.ISR) < unstated.of(p.Replicas, p.Adding, p.Removing) {
			return true
		}
	}
	return false
}

// setsMinInsyncToOne reports whether r sets the cluster-wide min.insync.replicas to 1.
func setsMinInsyncToOne(r record.Metadata) bool {
	set, ok := r.(*record.ConfigRecord)
	if !ok || set.ResourceType != image.BrokerConfig || set.ResourceName != "" {
		return false
	}
	return set.Name == minInsyncKey && set.Value != nil && isOne(*set.Value)
}

// raiseMinInsync returns the records that replace a cluster-wide value of 1 with the property.
func (c *Controller) raiseMinInsync(img *image.Image) (recs []record.Metadata) {
	// With the new value, a topic with few replicas would need all of them, and could not be written while a broker
	// restarts. Give such a topic an override that tolerates one missing replica.
	elasticSuffices := ElasticFactor(img) > int(c.cfg.MinInsync)
	for t := range img.Topics() {
		if elasticSuffices && balance.PinsOf(img, t).Elastic() { // it is about to get the replicas
			continue
		}
		res := image.ConfigResource{Type: image.TopicConfig, Name: t.Name}
		_, hasOwn := img.Config(res)[minInsyncKey]
		if factor := fewestReplicasAboveOne(t); !hasOwn && factor > 0 && factor <= int(c.cfg.MinInsync) {
			recs = append(recs, configRecord(res, minInsyncKey, fmt.Sprint(factor-1)))
		}
	}
	raised := configRecord(image.ConfigResource{Type: image.BrokerConfig}, minInsyncKey, fmt.Sprint(c.cfg.MinInsync))
	noOrigin := image.PseudoTopic(pseudotopic.MinInsyncOrigin).Record(defaults.OriginKey, nil)
	return append(recs, clearELR(img, []record.Metadata{raised, noOrigin})...)
}

// fewestReplicasAboveOne returns the lowest replication factor of a topic's replicated partitions, or 0 if it has none.
// Partitions with one replica are unaffected, because min.insync.replicas is capped at the replication factor.
func fewestReplicasAboveOne(t *image.Topic) (fewest int) {
	for _, p := range t.Partitions() {
		factor := len(p.Replicas) - len(p.Removing) // after a running reassignment
		if factor > 1 && (fewest == 0 || factor < fewest) {
			fewest = factor
		}
	}
	return fewest
}
