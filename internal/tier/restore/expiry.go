package restore

import (
	"maps"
	"slices"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/tier/point"
)

// For restored records, retention.ms counts from the restore (storage.Arrival). But retention.bytes applies at once, and
// the new cluster may have a lower default than the old one. This file predicts such deletions, so that the plan can
// warn of them, and selects the topics that get unlimited retention if the user sets Request.NoExpiry.

// sqlReportsTopic has the periodic reports of the SQL runners. Only the latest reports matter, so their expiry is no
// loss.
const sqlReportsTopic = "_ottla_sql_status"

// keepsForEver reports whether the restore gives a topic retention.ms=-1.
func (a *Agreement) keepsForEver(topic string) bool {
	return a.NoExpiry && a.restores(topic) && !model.InternalTopic(topic) && topic != sqlReportsTopic
}

// Expiry describes the restored records of a topic that retention.bytes deletes at once.
type Expiry struct {
	Topic      string  `json:"topic"`
	Partitions []int32 `json:"partitions"`
	// ExcessBytes is how much the partitions have beyond retention.bytes.
	ExcessBytes int64 `json:"excess_bytes,omitempty"`
}

// Expiries returns what retention is about to delete in the new cluster, by topic name.
func (p *Plan) Expiries() []Expiry {
	var parts []point.Partition
	for _, part := range p.Partitions {
		parts = append(parts, part.Partition)
	}
	return expiries(parts, p.TopicConfig)
}

// Expiries returns what retention is about to delete in a copy with these settings.
func (t *Topic) Expiries(settings config.Topic) []Expiry {
	return expiries(t.Partitions, func(string) config.Topic { return settings })
}

// expiries returns the imminent deletions in the given partitions, by topic.
func expiries(parts []point.Partition, settingsOf func(topic string) config.Topic) (all []Expiry) {
	byTopic := map[string]Expiry{}
	for _, p := range parts {
		settings := settingsOf(p.Topic)
		if excess := excessBytes(p, settings); excess > 0 && settings.Delete && p.Topic != sqlReportsTopic {
			e := byTopic[p.Topic]
			e.Topic = p.Topic
			e.Partitions = append(e.Partitions, p.Index)
			e.ExcessBytes += excess
			byTopic[p.Topic] = e
		}
	}
	for _, topic := range slices.Sorted(maps.Keys(byTopic)) {
		slices.Sort(byTopic[topic].Partitions)
		all = append(all, byTopic[topic])
	}
	return all
}

// excessBytes returns by how much a partition exceeds retention.bytes. An excess of less than a segment counts as 0,
// because retention deletes whole segments.
func excessBytes(p point.Partition, settings config.Topic) int64 {
	excess := p.Bytes() + p.TieredBytes() - settings.RetentionBytes
	if settings.RetentionBytes < 0 || excess < int64(settings.SegmentBytes) {
		return 0
	}
	return excess
}
