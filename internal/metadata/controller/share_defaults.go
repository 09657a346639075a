package controller

import (
	"cmp"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/metadata/history"
	"ottla.dev/ottla/internal/metadata/image"
)

// Share groups have other defaults than in Apache Kafka (config.GroupDepartures). This file keeps the earlier values
// where a cluster relies on them, and rejects the settings that a broker would ignore.

// keepKafkasShareDefaults is the keeper for a cluster that Apache Kafka has formed, whose applications were written for
// Kafka's defaults. Such a cluster has no history ID.
func keepKafkasShareDefaults(c *Controller, env Env) (recs []record.Metadata) {
	if history.IsRecorded(env.Image) {
		return nil
	}
	cluster := image.ConfigResource{Type: image.BrokerConfig}
	for _, d := range config.GroupDepartures() {
		_, isStored := env.Image.Config(cluster)[d.Cluster]
		isProperty := c.cfg.HasProperty != nil && c.cfg.HasProperty(d.Cluster) // a stored value would hide it
		if d.Cluster != "" && !isStored && !isProperty {
			recs = append(recs, configRecord(cluster, d.Cluster, d.Kafka))
		}
	}
	return recs
}

// keepDeadLetterReferences is the keeper for the groups whose own dead-letter topic gets references. Copies would show
// the records to that topic's readers, although the user who has set the topic may lack Read on them.
func keepDeadLetterReferences(_ *Controller, env Env) (recs []record.Metadata) {
	var groups []image.ConfigResource
	for res, configs := range env.Image.Configs() {
		_, isStated := configs[config.DeadLetterCopyKey]
		if res.Type == image.GroupConfig && strings.TrimSpace(configs[config.DeadLetterTopicKey]) != "" && !isStated {
			groups = append(groups, res)
		}
	}
	slices.SortFunc(groups, func(a, b image.ConfigResource) int { return cmp.Compare(a.Name, b.Name) })
	for _, res := range groups {
		recs = append(recs, configRecord(res, config.DeadLetterCopyKey, "false"))
	}
	return recs
}

// checkShareDefaults validates the change of the cluster-wide configs from old to next. Kafka's values can always be
// stated, which keeps them through an upgrade.
func checkShareDefaults(img *image.Image, old, next map[string]string) *apiError {
	for _, d := range config.GroupDepartures() {
		value, isSet := next[d.Cluster]
		if !isSet || value == old[d.Cluster] || strings.TrimSpace(value) == d.Kafka {
			continue
		}
		if ids := img.BrokersWithout(defaults.Feature); len(ids) > 0 {
			return reject(kerr.InvalidConfig, "%s can only be %s: brokers %v would ignore it. "+
				"Upgrade, migrate or unregister them first, or set %s for each group.", d.Cluster, d.Kafka, ids, d.Key)
		}
	}
	return nil
}

// checkDeadLetterTopic validates the change of a group's configs from old to next.
func checkDeadLetterTopic(img *image.Image, old, next map[string]string) *apiError {
	topic := next[config.DeadLetterTopicKey]
	if strings.TrimSpace(topic) == "" || topic == old[config.DeadLetterTopicKey] || defaults.WritesDeadLetters(img) {
		return nil
	}
	return reject(kerr.InvalidConfig, "%s cannot be set, because the cluster writes no dead letters yet; %s.",
		config.DeadLetterTopicKey, defaults.NoDeadLettersFix)
}
