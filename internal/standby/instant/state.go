package instant

import (
	"slices"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/standbyop"
)

// State is that of a cluster at one instant.
type State struct {
	// Time is shortly before the instant, by the local clock.
	Time time.Time
	// Topics has the requested topics that exist.
	Topics map[string]standbyop.CutTopic
	// Committing has the sorted IDs of the producers whose open transaction in a partition, if any, counts as committed.
	Committing map[model.TopicPartition][]int64

	shards map[model.TopicPartition]*shard
}

func newState(at time.Time, cut standbyop.CutResponse, l *logs) *State {
	committing := map[model.TopicPartition][]int64{}
	for _, s := range l.shards {
		for _, t := range s.transactions {
			for tp := range t.Committing() {
				committing[tp] = append(committing[tp], t.ProducerID)
			}
		}
	}
	for _, producers := range committing {
		slices.Sort(producers)
	}
	return &State{Time: at, Topics: cut.Topics, Committing: committing, shards: l.shards}
}

// EachOffset passes on the offsets that groups have committed for the topics, including those of the transactions that
// count as committed.
func (s *State) EachOffset(visit func(Key, Commit)) {
	for tp, shard := range s.shards {
		shard.offsets.each(s.Committing[tp], func(key Key, c Commit) {
			topic, exists := s.Topics[key.Topic]
			// The coordinator removes the offsets of a deleted topic a moment later.
			if exists && (c.topicID == model.ZeroUUID || c.topicID == topic.ID) {
				visit(key, c)
			}
		})
	}
}
