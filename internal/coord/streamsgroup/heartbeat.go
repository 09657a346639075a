package streamsgroup

import (
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord/group"
)

// This file decides who may send a heartbeat. stay.go handles that of a member.

// Member epochs with a special meaning.
const (
	joinEpoch        = 0
	leaveEpoch       = -1
	staticLeaveEpoch = -2 // the member keeps its tasks until its session expires
)

// HeartbeatResponse is the coordinator's response to a StreamsGroupHeartbeat request.
type HeartbeatResponse struct {
	kmsg.StreamsGroupHeartbeatResponse
	// Missing are the internal topics to create with the rights of the member. Do not modify them.
	Missing []kmsg.CreateTopicsRequestTopic
}

// Failure returns a response with an error code, and a message unless format is empty.
func Failure(code int16, format string, args ...any) *HeartbeatResponse {
	r := &HeartbeatResponse{StreamsGroupHeartbeatResponse: kmsg.NewStreamsGroupHeartbeatResponse()}
	r.ErrorCode = code
	r.Status = []kmsg.StreamsGroupHeartbeatResponseStatus{}
	if format != "" {
		r.ErrorMessage = new(fmt.Sprintf(format, args...))
	}
	return r
}

// invalid returns why a heartbeat is invalid regardless of the group's state, or "".
func invalid(req *kmsg.StreamsGroupHeartbeatRequest) string {
	blank := func(s *string) bool { return s != nil && strings.TrimSpace(*s) == "" }
	joins := req.MemberEpoch == joinEpoch
	lists := [roles][]kmsg.TaskIDs{req.ActiveTasks, req.StandbyTasks, req.WarmupTasks}
	switch {
	case req.Topology != nil &&
		slices.ContainsFunc(
			req.Topology.Subtopologies,
			func(s kmsg.StreamsGroupHeartbeatRequestTopologySubtopology) bool { return len(s.SourceTopicRegex) > 0 },
		):
		return "Regular expressions for source topics are not supported yet."
	case blank(&req.MemberID):
		return "MemberId can't be empty."
	case blank(&req.Group):
		return "GroupId can't be empty."
	case blank(req.InstanceID):
		return "InstanceId can't be empty."
	case blank(req.RackID):
		return "RackId can't be empty."
	case joins && req.RebalanceTimeoutMillis == -1:
		return "RebalanceTimeoutMs must be provided in first request."
	case req.MemberEpoch == staticLeaveEpoch && req.InstanceID == nil:
		return "InstanceId can't be null."
	case req.MemberEpoch < staticLeaveEpoch:
		return fmt.Sprintf("MemberEpoch is %d, but must be greater than or equal to -2.", req.MemberEpoch)
	}
	for role, list := range lists {
		if joins && (list == nil || len(list) > 0) {
			return [roles]string{"Active", "Standby", "Warmup"}[role] + "Tasks must be empty when (re-)joining."
		}
		if tooMany(list) {
			return fmt.Sprintf("A member can own %d tasks of each type, and a subtopology ID can have %d bytes.",
				maxTasks, maxIDLength)
		}
		if (list == nil) != (req.ActiveTasks == nil) {
			return "If one task-type is non-null, all must be non-null."
		}
	}
	switch {
	case joins && req.Topology == nil:
		return "Topology must be non-null when (re-)joining."
	case !joins && req.Topology != nil:
		return "Topology can only be provided when (re-)joining."
	}
	return ""
}

// tooMany reports whether a list of tasks exceeds the limits of every topology.
func tooMany(list []kmsg.TaskIDs) bool {
	n := 0
	for _, ids := range list {
		if n += max(1, len(ids.Partitions)); n > maxTasks || len(ids.SubtopologyID) > maxIDLength {
			return true
		}
	}
	return false
}

