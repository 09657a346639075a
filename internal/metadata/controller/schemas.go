package controller

import (
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
)

// Apache Kafka ignores the topic configs of schema validation. As the leader of a partition, such a broker would accept
// every record while the topic looks protected. The checks in this file keep validating topics and such brokers out of
// the same cluster.

// checkSchemaValidation validates the change of a topic's configs from old to next.
func checkSchemaValidation(img *image.Image, topic string, old, next map[string]string) *apiError {
	turnsOn := func(s config.SchemaSwitch) bool { return s.IsOn(next) && !s.IsOn(old) }
	if !slices.ContainsFunc(config.SchemaSwitches(), turnsOn) {
		return nil
	}
	if isStateTopic(img, topic) {
		return reject(kerr.InvalidConfig, "Schema validation cannot be enabled for %s: the brokers or a service "+
			"store their state in this topic, without schema IDs.", topic)
	}
	if ids := img.BrokersWithout(feature.SchemaValidation); len(ids) > 0 {
		return reject(kerr.InvalidConfig, "Schema validation cannot be enabled: brokers %v run Apache Kafka, "+
			"and would accept any record. Migrate or unregister them first.", ids)
	}
	return nil
}

// isStateTopic recognizes the internal topics, the topics of a registry, and the default topics of the other services.
func isStateTopic(img *image.Image, topic string) bool {
	switch topic {
	case "_schemas", "connect-configs", "connect-offsets", "connect-status", model.IcebergTopic, model.StandbyTopic:
		return true
	}
	_, hasSchemas := img.Topic(model.RegistryIDsPrefix + topic)
	return hasSchemas || model.InternalTopic(topic) || strings.HasPrefix(topic, model.RegistryIDsPrefix) ||
		strings.HasPrefix(topic, "_ottla_sql")
}

// checkSchemaSupport rejects the registration of a broker that would not validate. During a migration, the configs are
// from the other vendor's brokers, which must be able to restart.
func (c *Controller) checkSchemaSupport(img *image.Image, have image.FeatureRanges) *kerr.Error {
	if have.Has(feature.SchemaValidation) || c.migrating() || len(SchemaRules(img)) == 0 {
		return nil
	}
	return kerr.UnsupportedVersion
}

// SchemaRules returns the rules of the cluster's validating topics, in any order.
func SchemaRules(img *image.Image) (rules []config.SchemaRule) {
	for res, configs := range img.Configs() {
		if res.Type == image.TopicConfig {
			rules = append(rules, config.SchemaRules(res.Name, configs)...)
		}
	}
	return rules
}
