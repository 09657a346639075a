package group

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/coord/group/assign"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
)

// Record types of consumer groups. A key starts with its type and a value with its version, which
// is always 0. Package internal/kafka/record encodes the remaining fields.
//
//	key 3   group          → group epoch, metadata hash
//	key 4   group          → topic metadata; written up to Kafka 4.0, now only as a tombstone
//	key 5   group, member  → member metadata and subscription
//	key 6   group          → epoch and timestamp of the target assignment
//	key 7   group, member  → the member's target assignment
//	key 8   group, member  → the member's current assignment, epoch and state
//	key 16  group, regex   → the topics that match
//
// A heartbeat writes those of 5, 16, 3, 7…, 6, 8 that have changed, in that order. Removing a
// member writes tombstones for 8, 7 and 5.
const (
	epochType   = 3
	topicsType  = 4
	memberType  = 5
	targetsType = 6
	targetType  = 7
	currentType = 8
	patternType = 16
)

// Appender is implemented by the key and value types of package record.
type Appender interface {
	Append(dst []byte, version int16) []byte
}

// put adds a record to the result, or a tombstone if value is nil.
func (op *operation) put(kind int16, key, value Appender) {
	k := key.Append(binary.BigEndian.AppendUint16(nil, uint16(kind)), 0)
	if value == nil {
		op.record(k, nil)
		return
	}
	op.record(k, value.Append([]byte{0, 0}, 0))
}

func (op *operation) epochKey() Appender {
	return &record.ConsumerGroupMetadataKey{GroupID: op.g.id}
}

func (op *operation) topicsKey() Appender {
	return &record.ConsumerGroupPartitionMetadataKey{GroupID: op.g.id}
}

func (op *operation) targetsKey() Appender {
	return &record.ConsumerGroupTargetAssignmentMetadataKey{GroupID: op.g.id}
}

func (op *operation) writeEpoch(epoch int32, hash int64) {
	op.put(epochType, op.epochKey(), &record.ConsumerGroupMetadataValue{Epoch: epoch, MetadataHash: hash})
}

func (op *operation) writeTargets(epoch int32, at int64) {
	op.put(
		targetsType,
		op.targetsKey(),
		&record.ConsumerGroupTargetAssignmentMetadataValue{AssignmentEpoch: epoch, AssignmentTimestamp: at},
	)
}

func (op *operation) writeMember(m *consumerMember) {
	regex := m.regex
	v := &record.ConsumerGroupMemberMetadataValue{
		InstanceID:           m.instance,
		RackID:               m.rack,
		ClientID:             m.clientID,
		ClientHost:           m.clientHost,
		SubscribedTopicNames: m.topics,
		SubscribedTopicRegex: &regex,
		RebalanceTimeoutMs:   m.rebalance,
		ServerAssignor:       m.assignor,
	}
	if m.classic != nil {
		c := &record.ClassicMemberMetadata{SessionTimeoutMs: m.classic.session}
		for _, p := range m.classic.protocols {
			c.SupportedProtocols = append(c.SupportedProtocols,
				record.ClassicMemberProtocol{Name: p.name, Metadata: p.metadata})
		}
		v.ClassicMemberMetadata = c
	}
	op.put(memberType, &record.ConsumerGroupMemberMetadataKey{GroupID: op.g.id, MemberID: m.id}, v)
}

func (op *operation) writeTarget(member string, target assign.Partitions) {
	v := &record.ConsumerGroupTargetAssignmentMemberValue{}
	for _, topic := range target.Topics() {
		v.TopicPartitions = append(v.TopicPartitions,
			record.TargetTopicPartitions{TopicID: topic, Partitions: target[topic]})
	}
	op.put(targetType, &record.ConsumerGroupTargetAssignmentMemberKey{GroupID: op.g.id, MemberID: member}, v)
}

func (op *operation) writeCurrent(m *consumerMember) {
	op.put(
		currentType,
		&record.ConsumerGroupCurrentMemberAssignmentKey{GroupID: op.g.id, MemberID: m.id},
		&record.ConsumerGroupCurrentMemberAssignmentValue{
			MemberEpoch: m.epoch, PreviousMemberEpoch: m.previous, State: int8(m.state),
			AssignedPartitions: currentParts(m.assigned), PartitionsPendingRevocation: currentParts(m.revoking),
		},
	)
}

func currentParts(p parts) (out []record.CurrentTopicPartitions) {
	for _, topic := range p.topics() {
		t := record.CurrentTopicPartitions{
			TopicID:          topic,
			Partitions:       slices.Sorted(maps.Keys(p[topic])),
			AssignmentEpochs: []int32{},
		}
		for _, n := range t.Partitions {
			t.AssignmentEpochs = append(t.AssignmentEpochs, p[topic][n])
		}
		out = append(out, t)
	}
	return out
}