// heartbeat handles StreamsGroupHeartbeat, with which a member joins, stays in and leaves the group.
func (k *Kind) heartbeat(op *group.Op, req *kmsg.StreamsGroupHeartbeatRequest) *HeartbeatResponse {
	if why := invalid(req); why != "" {
		return Failure(kerr.InvalidRequest.Code, "%s", why)
	}
	g, exists := find(op.Groups(), req.Group)
	created := g == nil
	switch {
	case !created:
	case req.MemberEpoch == joinEpoch && (!exists || op.ReplaceEmptyClassic(req.Group)):
		g = k.newGroup(req.Group)
	case exists:
		return Failure(kerr.GroupIDNotFound.Code, "Group %s is not a streams group.", req.Group)
	case req.MemberEpoch < 0:
		return Failure(kerr.GroupIDNotFound.Code, "Group %s not found.", req.Group)
	default:
		return Failure(kerr.GroupIDNotFound.Code, "Streams group %s not found.", req.Group)
	}
	stored, r := g.identify(req)
	switch {
	case r != nil:
	case req.MemberEpoch < 0:
		r = g.leave(op, req)
	default:
		r = (&heartbeat{op: op, g: g, req: req, stored: stored}).stay()
	}
	if r.ErrorCode != 0 {
		op.Discard()
	} else if created {
		op.Groups().Set(g.id, g)
	}
	return r
}

// identify checks the sender of a heartbeat. It returns the ID under which the group knows the member:
// "" for a new one, and that of its predecessor for a static member that has restarted.
func (g *streamsGroup) identify(req *kmsg.StreamsGroupHeartbeatRequest) (stored string, failure *HeartbeatResponse) {
	id := req.MemberID
	joins := req.MemberEpoch == joinEpoch
	if g.members[id] != nil {
		stored = id
	}
	if req.InstanceID != nil {
		switch static := g.static(*req.InstanceID); {
		case static == "" && !joins:
			return "", Failure(kerr.UnknownMemberID.Code, "Instance id %s is unknown.", *req.InstanceID)
		case static == "" || static == id:
		case !joins || stored != "":
			return "", Failure(kerr.FencedInstanceID.Code,
				"Static member %s with instance id %s was fenced by member %s.", id, *req.InstanceID, static)
		case g.members[static].epoch != staticLeaveEpoch:
			return "", Failure(kerr.UnreleasedInstanceID.Code,
				"Static member %s with instance id %s cannot join the group because the instance id is owned by %s member.",
				id, *req.InstanceID, static)
		default:
			stored = static
		}
	}
	switch m := g.members[stored]; {
	case m == nil && !joins:
		return "", Failure(kerr.UnknownMemberID.Code, "Member %s is not a member of group %s.", id, g.id)
	case m == nil && len(g.members) >= g.kind.MaxSize:
		return "", Failure(kerr.GroupMaxSizeReached.Code,
			"The streams group has reached its maximum capacity of %d members.", g.kind.MaxSize)
	case req.MemberEpoch <= joinEpoch || req.MemberEpoch == m.epoch:
	default: // the last response may have been lost
		owned := ownedOf(req)
		if req.MemberEpoch > m.epoch || req.MemberEpoch != m.previous || owned == nil || !owned.within(m.assigned) {
			return "", Failure(kerr.FencedMemberEpoch.Code,
				"The member epoch is %d, but the coordinator expects %d. The member must abandon all its tasks and rejoin.",
				req.MemberEpoch, m.epoch)
		}
	}
	return stored, nil
}

func (g *streamsGroup) leave(op *group.Op, req *kmsg.StreamsGroupHeartbeatRequest) *HeartbeatResponse {
	id := req.MemberID
	if req.ShutdownApplication && g.shutdownBy == "" {
		g.shutdownBy = id
	}
	if req.MemberEpoch == leaveEpoch {
		g.remove(op, id)
	} else {
		was := g.members[id].current
		away := current{epoch: staticLeaveEpoch, previous: was.previous, state: was.state}
		for role, set := range was.assigned {
			for t := range set {
				away.assigned.add(role, t, 0)
			}
		}
		g.putCurrent(op, id, away)
		op.CancelTimer(g.id, rebalanceTimer, id)
	}
	r := Failure(0, "")
	r.MemberID = id
	r.MemberEpoch = req.MemberEpoch
	return r
}
