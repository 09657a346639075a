package admin

import (
	"cmp"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/client/groupoffset"
	"ottla.dev/ottla/internal/coord/share"
	"ottla.dev/ottla/internal/kafka/model"
)

// TopicOutcomes counts how a share group's jobs in one topic have ended, since its offsets were last reset. The counts
// are all nil if they are unknown: while a partition has no leader, or a node runs Apache Kafka.
type TopicOutcomes struct {
	Topic     string `json:"topic"`
	Accepted  *int64 `json:"accepted,omitempty"`
	Rejected  *int64 `json:"rejected,omitempty"`
	Exhausted *int64 `json:"exhausted,omitempty"` // reached the delivery limit
	Deleted   *int64 `json:"deleted,omitempty"`   // removed from the topic before the group had finished them
}

// Known reports whether the counts are set.
func (o TopicOutcomes) Known() bool { return o.Accepted != nil }

// topicOutcomes sums the totals of a share group's partitions, in the order of the topics' names.
func topicOutcomes(positions map[model.TopicPartition]groupoffset.Position) (all []TopicOutcomes) {
	sums := map[string]share.Outcomes{}
	unknown := map[string]bool{}
	for tp, p := range positions {
		sums[tp.Topic] = sums[tp.Topic].Plus(*cmp.Or(p.Outcomes, &share.Outcomes{}))
		unknown[tp.Topic] = unknown[tp.Topic] || p.Outcomes == nil
	}
	for _, topic := range slices.Sorted(maps.Keys(sums)) {
		o := TopicOutcomes{Topic: topic}
		if !unknown[topic] {
			sum := sums[topic]
			o.Accepted = &sum.Accepted
			o.Rejected = &sum.Rejected
			o.Exhausted = &sum.Exhausted
			o.Deleted = &sum.Deleted
		}
		all = append(all, o)
	}
	return all
}
