package streamsgroup

import (
	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/coord/group"
	"ottla.dev/ottla/internal/kafka/record"
)

// Key types of the records of streams groups. Package record has their fields.
const (
	epochType    = 17 // the group epoch; its tombstone deletes the group
	memberType   = 19 // a member's metadata
	targetsType  = 20 // the epoch of the target assignment
	targetType   = 21 // a member's target assignment
	currentType  = 22 // a member's epoch and assignment
	topologyType = 23
)

// put writes a record of the group, or a tombstone if value is nil.
func (g *streamsGroup) put(op *group.Op, keyType int16, value group.Appender) {
	op.Put(keyType, &record.StreamsGroupKey{GroupID: g.id}, value)
}

// putMember writes a record of a member, or a tombstone if value is nil.
func (g *streamsGroup) putMember(op *group.Op, keyType int16, id string, value group.Appender) {
	op.Put(keyType, &record.StreamsGroupMemberKey{GroupID: g.id, MemberID: id}, value)
}

// dropMember writes the tombstones of a member, and cancels its timers.
func (g *streamsGroup) dropMember(op *group.Op, id string) {
	op.CancelTimer(g.id, group.SessionTimer, id)
	op.CancelTimer(g.id, rebalanceTimer, id)
	for _, keyType := range []int16{currentType, targetType, memberType} {
		g.putMember(op, keyType, id, nil)
	}
}

func (g *streamsGroup) putTarget(op *group.Op, id string, a assignment) {
	var lists [roles][]record.StreamsTargetTasks
	for role, set := range a {
		for _, ids := range set.list() {
			lists[role] = append(lists[role], record.StreamsTargetTasks{
				SubtopologyID: ids.SubtopologyID,
				Partitions:    ids.Partitions,
			})
		}
	}
	g.putMember(op, targetType, id, &record.StreamsGroupTargetAssignmentMemberValue{
		ActiveTasks:  lists[active],
		StandbyTasks: lists[standby],
		WarmupTasks:  lists[warmup],
	})
}

func (g *streamsGroup) putCurrent(op *group.Op, id string, c current) {
	list := func(a assignment, role int) (out []record.StreamsTasks) {
		for _, ids := range a[role].list() {
			entry := record.StreamsTasks{SubtopologyID: ids.SubtopologyID, Partitions: ids.Partitions}
			for _, p := range ids.Partitions {
				if role == active {
					entry.AssignmentEpochs = append(entry.AssignmentEpochs, a[role][task{ids.SubtopologyID, p}])
				}
			}
			out = append(out, entry)
		}
		return out
	}
	g.putMember(op, currentType, id, &record.StreamsGroupCurrentMemberAssignmentValue{
		MemberEpoch:                   c.epoch,
		PreviousMemberEpoch:           c.previous,
		State:                         c.state,
		ActiveTasks:                   list(c.assigned, active),
		StandbyTasks:                  list(c.assigned, standby),
		WarmupTasks:                   list(c.assigned, warmup),
		ActiveTasksPendingRevocation:  list(c.revoking, active),
		StandbyTasksPendingRevocation: list(c.revoking, standby),
		WarmupTasksPendingRevocation:  list(c.revoking, warmup),
	})
}

func currentOf(v *record.StreamsGroupCurrentMemberAssignmentValue) current {
	convert := func(lists ...[]record.StreamsTasks) (a assignment) {
		for role, list := range lists {
			for _, ids := range list {
				for i, p := range ids.Partitions {
					var since int32
					if role == active {
						since = v.MemberEpoch
						if i < len(ids.AssignmentEpochs) { // Kafka 4.1 stored none
							since = ids.AssignmentEpochs[i]
						}
					}
					a.add(role, task{ids.SubtopologyID, p}, since)
				}
			}
		}
		return a
	}
	return current{
		epoch: v.MemberEpoch, previous: v.PreviousMemberEpoch, state: v.State,
		assigned: convert(v.ActiveTasks, v.StandbyTasks, v.WarmupTasks),
		revoking: convert(v.ActiveTasksPendingRevocation, v.StandbyTasksPendingRevocation,
			v.WarmupTasksPendingRevocation),
	}
}

