package group

import (
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord/group/assign"
	"ottla.dev/ottla/internal/kafka/model"
)

// reconciliation moves one member towards its target assignment. A partition that changes owner is
// first revoked by the old owner, and is assigned to the new one only after that.
//
//	settled ──new target──▶ unrevoked ───revoked────▶ settled or unreleased
//	                                                 ▲          │
//	                                                 └─released─┘
//
// INV-GROUP-1: no partition is assigned to, or pending revocation by, two members at once.
type reconciliation struct {
	c       *consumer
	member  *consumerMember
	epoch   int32 // epoch of the target assignment
	target  assign.Partitions
	topics  map[model.UUID]bool // existing topics that the member subscribes to
	changed bool                // its subscription has just changed
	owned   []kmsg.ConsumerGroupHeartbeatRequestTopic
	// reported is true if the request included the owned partitions; otherwise owned is
	// meaningless.
	reported bool
}

// next returns the member after one reconciliation step, or the same member if there is nothing to
// do.
func (r *reconciliation) next() *consumerMember {
	m := r.member
	switch m.state {
	case settled:
		switch {
		case m.epoch != r.epoch:
			return r.towards()
		case r.changed:
			return r.unsubscribe()
		}
		return m
	case unrevoked:
		switch {
		case !r.owns(m.revoking):
			return r.towards()
		case r.changed:
			return r.unsubscribe()
		}
		return m
	}
	return r.towards()
}

// owns reports whether the member may still own any of the partitions. The result is true if the
// member did not report its owned partitions.
func (r *reconciliation) owns(some parts) bool {
	if !r.reported {
		return true
	}
	for _, t := range r.owned {
		for _, p := range t.Partitions {
			if some.has(t.TopicID, p) {
				return true
			}
		}
	}
	return false
}

// unsubscribe revokes the partitions of topics that the member no longer subscribes to, without
// waiting for a new target assignment.
func (r *reconciliation) unsubscribe() *consumerMember {
	m := r.member
	keep := maps.Clone(m.assigned)
	revoke := maps.Clone(m.revoking)
	for topic, list := range m.assigned {
		if r.topics[topic] {
			continue
		}
		delete(keep, topic)
		if revoke == nil {
			revoke = parts{}
		}
		both := maps.Clone(list)
		maps.Copy(both, revoke[topic])
		revoke[topic] = both
	}
	if len(keep) == len(m.assigned) {
		return m
	}
	next := m.withEpoch(m.epoch)
	next.assigned = keep
	if r.owns(revoke) {
		next.state = unrevoked
		next.revoking = revoke
	}
	return next
}

// towards revokes the member's partitions that are not in its target. If there are none to revoke,
// it assigns the target partitions that have no other owner.
func (r *reconciliation) towards() *consumerMember {
	m := r.member
	keep := parts{}
	revoke := parts{}
	get := parts{}
	waits := false
	for topic, list := range m.assigned {
		for p, since := range list {
			if r.wants(topic, p) {
				keep.add(topic, p, since)
			} else {
				revoke.add(topic, p, since)
			}
		}
	}
	for topic, list := range r.target {
		for _, p := range list {
			switch {
			case !r.topics[topic] || keep.has(topic, p):
			case r.c.owners[topic][p] > 0 && !m.revoking.has(topic, p):
				waits = true
			default:
				get.add(topic, p, r.epoch)
			}
		}
	}
	if len(revoke) > 0 && r.owns(revoke) {
		next := m.withEpoch(m.epoch)
		next.state = unrevoked
		next.assigned = keep
		next.revoking = revoke
		return next
	}
	next := m.withEpoch(r.epoch)
	next.state = settled
	next.assigned = keep
	next.revoking = nil
	if waits {
		next.state = unreleased
	}
	for topic, list := range get {
		for p, since := range list {
			keep.add(topic, p, since)
		}
	}
	return next
}

// wants reports whether a partition is in the member's target assignment.
func (r *reconciliation) wants(topic model.UUID, partition int32) bool {
	return r.topics[topic] && contains(r.target[topic], partition)
}

// contains reports whether a sorted list contains a partition.
func contains(list []int32, partition int32) bool {
	_, ok := slices.BinarySearch(list, partition)
	return ok
}

// withEpoch returns a copy of the member that has moved to epoch.
func (m *consumerMember) withEpoch(epoch int32) *consumerMember {
	next := *m
	next.previous = m.epoch
	next.epoch = epoch
	return &next
}

func (p parts) add(topic model.UUID, partition, epoch int32) {
	if p[topic] == nil {
		p[topic] = map[int32]int32{}
	}
	p[topic][partition] = epoch
}
