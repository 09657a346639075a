package sharegroup

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord/group"
	"ottla.dev/ottla/internal/coord/group/assign"
	"ottla.dev/ottla/internal/kafka/record"
)

// Member epochs with a special meaning.
const (
	joinEpoch  = 0
	leaveEpoch = -1
)

// eagerInterval is the shortest heartbeat interval of a member that waits for its first partitions.
const eagerInterval = 100 * time.Millisecond

func heartbeatError(err *kerr.Error, format string, args ...any) *kmsg.ShareGroupHeartbeatResponse {
	return &kmsg.ShareGroupHeartbeatResponse{ErrorCode: err.Code, ErrorMessage: new(fmt.Sprintf(format, args...))}
}

// invalid returns why a heartbeat is invalid regardless of the group's state, or "".
func invalid(req *kmsg.ShareGroupHeartbeatRequest) string {
	switch {
	case strings.TrimSpace(req.MemberID) == "":
		return "MemberId can't be empty."
	case strings.TrimSpace(req.GroupID) == "":
		return "GroupId can't be empty."
	case req.RackID != nil && strings.TrimSpace(*req.RackID) == "":
		return "RackId can't be empty."
	case req.MemberEpoch == joinEpoch && len(req.SubscribedTopicNames) == 0:
		return "SubscribedTopicNames must be set in first request."
	case req.MemberEpoch < leaveEpoch:
		return "MemberEpoch is invalid."
	}
	return ""
}

// heartbeat handles ShareGroupHeartbeat, with which a member joins, stays in and leaves the group.
func (k *Kind) heartbeat(op *group.Op, req *kmsg.ShareGroupHeartbeatRequest) *kmsg.ShareGroupHeartbeatResponse {
	if why := invalid(req); why != "" {
		return heartbeatError(kerr.InvalidRequest, "%s", why)
	}
	id := req.MemberID
	joins := req.MemberEpoch == joinEpoch
	g, exists := find(op.Groups(), req.GroupID)
	if g == nil {
		if exists || !joins {
			return heartbeatError(kerr.GroupIDNotFound, "%s", notFound(req.GroupID, exists))
		}
		g = k.newGroup(req.GroupID)
	}
	m := g.members[id]
	switch {
	case m == nil && req.MemberEpoch != leaveEpoch && len(g.members) >= k.MaxSize:
		return heartbeatError(kerr.GroupMaxSizeReached,
			"The share group has reached its maximum capacity of %d members.", k.MaxSize)
	case m == nil && !joins:
		return heartbeatError(kerr.UnknownMemberID, "Member %s is not a member of group %s.", id, g.id)
	case req.MemberEpoch == leaveEpoch:
		g.remove(op, id)
		return &kmsg.ShareGroupHeartbeatResponse{MemberID: &id, MemberEpoch: leaveEpoch}
	case g.task != nil && g.task.exclusive:
		return heartbeatError(kerr.CoordinatorLoadInProgress, "%s", busy)
	case !joins && req.MemberEpoch != m.epoch && req.MemberEpoch != m.previous: // the last response may have been lost
		return heartbeatError(kerr.FencedMemberEpoch,
			"The member epoch is %d, but the coordinator expects %d. The member must rejoin.", req.MemberEpoch, m.epoch)
	}
	return g.stay(op, req, m)
}