func targetOf(v *record.StreamsGroupTargetAssignmentMemberValue) (a assignment) {
	for role, list := range [roles][]record.StreamsTargetTasks{v.ActiveTasks, v.StandbyTasks, v.WarmupTasks} {
		for _, ids := range list {
			for _, p := range ids.Partitions {
				a.add(role, task{ids.SubtopologyID, p}, 0)
			}
		}
	}
	return a
}

// Tombstone implements group.Membership. The order is Kafka's.
func (g *streamsGroup) Tombstone(op *group.Op) {
	g.put(op, targetsType, nil)
	g.put(op, epochType, nil)
	g.put(op, topologyType, nil)
}

// Replay implements group.Kind. After compaction the records of a group come in any order, so any
// of them creates the group.
func (k *Kind) Replay(gs group.Groups, keyType int16, r coord.Record) {
	switch keyType {
	case epochType, targetsType, topologyType:
		k.replayGroup(gs, keyType, r)
	case memberType, targetType, currentType:
		k.replayMember(gs, keyType, r)
	}
}

// owner returns the group that a record belongs to. A tombstone does not create it.
func (k *Kind) owner(gs group.Groups, id string, live bool) *streamsGroup {
	g, _ := find(gs, id)
	if g == nil && live {
		g = k.newGroup(id)
		gs.Set(id, g)
	}
	return g
}

func (k *Kind) replayGroup(gs group.Groups, keyType int16, r coord.Record) {
	var (
		key      record.StreamsGroupKey
		meta     record.StreamsGroupMetadataValue
		targets  record.StreamsGroupTargetAssignmentMetadataValue
		topology record.StreamsGroupTopologyValue
	)
	live, ok := group.Decode(r, &key,
		map[int16]group.Reader{epochType: &meta, targetsType: &targets, topologyType: &topology}[keyType])
	if !ok {
		return
	}
	switch g := k.owner(gs, key.GroupID, live); {
	case g == nil:
	case keyType == topologyType:
		g.topology = nil
		g.readers = nil
		g.layout = nil
		if live && checkTopology(&topology) == nil {
			g.topology = &topology
			g.readers = readersOf(&topology)
		}
	case keyType == targetsType:
		g.assignmentEpoch = max(firstEpoch, targets.AssignmentEpoch)
		g.assignedAt = targets.AssignmentTimestamp
	case live:
		g.meta = meta
	default:
		gs.Remove(g.id)
	}
}

func (k *Kind) replayMember(gs group.Groups, keyType int16, r coord.Record) {
	var (
		key    record.StreamsGroupMemberKey
		meta   record.StreamsGroupMemberMetadataValue
		target record.StreamsGroupTargetAssignmentMemberValue
		now    record.StreamsGroupCurrentMemberAssignmentValue
	)
	live, ok := group.Decode(r, &key,
		map[int16]group.Reader{memberType: &meta, targetType: &target, currentType: &now}[keyType])
	if !ok {
		return
	}
	id := key.MemberID
	switch g := k.owner(gs, key.GroupID, live); {
	case g == nil:
	case keyType == targetType && live:
		g.targets[id] = targetOf(&target)
	case keyType == targetType:
		delete(g.targets, id)
	case keyType == memberType && live:
		g.member(id).meta = meta
	case keyType == memberType:
		delete(g.members, id)
	case live:
		g.member(id).current = currentOf(&now)
	case g.members[id] != nil:
		g.members[id].current = newMember().current
	}
}

func newMember() *member {
	return &member{
		meta:    record.StreamsGroupMemberMetadataValue{RebalanceTimeoutMs: -1, TopologyEpoch: -1},
		current: current{previous: -1, state: stable},
	}
}

// member returns a member, which it creates if necessary.
func (g *streamsGroup) member(id string) *member {
	if g.members[id] == nil {
		g.members[id] = newMember()
	}
	return g.members[id]
}
