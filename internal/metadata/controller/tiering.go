package controller

import (
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/trash"
)

// A tiered topic keeps its older segments only in an object store, and the internal topic model.TierTopic lists them.
// Several ordinary requests could make these records unreachable: pointing ottla.tier.url at another bucket, deleting
// the internal topic or giving it a retention, or adding a broker that cannot read the store. The handlers for configs,
// topics and registrations call the checks in this file to reject such requests.

const remoteStorageKey = "remote.storage.enable"

// checkTiering validates the change of a topic's configs from old to next.
func (c *Controller) checkTiering(img *image.Image, topic string, old, next map[string]string) *apiError {
	if check := c.cfg.Configs.CheckTiering; check != nil {
		if err := check(img, old, next); err != nil {
			return reject(kerr.InvalidConfig, "%s", config.Reply(err))
		}
	}
	if topic == model.TierTopic && next["cleanup.policy"] != "compact" {
		return reject(kerr.InvalidConfig,
			"%s must have cleanup.policy=compact, or tiered topics would lose their remote records.", topic)
	}
	// The remaining checks apply only when tiering is being switched on.
	if !IsTrue(next[remoteStorageKey]) || IsTrue(old[remoteStorageKey]) {
		return nil
	}
	if model.InternalTopic(topic) {
		return reject(kerr.InvalidConfig, "The internal topic %s cannot use tiered storage.", topic)
	}
	if c.migrating() {
		return reject(kerr.InvalidConfig, "Tiered storage cannot be enabled. %s", finishMigrationFirst)
	}
	// Any broker may get a replica, so every broker needs a store, from its own properties or from the cluster-wide
	// config.
	enabling := []string{feature.Tiering}
	if ClusterStore(img).URL != "" {
		enabling = append(enabling, feature.ClusterTiering)
	}
	if ids := img.BrokersWithout(enabling...); len(ids) > 0 {
		return reject(kerr.InvalidConfig, "Tiered storage is disabled on brokers %v. %s", ids, tieringRemedy(img))
	}
	return nil
}

// tieringRemedy returns the steps that enable tiered storage on all brokers. A cluster-wide store is the easiest way,
// because it needs no restart, but a broker's properties can overrule it.
func tieringRemedy(img *image.Image) string {
	const setStore = "Set a store with `ottla config set cluster ottla.tier.url=URL`."
	overruling := img.BrokersWithout(feature.ClusterTiering)
	if len(overruling) == 0 {
		return setStore
	}
	// A broker has its own store or runs Apache Kafka, so CheckStoreChange rejects a cluster-wide store.
	if len(img.BrokersWithout(feature.ClusterStore)) > 0 {
		return "Restart them with remote.log.storage.system.enable=true and ottla.tier.url in their properties. " +
			"All brokers must use the same store."
	}
	// The brokers have switched tiering off. The value true is no remedy: it requires a store in the same properties.
	remedy := fmt.Sprintf("Remove remote.log.storage.system.enable=false from the properties of brokers %v, "+
		"and restart them.", overruling)
	if ClusterStore(img).URL == "" {
		remedy += " " + setStore
	}
	return remedy
}

// ClusterStore returns the object store of the cluster-wide configs.
func ClusterStore(img *image.Image) config.Store {
	return config.StoreIn(img.Config(image.ConfigResource{Type: image.BrokerConfig}))
}

// checkStore validates the object store in the next cluster-wide configs, if it changes.
func (c *Controller) checkStore(img *image.Image, configs map[string]string) *apiError {
	next := config.StoreIn(configs)
	if next == ClusterStore(img) {
		return nil
	}
	err := CheckStoreChange(img, next)
	if check := c.cfg.Configs.CheckStore; err == nil && check != nil {
		err = check(next)
	}
	if err != nil {
		return reject(kerr.InvalidRequest, "%s", config.Reply(err))
	}
	return nil
}

// CheckStoreChange returns an error if the cluster's object store must not be replaced with next, which may be none.
func CheckStoreChange(img *image.Image, next config.Store) error {
	const shown = 5
	others := img.BrokersWithout(feature.ClusterStore)
	if next.URL != "" && len(others) > 0 {
		return fmt.Errorf("brokers %v would ignore a cluster-wide ottla.tier.url: they have one in their properties, "+
			"or run Apache Kafka", others)
	}
	// A change is harmless if no broker uses the cluster-wide store, or if the objects stay in the same place.
	inUse := ClusterStore(img).URL != "" && len(others) < len(slices.Collect(img.Brokers()))
	if !inUse || next.SamePlace(ClusterStore(img)) {
		return nil
	}
	const refused = "the object store cannot be changed or removed, because it holds the segments of "
	if topics := TieredTopics(img); len(topics) > 0 {
		return fmt.Errorf(refused+"tiered topics, such as %q; switch their tiering off first, or copy the objects and "+
			"set the new ottla.tier.url in the properties of all brokers", topics[:min(len(topics), shown)])
	}
	if keepsDeletedTieredTopic(img) {
		return errors.New(refused + "a deleted topic that can still be undeleted; wait for ottla.topic.undelete.ms")
	}
	return nil
}

// keepsDeletedTieredTopic reports whether a tiered topic can be undeleted.
func keepsDeletedTieredTopic(img *image.Image) bool {
	for deleted := range trash.All(img) {
		if IsTrue(deleted.Configs()[remoteStorageKey]) {
			return true
		}
	}
	return false
}

// checkCatalogUnused rejects the deletion of model.TierTopic while it lists the remote segments of topics that exist or
// can be undeleted. It accepts any other topic.
func checkCatalogUnused(img *image.Image, t *image.Topic) *apiError {
	if t.Name != model.TierTopic {
		return nil
	}
	if len(TieredTopics(img)) > 0 || keepsDeletedTieredTopic(img) {
		return reject(kerr.InvalidTopicException,
			"%s cannot be deleted while there are tiered topics: they would lose their remote records.", t.Name)
	}
	return nil
}

// checkTieringSupport keeps Apache Kafka out of a cluster that has tiered topics. An Ottla broker that is not
// configured for them stops by itself, with a message that names the remedy.
func checkTieringSupport(img *image.Image, have image.FeatureRanges) *kerr.Error {
	if have.Has(feature.Operations) || len(TieredTopics(img)) == 0 {
		return nil
	}
	return kerr.UnsupportedVersion
}

// ForeignBrokers returns the registered brokers that run Apache Kafka.
func ForeignBrokers(img *image.Image) []model.NodeID { return img.BrokersWithout(feature.Liveness) }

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