func (op *operation) writePattern(regex string, p pattern) {
	op.put(patternType, &record.ConsumerGroupRegularExpressionKey{GroupID: op.g.id, RegularExpression: regex},
		&record.ConsumerGroupRegularExpressionValue{Topics: p.topics, Version: p.version, Timestamp: p.at})
}

func (op *operation) tombstonePattern(regex string) {
	op.put(patternType, &record.ConsumerGroupRegularExpressionKey{GroupID: op.g.id, RegularExpression: regex}, nil)
}

func (op *operation) tombstoneMember(id string) {
	op.put(memberType, &record.ConsumerGroupMemberMetadataKey{GroupID: op.g.id, MemberID: id}, nil)
}

func (op *operation) tombstoneTarget(id string) {
	op.put(targetType, &record.ConsumerGroupTargetAssignmentMemberKey{GroupID: op.g.id, MemberID: id}, nil)
}

func (op *operation) tombstoneCurrent(id string) {
	op.put(currentType, &record.ConsumerGroupCurrentMemberAssignmentKey{GroupID: op.g.id, MemberID: id}, nil)
}

// tombstoneMemberRecords writes the tombstones of all of a member's records.
func (op *operation) tombstoneMemberRecords(id string) {
	op.tombstoneCurrent(id)
	op.tombstoneTarget(id)
	op.tombstoneMember(id)
}

// tombstoneConsumerGroup writes the tombstones of a whole group with the given members.
func (op *operation) tombstoneConsumerGroup(c *consumer, ids []string) {
	for _, id := range ids {
		op.tombstoneCurrent(id)
	}
	for _, id := range ids {
		op.tombstoneTarget(id)
	}
	op.put(targetsType, op.targetsKey(), nil)
	for _, id := range ids {
		op.tombstoneMember(id)
	}
	for _, regex := range slices.Sorted(maps.Keys(c.patterns)) {
		op.tombstonePattern(regex)
	}
	op.put(topicsType, op.topicsKey(), nil)
	op.put(epochType, op.epochKey(), nil)
}

// Reader is implemented by the key and value types of package record.
type Reader interface {
	Read(src []byte, version int16) error
}

// read decodes a record. ok is false if it cannot be decoded, and live is false for a tombstone.
func read(r coord.Record, key, value Reader) (live, ok bool) {
	if key.Read(r.Key[2:], 0) != nil {
		return false, false
	}
	if r.Value == nil {
		return false, true
	}
	if len(r.Value) < 2 || value.Read(r.Value[2:], int16(binary.BigEndian.Uint16(r.Value))) != nil {
		return false, false
	}
	return true, true
}

// consumerOf returns the consumer group that a record belongs to. It creates the group if the
// parameter make is true, as it is for every record except a tombstone.
func (m *Machine) consumerOf(id string, make bool) *consumer {
	g := m.groups[id]
	if g == nil && make {
		g = m.make(id)
	}
	if g == nil || g.consumer == nil && !make {
		return nil
	}
	if g.consumer == nil {
		g.consumer = newConsumer()
		g.other = nil
	}
	return g.consumer
}

func (m *Machine) replayEpoch(r coord.Record) {
	var k record.ConsumerGroupMetadataKey
	v := record.NewConsumerGroupMetadataValue()
	live, ok := read(r, &k, v)
	if !ok {
		return
	}
	if live {
		c := m.consumerOf(k.GroupID, true)
		c.epoch = v.Epoch
		c.hash = v.MetadataHash
		return
	}
	if g := m.groups[k.GroupID]; g != nil {
		g.consumer = nil
		m.removeIfUnused(g)
	}
}

func (m *Machine) replayTopics(r coord.Record) {
	var k record.ConsumerGroupPartitionMetadataKey
	if k.Read(r.Key[2:], 0) != nil {
		return
	}
	if c := m.consumerOf(k.GroupID, r.Value != nil); c != nil {
		c.legacy = r.Value != nil
	}
}

