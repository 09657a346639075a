package sharegroup

import (
	"slices"

	"ottla.dev/ottla/internal/coord/group"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/trash"
)

// share.auto.offset.reset applies only to the partitions that a topic has when the group first uses it.
// Those are listed as initializing until they have state. Every other partition is newer than the group,
// and so are all its records: it starts at offset 0, and is not listed until it is initialized. The
// stored lists thus tell the two apart, also after a failure or a failover.

// addedTimer is the timer that initializes the partitions that were added to the group's topics.
const addedTimer = "added"

// maxDeletedTopics bounds the number of deleted topics that a group remembers.
const maxDeletedTopics = 100

// has reports whether the group has, or may have, state in a topic.
func (s stored) has(topic model.UUID) bool {
	return len(s.initialized[topic]) > 0 || len(s.initializing[topic]) > 0
}

// knows reports whether the group has used a topic, or a deleted one of the same name.
func (s stored) knows(op *group.Op, t *image.Topic) bool {
	named := func(old record.ShareDeletingTopic) bool { return old.TopicName == t.Name }
	kept := func(old record.ShareDeletingTopic) bool { return named(old) && trash.Kept(op.Image, old.TopicID) }
	return s.has(t.ID) || slices.ContainsFunc(s.deleted(op), named) || slices.ContainsFunc(s.names, kept)
}

// firstOffset returns the start offset for a partition without state, or -1 to apply
// share.auto.offset.reset.
func (s stored) firstOffset(known bool, topic model.UUID, partition int32) model.Offset {
	if _, listed := slices.BinarySearch(s.initializing[topic], partition); listed || !known {
		return model.NoOffset
	}
	return 0
}

// deleted returns the group's topics that are gone for good, the most recently deleted last. It omits
// those whose successor the group has started to use.
//
// They are stored with the topics whose state is being deleted, where Kafka ignores a missing topic.
func (s stored) deleted(op *group.Op) (out []record.ShareDeletingTopic) {
	for _, old := range s.names {
		if !trash.Gone(op.Image, old.TopicID) {
			continue
		}
		if next, ok := op.Image.Topic(old.TopicName); !ok || !s.has(next.ID) && !s.deleting[next.ID] {
			out = append(out, old)
		}
	}
	return out[max(0, len(out)-maxDeletedTopics):]
}

// grown returns the names of the group's topics that have partitions of which it has no record.
func (s stored) grown(op *group.Op) (names []string) {
	for _, id := range s.topics() {
		t, ok := op.Image.TopicByID(id)
		if ok && s.has(id) && t.NumPartitions() > len(s.initialized[id])+len(s.initializing[id]) {
			names = append(names, t.Name)
		}
	}
	return names
}

// watchAdded schedules the initialization of added partitions. It does not wait for a heartbeat, so that
// their records count as lag while the group has no members.
func (g *shareGroup) watchAdded(op *group.Op) {
	if len(g.stored.grown(op)) > 0 {
		op.SetTimer(g.id, addedTimer, "", max(0, g.retryAt.Sub(op.Now)))
	}
}

// initializeAdded handles addedTimer. If a task is running, its result sets the timer again.
func (g *shareGroup) initializeAdded(op *group.Op) {
	if op.Now.Before(g.retryAt) {
		g.watchAdded(op)
		return
	}
	g.initialize(op, g.epoch, g.stored.grown(op))
}
