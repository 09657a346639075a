package workcheck

import (
	"slices"
	"time"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
)

// successionPeriod is how long a new leader may need to report a problem by itself. It may have just started, so it
// must find the workers, and then wait for the longest grace period.
const successionPeriod = restartGrace + handoverGrace

// An outcome is what the last round has found in a topic.
type outcome struct {
	name      string
	parts     []condition.Part
	leader    model.NodeID // of the first partition
	electedAt time.Time    // zero unless this broker has seen the leader change

	sources sourceTopics // see Watcher.HaltedTopics
}

// follow records the topic's current leader.
func (o *outcome) follow(img *image.Image) {
	if leader := firstLeader(img, o.name); leader != o.leader {
		o.leader = leader
		o.electedAt = time.Now()
	}
}

// reportedBy returns the parts that a broker reports. A follower only keeps the problems of the work from vanishing
// while the leader is new.
func (o *outcome) reportedBy(broker model.NodeID) []condition.Part {
	switch {
	case o.leader == broker:
		return o.parts
	case time.Since(o.electedAt) >= successionPeriod:
		return nil
	}
	return slices.DeleteFunc(slices.Clone(o.parts), func(p condition.Part) bool {
		_, isProblem := p.Condition()
		return !isProblem || !p.Kind.OfCluster()
	})
}

func firstLeader(img *image.Image, topic string) model.NodeID {
	if t, found := img.Topic(topic); found {
		if first, found := t.Partition(0); found {
			return first.Leader
		}
	}
	return model.NoNode
}

// hasFirstPartition reports whether a broker has an in-sync replica of it.
func hasFirstPartition(broker model.NodeID, t *image.Topic) bool {
	first, found := t.Partition(0)
	return found && slices.Contains(first.ISR, broker)
}