func (m *Machine) replayMember(r coord.Record) {
	var k record.ConsumerGroupMemberMetadataKey
	v := record.NewConsumerGroupMemberMetadataValue()
	live, ok := read(r, &k, v)
	if !ok {
		return
	}
	c := m.consumerOf(k.GroupID, live)
	if c == nil {
		return
	}
	if !live {
		c.drop(k.MemberID)
		delete(c.expecting, k.MemberID)
		return
	}
	next := c.copyOf(k.MemberID)
	next.instance = v.InstanceID
	next.rack = v.RackID
	next.clientID = v.ClientID
	next.clientHost = v.ClientHost
	next.topics = distinct(v.SubscribedTopicNames)
	next.regex = ""
	next.rebalance = v.RebalanceTimeoutMs
	next.assignor = v.ServerAssignor
	next.classic = nil
	if v.SubscribedTopicRegex != nil {
		next.regex = *v.SubscribedTopicRegex
	}
	if cm := v.ClassicMemberMetadata; cm != nil && len(cm.SupportedProtocols) > 0 {
		next.classic = &classicMetadata{session: cm.SessionTimeoutMs}
		for _, p := range cm.SupportedProtocols {
			next.classic.protocols = append(next.classic.protocols, supportedProtocol{p.Name, p.Metadata})
		}
	}
	c.put(next)
}

// copyOf returns a modifiable copy of a member, or a new member if there is none.
func (c *consumer) copyOf(id string) *consumerMember {
	if m := c.members[id]; m != nil {
		next := *m
		return &next
	}
	return newConsumerMember(id)
}

// distinct returns a sorted copy of list without duplicates.
func distinct[E cmp.Ordered](list []E) []E {
	list = slices.Clone(list)
	slices.Sort(list)
	return slices.Compact(list)
}

func (m *Machine) replayTargets(r coord.Record) {
	var k record.ConsumerGroupTargetAssignmentMetadataKey
	v := record.NewConsumerGroupTargetAssignmentMetadataValue()
	live, ok := read(r, &k, v)
	if !ok {
		return
	}
	c := m.consumerOf(k.GroupID, live)
	switch {
	case c == nil:
	case live:
		c.assignmentEpoch = v.AssignmentEpoch
		c.assignedAt = v.AssignmentTimestamp
	default:
		c.assignmentEpoch = firstEpoch
		c.assignedAt = 0
	}
}

func (m *Machine) replayTarget(r coord.Record) {
	var k record.ConsumerGroupTargetAssignmentMemberKey
	v := record.NewConsumerGroupTargetAssignmentMemberValue()
	live, ok := read(r, &k, v)
	if !ok {
		return
	}
	c := m.consumerOf(k.GroupID, live)
	switch {
	case c == nil:
	case live:
		target := make(assign.Partitions, len(v.TopicPartitions))
		for _, t := range v.TopicPartitions {
			if len(t.Partitions) > 0 {
				target[t.TopicID] = distinct(t.Partitions)
			}
		}
		c.targets[k.MemberID] = target
	default:
		delete(c.targets, k.MemberID)
	}
}

func (m *Machine) replayCurrent(r coord.Record) {
	var k record.ConsumerGroupCurrentMemberAssignmentKey
	v := record.NewConsumerGroupCurrentMemberAssignmentValue()
	live, ok := read(r, &k, v)
	if !ok {
		return
	}
	c := m.consumerOf(k.GroupID, live)
	if c == nil || !live && c.members[k.MemberID] == nil {
		return
	}
	next := c.copyOf(k.MemberID)
	next.epoch = leaveEpoch
	next.previous = leaveEpoch
	next.state = settled
	next.assigned = nil
	next.revoking = nil
	if live {
		next.epoch = v.MemberEpoch
		next.previous = v.PreviousMemberEpoch
		next.state = memberState(v.State)
		next.assigned = partsOf(v.AssignedPartitions, v.MemberEpoch)
		next.revoking = partsOf(v.PartitionsPendingRevocation, v.MemberEpoch)
	}
	c.put(next)
}

// partsOf decodes a list of partitions. Records written before KIP-1251 have no assignment epochs,
// so the member epoch is used instead.
func partsOf(list []record.CurrentTopicPartitions, epoch int32) parts {
	p := make(parts, len(list))
	for _, t := range list {
		for i, n := range t.Partitions {
			since := epoch
			if len(t.AssignmentEpochs) == len(t.Partitions) {
				since = t.AssignmentEpochs[i]
			}
			p.add(t.TopicID, n, since)
		}
	}
	return p
}

func (m *Machine) replayPattern(r coord.Record) {
	var k record.ConsumerGroupRegularExpressionKey
	v := record.NewConsumerGroupRegularExpressionValue()
	live, ok := read(r, &k, v)
	if !ok {
		return
	}
	c := m.consumerOf(k.GroupID, live)
	switch {
	case c == nil:
	case live:
		c.patterns[k.RegularExpression] = pattern{topics: distinct(v.Topics), version: v.Version, at: v.Timestamp}
	default:
		delete(c.patterns, k.RegularExpression)
	}
}

// each calls f with the sorted partitions of each topic, in topic ID order.
func (p parts) each(f func(topic model.UUID, partitions []int32)) {
	for _, topic := range p.topics() {
		f(topic, slices.Sorted(maps.Keys(p[topic])))
	}
}
