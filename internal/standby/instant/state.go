package instant

import (
	"slices"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/standbyop"
)

// State is the state of a cluster at one instant, as Follower.Take returns it.
//
// The ends of the partitions alone can split a transaction. Its coordinator first stores the decision to commit, and
// then writes a marker to each partition. At the instant, "debits" may have its marker while "credits" does not.
// Aborting the part that is still open would tear the transaction, so State lists it in Committing, and counts its
// group offsets as committed.
type State struct {
	// Time is when the request for the instant was sent, by the local clock. The exact moment is unknown, but the state
	// is at least as recent as Time.
	Time time.Time
	// Topics has the requested topics that exist, with the offsets of their partitions at the instant.
	Topics map[string]standbyop.CutTopic
	// Committing has, by partition, the sorted IDs of the producers whose coordinators had decided to commit. If such a
	// producer has a transaction open in the partition, it counts as committed.
	Committing map[model.TopicPartition][]int64

	// shards has the replayed content of each partition of __consumer_offsets and __transaction_state. It is shared
	// with the Follower, so a State is valid only until the next Take.
	shards map[model.TopicPartition]*shard
}

// newState builds the state from a cut, the source's report of all high watermarks at one instant. l has replayed the
// two internal topics exactly up to that cut.
func newState(at time.Time, cut standbyop.CutResponse, l *logs) *State {
	committing := map[model.TopicPartition][]int64{}
	for _, s := range l.shards {
		for _, t := range s.transactions {
			for tp := range t.Committing() {
				committing[tp] = append(committing[tp], t.ProducerID)
			}
		}
	}
	// The loops above visit maps in random order. Checkpoints take over these lists, and are compared with slices.Equal
	// (checkpoint.Partition.hasRecordsOf). Without the sort, [9 4] and [4 9] would make an unchanged source look
	// changed, and its whole checkpoint would be stored again.
	for _, producers := range committing {
		slices.Sort(producers)
	}
	return &State{Time: at, Topics: cut.Topics, Committing: committing, shards: l.shards}
}

// EachOffset calls visit for each offset that a group has committed in the topics, including the offsets of the
// transactions that count as committed.
func (s *State) EachOffset(visit func(Key, Commit)) {
	for tp, shard := range s.shards {
		// A transaction that commits offsets has a partition of __consumer_offsets among its partitions, so Committing
		// lists its producer under tp. The shards of __transaction_state have no offsets.
		shard.offsets.each(s.Committing[tp], func(key Key, c Commit) {
			topic, exists := s.Topics[key.Topic]
			// The group coordinator removes the offsets of a deleted topic only a moment after the deletion. They must
			// not count for a new topic with the same name. A commit that was stored without a topic ID can be matched
			// only by name.
			if exists && (c.topicID == model.ZeroUUID || c.topicID == topic.ID) {
				visit(key, c)
			}
		})
	}
}