// stay handles a valid heartbeat of a member, or of a client that joins if old is nil.
func (g *shareGroup) stay(
	op *group.Op, req *kmsg.ShareGroupHeartbeatRequest, old *member,
) *kmsg.ShareGroupHeartbeatResponse {
	id := req.MemberID
	settings := g.settings(op)
	var was member
	var session *group.Session
	if old != nil {
		was = *old
		session = &old.session
	}
	now := was.updated(req, op.Client().ID, op.Client().Host)
	if old == nil || !now.equal(was.metadata) {
		g.putMember(op, memberType, id, &record.ShareGroupMemberMetadataValue{
			RackID:               now.rack,
			ClientID:             now.clientID,
			ClientHost:           now.clientHost,
			SubscribedTopicNames: now.topics,
		})
		if size := op.Size(); size > op.MaxBatch {
			op.Discard()
			return heartbeatError(kerr.UnknownServerError,
				"The member's metadata is too large: %d bytes, the limit is %d.", size, op.MaxBatch)
		}
	}
	next := progress{reached: g.assignmentEpoch, target: g.targets[id]}
	resubscribed := !slices.Equal(now.topics, was.topics)
	unsettled := resubscribed || !g.settled
	if unsettled {
		next = g.advance(op, id, now.topics, resubscribed, settings.AssignmentInterval)
	}
	epoch := next.reached
	assigned := was.assigned
	if epoch != was.epoch || resubscribed {
		assigned = subscribed(op, next.target, now.topics)
		previous := was.previous
		if epoch != was.epoch {
			previous = was.epoch
		}
		g.putMember(op, currentType, id, &record.ShareGroupCurrentMemberAssignmentValue{
			MemberEpoch:         epoch,
			PreviousMemberEpoch: previous,
			AssignedPartitions:  listOf(assigned),
		})
	}
	if unsettled {
		complete := g.initialize(op, next.epoch, next.topics)
		g.settled = complete && next.reached == next.epoch
		if !complete {
			next.wait = max(next.wait, g.backoff, eagerInterval)
		}
	}
	op.RenewSession(g.id, id, session, settings.SessionTimeout)
	if _, exists := op.Groups().Find(g.id); !exists {
		op.Groups().Set(g.id, g)
	}

	interval := settings.HeartbeatInterval
	if next.wait > 0 && len(assigned) == 0 {
		interval = min(interval, max(next.wait, eagerInterval))
	}
	r := &kmsg.ShareGroupHeartbeatResponse{
		MemberID:                &id,
		MemberEpoch:             epoch,
		HeartbeatIntervalMillis: int32(interval.Milliseconds()),
	}
	if req.SubscribedTopicNames != nil || req.MemberEpoch != was.epoch || !assigned.Equal(was.assigned) {
		r.Assignment = &kmsg.ShareGroupHeartbeatResponseAssignment{}
		for _, topic := range assigned.Topics() {
			r.Assignment.TopicPartitions = append(r.Assignment.TopicPartitions,
				kmsg.ShareGroupHeartbeatResponseAssignmentTopicPartition{TopicID: topic, Partitions: assigned[topic]})
		}
	}
	return r
}

// updated returns the metadata after a heartbeat. Omitted fields keep their values.
func (a metadata) updated(req *kmsg.ShareGroupHeartbeatRequest, clientID, clientHost string) metadata {
	a.clientID = clientID
	a.clientHost = clientHost
	if req.RackID != nil {
		a.rack = req.RackID
	}
	if req.SubscribedTopicNames != nil {
		a.topics = distinct(req.SubscribedTopicNames)
	}
	return a
}

// progress is the state of a group after the records of a member's heartbeat.
type progress struct {
	epoch, reached int32             // the group epoch and the assignment epoch
	topics         []string          // the topics that any member subscribes to
	target         assign.Partitions // the member's target assignment
	wait           time.Duration     // how soon to expect a newer assignment; 0 if none is due
}

// advance increments the group epoch if subscriptions or partitions have changed, and computes the
// target assignment if the assignment interval allows it.
func (g *shareGroup) advance(op *group.Op, id string, topics []string, bump bool, interval time.Duration) progress {
	subscriptions := g.subscriptions(id, topics)
	names := union(subscriptions)
	ready := subscribed(op, g.stored.initialized, names)
	var inTargets assign.Partitions
	for _, t := range g.targets {
		inTargets = inTargets.With(t)
	}
	epoch := g.epoch
	hash := op.TopicsHash(names)
	if bump || hash != g.hash || epoch == g.assignmentEpoch && len(ready.Without(inTargets)) > 0 {
		epoch++
		g.putEpoch(op, epoch, hash)
	}
	reached := g.assignmentEpoch
	target := g.targets[id]
	wait := time.Duration(0)
	if epoch > reached {
		// The interval limits how often members are disturbed, which none are while nothing is assigned.
		since := op.Now.Sub(time.UnixMilli(g.assignedAt))
		if wait = interval - since; wait <= 0 || since < 0 || len(inTargets) == 0 {
			reached = epoch
			target = g.retarget(op, epoch, subscriptions, ready)[id]
			wait = 0
		}
	}
	return progress{epoch, reached, names, target, wait}
}

