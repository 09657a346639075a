package controller

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/trash"
)

const remoteStorageKey = "remote.storage.enable"

// checkTiering validates the change of a topic's configs from old to next.
func (c *Controller) checkTiering(img *image.Image, topic string, old, next map[string]string) *apiError {
	if check := c.cfg.Configs.CheckTiering; check != nil {
		if err := check(img, old, next); err != nil {
			return reject(kerr.InvalidConfig, "%s", reply(err))
		}
	}
	if topic == model.TierTopic && next["cleanup.policy"] != "compact" {
		return reject(kerr.InvalidConfig,
			"%s must have cleanup.policy=compact, or tiered topics would lose their remote records.", topic)
	}
	if !IsTrue(next[remoteStorageKey]) || IsTrue(old[remoteStorageKey]) {
		return nil
	}
	if model.InternalTopic(topic) {
		return reject(kerr.InvalidConfig, "The internal topic %s cannot use tiered storage.", topic)
	}
	if c.migrating() {
		return reject(kerr.InvalidConfig, "Tiered storage cannot be enabled. %s", finishMigrationFirst)
	}
	if ids := brokersWithout(img, feature.Tiering); len(ids) > 0 {
		return reject(kerr.InvalidConfig, "Tiered storage is disabled on brokers %v. Every registered broker must "+
			"run Ottla with remote.log.storage.system.enable=true and ottla.tier.url.", ids)
	}
	return nil
}

// unlessCatalogInUse returns a topic that is to be deleted, or an error if it lists the remote segments of
// topics that exist or can be undeleted.
func unlessCatalogInUse(img *image.Image, t *image.Topic) (*image.Topic, *apiError) {
	if t.Name != model.TierTopic {
		return t, nil
	}
	used := len(TieredTopics(img)) > 0
	for deleted := range trash.All(img) {
		used = used || IsTrue(deleted.Configs()[remoteStorageKey])
	}
	if used {
		return nil, reject(kerr.InvalidTopicException,
			"%s cannot be deleted while there are tiered topics: they would lose their remote records.", t.Name)
	}
	return t, nil
}

// checkTieringSupport keeps Apache Kafka and earlier releases out of a cluster that has tiered topics.
// A current release that is not configured for them stops by itself, with a message that names the remedy.
func checkTieringSupport(img *image.Image, have []kmsg.BrokerRegistrationRequestFeature) *kerr.Error {
	current := slices.ContainsFunc(have, func(f kmsg.BrokerRegistrationRequestFeature) bool {
		return f.Name == feature.Operations
	})
	if current || len(TieredTopics(img)) == 0 {
		return nil
	}
	return kerr.UnsupportedVersion
}

// ForeignBrokers returns the registered brokers that run Apache Kafka.
func ForeignBrokers(img *image.Image) []model.NodeID { return brokersWithout(img, feature.Liveness) }

// brokersWithout returns the registered brokers that lack a feature.
func brokersWithout(img *image.Image, name string) []model.NodeID {
	var ids []model.NodeID
	for b := range img.Brokers() {
		if !slices.ContainsFunc(b.Features, func(f image.FeatureRange) bool { return f.Name == name }) {
			ids = append(ids, b.ID)
		}
	}
	return ids
}

// TieredTopics returns the sorted names of the topics that have remote.storage.enable=true.
func TieredTopics(img *image.Image) []string {
	var names []string
	for res, configs := range img.Configs() {
		if res.Type == image.TopicConfig && IsTrue(configs[remoteStorageKey]) {
			names = append(names, res.Name)
		}
	}
	slices.Sort(names)
	return names
}
