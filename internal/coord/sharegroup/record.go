package sharegroup

import (
	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/coord/group"
	"ottla.dev/ottla/internal/coord/group/assign"
	"ottla.dev/ottla/internal/kafka/record"
)

// Key types of the records of share groups. Package record has their fields.
const (
	memberType  = 10 // a member's metadata and subscription
	epochType   = 11 // the group epoch; its tombstone deletes the group
	targetsType = 12 // the epoch of the target assignment
	targetType  = 13 // a member's target assignment
	currentType = 14 // a member's epoch and assignment
	storedType  = 15 // the partitions that have state in the share coordinator
)

// put writes a record of the group, or a tombstone if value is nil.
func (g *shareGroup) put(op *group.Op, keyType int16, value group.Appender) {
	op.Put(keyType, &record.ShareGroupKey{GroupID: g.id}, value)
}

// putMember writes a record of a member, or a tombstone if value is nil.
func (g *shareGroup) putMember(op *group.Op, keyType int16, id string, value group.Appender) {
	op.Put(keyType, &record.ShareGroupMemberKey{GroupID: g.id, MemberID: id}, value)
}

func (g *shareGroup) putEpoch(op *group.Op, epoch int32, hash int64) {
	g.put(op, epochType, &record.ShareGroupMetadataValue{Epoch: epoch, MetadataHash: hash})
}

func (g *shareGroup) putTargets(op *group.Op, epoch int32, at int64) {
	g.put(op, targetsType,
		&record.ShareGroupTargetAssignmentMetadataValue{AssignmentEpoch: epoch, AssignmentTimestamp: at})
}

// Tombstone implements group.Membership.
func (g *shareGroup) Tombstone(op *group.Op) {
	g.put(op, targetsType, nil)
	g.put(op, storedType, nil)
	g.put(op, epochType, nil)
}

// Replay implements group.Kind. After compaction the records of a group come in any order, so any
// of them creates the group.
func (k *Kind) Replay(gs group.Groups, keyType int16, r coord.Record) {
	switch keyType {
	case epochType, targetsType, storedType:
		k.replayGroup(gs, keyType, r)
	case memberType, targetType, currentType:
		k.replayMember(gs, keyType, r)
	}
}

// owner returns the group that a record belongs to. A tombstone does not create it.
func (k *Kind) owner(gs group.Groups, id string, live bool) *shareGroup {
	g, _ := find(gs, id)
	if g == nil && live {
		g = k.newGroup(id)
		gs.Set(id, g)
	}
	return g
}

func (k *Kind) replayGroup(gs group.Groups, keyType int16, r coord.Record) {
	var (
		key     record.ShareGroupKey
		epoch   record.ShareGroupMetadataValue
		targets record.ShareGroupTargetAssignmentMetadataValue
		state   record.ShareGroupStatePartitionMetadataValue
	)
	live, ok := group.Decode(r, &key,
		map[int16]group.Reader{epochType: &epoch, targetsType: &targets, storedType: &state}[keyType])
	if !ok {
		return
	}
	switch g := k.owner(gs, key.GroupID, live); {
	case g == nil:
	case keyType == storedType:
		g.stored = storedOf(&state)
	case keyType == targetsType:
		g.assignmentEpoch = max(firstEpoch, targets.AssignmentEpoch)
		g.assignedAt = targets.AssignmentTimestamp
	case live:
		g.epoch = epoch.Epoch
		g.hash = epoch.MetadataHash
	default:
		gs.Remove(g.id)
	}
}

func (k *Kind) replayMember(gs group.Groups, keyType int16, r coord.Record) {
	var (
		key     record.ShareGroupMemberKey
		meta    record.ShareGroupMemberMetadataValue
		target  record.ShareGroupTargetAssignmentMemberValue
		current record.ShareGroupCurrentMemberAssignmentValue
	)
	live, ok := group.Decode(r, &key,
		map[int16]group.Reader{memberType: &meta, targetType: &target, currentType: &current}[keyType])
	if !ok {
		return
	}
	id := key.MemberID
	switch g := k.owner(gs, key.GroupID, live); {
	case g == nil:
	case keyType == targetType && live:
		g.targets[id] = partitionsOf(target.TopicPartitions)
	case keyType == targetType:
		delete(g.targets, id)
	case keyType == memberType && live:
		g.member(id).metadata = metadata{
			rack:       meta.RackID,
			clientID:   meta.ClientID,
			clientHost: meta.ClientHost,
			topics:     distinct(meta.SubscribedTopicNames),
		}
	case keyType == memberType:
		delete(g.members, id)
	case live:
		m := g.member(id)
		m.epoch = current.MemberEpoch
		m.previous = current.PreviousMemberEpoch
		m.assigned = partitionsOf(current.AssignedPartitions)
	}
}

// member returns a member, creating it if necessary.
func (g *shareGroup) member(id string) *member {
	if g.members[id] == nil {
		g.members[id] = &member{previous: -1}
	}
	return g.members[id]
}

func partitionsOf(list []record.ShareTopicPartitions) assign.Partitions {
	p := make(assign.Partitions, len(list))
	for _, t := range list {
		if len(t.Partitions) > 0 {
			p[t.TopicID] = distinct(t.Partitions)
		}
	}
	return p
}

func listOf(p assign.Partitions) (list []record.ShareTopicPartitions) {
	for _, topic := range p.Topics() {
		list = append(list, record.ShareTopicPartitions{TopicID: topic, Partitions: p[topic]})
	}
	return list
}
