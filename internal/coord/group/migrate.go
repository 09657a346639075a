package group

import (
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord/group/assign"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
)

// consumerProtocol is the protocol type of classic groups whose members are consumers.
const consumerProtocol = "consumer"

// Migration specifies the directions in which a group with members may change its protocol
// (group.consumer.migration.policy). An empty group always may.
type Migration struct {
	Upgrade   bool // a classic group becomes a consumer group when a member joins with the consumer protocol
	Downgrade bool // a consumer group becomes a classic group when its last consumer protocol member leaves
}

// upgrade converts a classic group to a consumer group. Its members keep their partitions and
// continue to use the classic protocol. Their parked requests fail with REBALANCE_IN_PROGRESS.
func (op *operation) upgrade() (*consumer, *rejection) {
	old := &op.g.classic
	no := func(why string) (*consumer, *rejection) {
		return nil, reject(kerr.GroupIDNotFound, "Cannot upgrade classic group %s to consumer group because %s.",
			op.g.id, why)
	}
	switch {
	case !op.m.cfg.Migration.Upgrade:
		return no("online upgrade is disabled")
	case old.protocolType != consumerProtocol:
		return no("the group does not use the consumer embedded protocol")
	case len(old.members) > op.m.cfg.ConsumerSize:
		return no("the group size exceeds the consumer group maximum size")
	}
	c := newConsumer()
	c.epoch = old.generation
	c.assignmentEpoch = old.generation
	owned := make(map[string]parts)
	for _, m := range old.ordered() {
		next, more, why := upgraded(op.Image, m, old)
		if why != "" {
			return no(why)
		}
		next.assigned = c.free(next.assigned)
		c.put(next)
		owned[m.id] = more
	}
	for _, m := range old.ordered() {
		next := c.copyOf(m.id)
		next.assigned = next.assigned.with(c.free(owned[m.id]))
		c.put(next)
		c.targets[m.id] = targetsOf(next.assigned)
	}
	topics := c.topicsAfter(change{}, nil)
	c.hash = op.m.topicsHash(op.Image, topics)
	// The assignment may be incomplete, or some members may not have received it yet. A new epoch
	// makes them rejoin.
	op.unfinished = !c.covers(op.Image, topics) || !old.synced()
	op.writeConsumer(c)
	op.then = func() {
		op.cancel(joinTimer(op.g.id))
		op.cancel(syncTimer(op.g.id))
		for id := range old.pending {
			op.cancel(pendingTimer(op.g.id, id))
		}
		for _, m := range old.ordered() {
			op.wake(m.join, joinFailed(m, kerr.RebalanceInProgress))
			op.wake(m.sync, syncFailed(kerr.RebalanceInProgress))
			m.join = 0
			m.sync = 0
			op.timer(sessionTimer(op.g.id, m.id), m.session)
		}
	}
	return c, nil
}

// covers reports whether every partition of the topics has an owner.
func (c *consumer) covers(img *image.Image, topics []string) bool {
	for _, name := range topics {
		if t, ok := img.Topic(name); ok && len(c.owners[t.ID]) < t.NumPartitions() {
			return false
		}
	}
	return true
}

// with returns the union of p and more.
func (p parts) with(more parts) parts {
	out := parts{}
	for _, some := range []parts{p, more} {
		for topic, list := range some {
			for n, since := range list {
				out.add(topic, n, since)
			}
		}
	}
	return out
}

// free returns those of the given partitions that no member owns yet. During a classic rebalance,
// several members may claim the same partition.
func (c *consumer) free(some parts) parts {
	out := parts{}
	for topic, list := range some {
		for p, since := range list {
			if c.owners[topic][p] == 0 {
				out.add(topic, p, since)
			}
		}
	}
	return out
}

func targetsOf(p parts) assign.Partitions {
	target := assign.Partitions{}
	p.each(func(topic model.UUID, partitions []int32) { target[topic] = partitions })
	return target
}

// upgraded converts a classic member and its assignment to a consumer group member, or returns the
// reason why the conversion is not possible. owned holds the partitions that the member reported
// when joining, which a cooperative consumer may keep using until it rejoins.
func upgraded(img *image.Image, m *member, in *classic) (next *consumerMember, owned parts, why string) {
	const malformed = "the embedded consumer protocol is malformed"
	meta := m.metadata(in.protocol)
	if meta == nil && len(m.protocols) > 0 {
		meta = m.protocols[0].Metadata
	}
	var sub kmsg.ConsumerMemberMetadata
	if sub.ReadFrom(meta) != nil {
		return nil, nil, malformed
	}
	next = &consumerMember{
		id:         m.id,
		instance:   m.instance,
		rack:       sub.Rack,
		clientID:   m.clientID,
		clientHost: m.clientHost,
		topics:     distinct(sub.Topics),
		rebalance:  millis(m.rebalance),
		epoch:      in.generation,
		previous:   in.generation,
		assigned:   parts{},
		classic:    &classicMetadata{session: millis(m.session), protocols: supported(m.protocols)},
	}
	owned = parts{}
	has := func(own parts, name string, partitions []int32) {
		if t, ok := img.Topic(name); ok {
			for _, p := range partitions {
				own.add(t.ID, p, in.generation)
			}
		}
	}
	if len(m.assignment) > 0 {
		var a kmsg.ConsumerMemberAssignment
		switch {
		case a.ReadFrom(m.assignment) != nil:
			return nil, nil, malformed
		case len(a.UserData) > 0:
			return nil, nil, "an unsupported custom assignor is in use. Please refer to the documentation or switch " +
				"to a default assignor before re-attempting the upgrade"
		}
		for _, t := range a.Topics {
			has(next.assigned, t.Topic, t.Partitions)
		}
	}
	for _, t := range sub.OwnedPartitions {
		has(owned, t.Topic, t.Partitions)
	}
	return next, owned, ""
}

