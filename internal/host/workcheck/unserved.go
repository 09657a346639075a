package workcheck

import (
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/model"
)

// unserved reports stored schemas or a stored Iceberg catalog that no instance serves. An instance may run anywhere,
// and may be another vendor's registry, but it keeps fetching its topic. It is only a warning, because no stored work
// need depend on the service.
//
// A stopped service goes unnoticed while another client, such as MirrorMaker, fetches its topic. It also goes unnoticed
// if replica.selector.class lets followers serve consumers, because the leader does not see their fetches.
func (c cluster) unserved(topic string, role admin.TopicRole) []assessment {
	var cause, fix string
	switch ids := model.RegistryIDsPrefix + topic; {
	case role == admin.SchemasTopic && c.hasTopic(ids): // otherwise it may be a copy, or a user's topic
		cause = "no schema registry is reading the topic, so its schemas are not served"
		fix = "set ottla.registry.enable=true on a node, or start the registry; if one should be running, check its " +
			"log. If the schemas are no longer needed, delete the topics " + topic + " and " + ids
	case role == admin.IcebergTopic:
		cause = "no Iceberg catalog is reading the topic, so its tables are not served"
		fix = "set ottla.services.enable=true or ottla.iceberg.warehouse on a node; if a catalog should be running, " +
			"check its log. If the tables are no longer needed, delete topic " + topic
	default:
		return nil
	}
	first := model.TopicPartition{Topic: topic}
	if end, _ := c.broker.HighWatermark(first); end == 0 || !c.broker.Unread(first) {
		return nil
	}
	return []assessment{working(condition.Service, "reader of "+topic).degradedAfter(handoverGrace, cause, fix)}
}