// retarget computes and writes the target assignment of an epoch.
func (g *shareGroup) retarget(
	op *group.Op, epoch int32, subscriptions map[string][]string, ready assign.Partitions,
) map[string]assign.Partitions {
	ids := slices.Sorted(maps.Keys(subscriptions))
	members := make([]assign.Member, len(ids))
	for i, id := range ids {
		members[i] = assign.Member{
			ID:     id,
			Topics: subscribed(op, ready, subscriptions[id]).Topics(),
			Has:    g.targets[id],
		}
	}
	targets := assign.Simple(members, ready)
	for _, id := range ids {
		if old, ok := g.targets[id]; !ok || !old.Equal(targets[id]) {
			g.putMember(op, targetType, id,
				&record.ShareGroupTargetAssignmentMemberValue{TopicPartitions: listOf(targets[id])})
		}
	}
	g.putTargets(op, epoch, op.Now.UnixMilli())
	return targets
}

// subscribed returns the partitions of p that belong to the named topics.
func subscribed(op *group.Op, p assign.Partitions, names []string) assign.Partitions {
	out := assign.Partitions{}
	for _, name := range names {
		if t, ok := op.Image.Topic(name); ok && len(p[t.ID]) > 0 {
			out[t.ID] = p[t.ID]
		}
	}
	return out
}

// remove removes a member from the group.
func (g *shareGroup) remove(op *group.Op, id string) {
	op.CancelTimer(g.id, group.SessionTimer, id)
	g.putMember(op, currentType, id, nil)
	g.putMember(op, targetType, id, nil)
	g.putMember(op, memberType, id, nil)
	g.putEpoch(op, g.epoch+1, op.TopicsHash(union(g.subscriptions(id, nil))))
	if len(g.members) == 1 {
		g.putTargets(op, g.epoch+1, 0)
	}
	g.settled = false
}

// describe handles ShareGroupDescribe for one group.
func describe(op *group.Op, id string) kmsg.Response {
	out := kmsg.ShareGroupDescribeResponseGroup{GroupID: id, AuthorizedOperations: math.MinInt32}
	switch g, exists := find(op.Groups(), id); {
	case id == "":
		out.ErrorCode = kerr.InvalidGroupID.Code
	case g == nil:
		out.ErrorCode = kerr.GroupIDNotFound.Code
		out.ErrorMessage = new(notFound(id, exists))
	default:
		out.GroupState = g.State()
		out.GroupEpoch = g.epoch
		out.AssignmentEpoch = g.assignmentEpoch
		out.Assignor = g.kind.Assignor
		for _, id := range g.ids() {
			m := g.members[id]
			dm := kmsg.ShareGroupDescribeResponseGroupMember{
				MemberID:             id,
				RackID:               m.rack,
				MemberEpoch:          m.epoch,
				ClientID:             m.clientID,
				ClientHost:           m.clientHost,
				SubscribedTopicNames: m.topics,
			}
			for _, topic := range m.assigned.Topics() {
				if t, ok := op.Image.TopicByID(topic); ok {
					dm.Assignment.TopicPartitions = append(dm.Assignment.TopicPartitions,
						kmsg.ShareGroupDescribeResponseGroupMemberAssignmentTopicPartition{
							TopicID:    topic,
							Topic:      t.Name,
							Partitions: m.assigned[topic],
						})
				}
			}
			out.Members = append(out.Members, dm)
		}
	}
	return &kmsg.ShareGroupDescribeResponse{Groups: []kmsg.ShareGroupDescribeResponseGroup{out}}
}