func supported(protocols []kmsg.JoinGroupRequestProtocol) (out []supportedProtocol) {
	for _, p := range protocols {
		out = append(out, supportedProtocol{p.Name, p.Metadata})
	}
	return out
}

// writeConsumer writes the records that replace a classic group with the consumer group c.
func (op *operation) writeConsumer(c *consumer) {
	op.record(groupKey(op.g.id), nil)
	ids := c.ids()
	for _, id := range ids {
		op.writeMember(c.members[id])
	}
	op.writeEpoch(c.epoch, c.hash)
	for _, id := range ids {
		op.writeTarget(id, c.targets[id])
	}
	op.writeTargets(c.assignmentEpoch, 0)
	for _, id := range ids {
		op.writeCurrent(c.members[id])
	}
}

// mayDowngrade reports whether the group becomes a classic group once the given members are
// removed, which requires that only classic members remain.
func (op *operation) mayDowngrade(c *consumer, removed []*consumerMember) bool {
	left := len(c.members) - len(removed)
	classics := c.classics
	for _, m := range removed {
		if m.classic != nil {
			classics--
		}
	}
	return left > 0 && classics == left && left <= op.m.cfg.MaxSize && op.m.cfg.Migration.Downgrade
}

// mayDowngradeWith is like mayDowngrade, for a static member that rejoins with the classic
// protocol.
func (op *operation) mayDowngradeWith(c *consumer, old *consumerMember) bool {
	return old != nil && old.classic == nil && c.classics == len(c.members)-1 && len(c.members) <= op.m.cfg.MaxSize &&
		op.m.cfg.Migration.Downgrade
}

// downgrade converts a consumer group to a classic group. It omits the removed members, and
// joining, if not nil, replaces the static member with the same instance ID. The new group is
// stable, and each member is assigned its target.
func (op *operation) downgrade(c *consumer, removed []*consumerMember, joining *consumerMember) {
	next := newClassic()
	next.protocolType = consumerProtocol
	next.generation = c.epoch
	ids := c.ids()
	for i, id := range ids {
		m := c.members[id]
		target := c.targets[id]
		if joining != nil && equalText(m.instance, joining.instance) {
			m = joining
			ids[i] = joining.id
		}
		if !slices.Contains(removed, m) {
			next.add(op.downgraded(c, m, target))
		}
	}
	next.protocol = next.vote()
	next.to(stable, op.Stamp())
	slices.Sort(ids)
	op.tombstoneConsumerGroup(c, ids)
	op.g.classic = next
	op.writeGroup()
	for _, m := range next.ordered() {
		// The member's deadlines in the consumer group do not apply in the classic group.
		op.cancel(rejoinTimer(op.g.id, m.id))
		op.cancel(resyncTimer(op.g.id, m.id))
		op.touch(m)
	}
}

// downgraded converts a consumer group member to a classic group member.
func (op *operation) downgraded(c *consumer, m *consumerMember, target assign.Partitions) *member {
	out := &member{
		id:         m.id,
		instance:   m.instance,
		clientID:   m.clientID,
		clientHost: m.clientHost,
		synced:     c.members[m.id] == m && m.reached(c.assignmentEpoch), // false if the member has not received its target assignment yet
		session:    time.Duration(m.classic.session) * time.Millisecond,
		rebalance:  time.Duration(m.rebalance) * time.Millisecond,
	}
	for _, p := range m.classic.protocols {
		out.protocols = append(out.protocols, kmsg.JoinGroupRequestProtocol{Name: p.name, Metadata: p.metadata})
	}
	out.assignment = embedded(op.Image, m, target)
	return out
}

// embedded encodes partitions as an assignment of the embedded consumer protocol, in a version that
// the member supports. Deleted topics are omitted.
func embedded(img *image.Image, m *consumerMember, have assign.Partitions) []byte {
	a := kmsg.NewConsumerMemberAssignment()
	var sub kmsg.ConsumerMemberMetadata
	if sub.ReadFrom(m.classic.protocols[0].metadata) == nil {
		a.Version = min(sub.Version, 3)
	}
	for id, list := range have {
		if t, ok := img.TopicByID(id); ok {
			a.Topics = append(a.Topics, kmsg.ConsumerMemberAssignmentTopic{Topic: t.Name, Partitions: list})
		}
	}
	slices.SortStableFunc(a.Topics, func(x, y kmsg.ConsumerMemberAssignmentTopic) int {
		return strings.Compare(x.Topic, y.Topic)
	})
	return a.AppendTo(nil)
}
