package controller

import (
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

// With eligible leader replicas (KIP-966), the first controller copies min.insync.replicas from its properties file
// into the cluster-wide dynamic config, which takes precedence from then on. Say a cluster starts as one broker with
// the value 1, and later grows to three brokers whose files say 2. It would silently keep acknowledging writes that
// only one replica has.
//
// The controller therefore records whether a cluster-wide 1 was copied from the property or set by an operator. A
// controller that becomes active with a higher property replaces a copied 1, and leaves an operator's 1 alone.

// The origins of a cluster-wide min.insync.replicas of 1.
const (
	originKey      = "ottla.min.insync.replicas"
	originProperty = "property"
	originOperator = "operator"
)

// originResource holds originKey. No topic can have its name, so Apache Kafka and earlier releases ignore it.
func originResource() image.ConfigResource {
	return image.ConfigResource{Type: image.TopicConfig, Name: "origin:cluster"}
}

func isOne(value string) bool {
	n, ok := parseInt(strings.TrimSpace(value))
	return ok && n == 1
}

// followMinInsync returns the records with which a new active controller marks a cluster-wide value of 1 as copied, or
// replaces a copied 1. bootstrap has the records of a new cluster, which are not in the image yet.
func (c *Controller) followMinInsync(img *image.Image, bootstrap []record.Metadata) []record.Metadata {
	migrating := c.cfg.Migrating != nil && c.cfg.Migrating()
	if !c.cfg.MinInsyncSet || migrating {
		return nil
	}
	stored := img.Config(image.ConfigResource{Type: image.BrokerConfig})[minInsyncKey]
	hasOne := img.Feature(feature.EligibleLeaderVersion) > 0 && isOne(stored)
	if !hasOne && !slices.ContainsFunc(bootstrap, setsMinInsyncToOne) {
		return nil
	}

	origin := img.Config(originResource())[originKey]
	// A cluster from an earlier release has no recorded origin. If it has a single broker, the value has no effect, so
	// assume that no operator chose it.
	copied := origin == originProperty || (origin == "" && len(slices.Collect(img.Brokers())) == 1)
	switch {
	case c.cfg.MinInsync == 1 && origin == "":
		return []record.Metadata{configRecord(originResource(), originKey, originProperty)}
	case c.cfg.MinInsync > 1 && copied:
		return c.raiseMinInsync(img)
	}
	return nil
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
	for t := range img.Topics() {
		res := image.ConfigResource{Type: image.TopicConfig, Name: t.Name}
		_, hasOwn := img.Config(res)[minInsyncKey]
		if factor := fewestReplicasAboveOne(t); !hasOwn && factor > 0 && factor <= int(c.cfg.MinInsync) {
			recs = append(recs, configRecord(res, minInsyncKey, fmt.Sprint(factor-1)))
		}
	}
	raised := configRecord(image.ConfigResource{Type: image.BrokerConfig}, minInsyncKey, fmt.Sprint(c.cfg.MinInsync))
	noOrigin := configRecord(originResource(), originKey, "")
	noOrigin.Value = nil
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
