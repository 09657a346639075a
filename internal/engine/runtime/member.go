package runtime

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/sys/retry"
)

const (
	// protocolType is the type of ordinary consumers, so that Kafka's tools show the group's partitions and lag.
	protocolType     = "consumer"
	protocolName     = "ottla-streams"
	rebalanceTimeout = time.Minute
	leaveTimeout     = 2 * time.Second
)

// A member is a worker's membership in the application's consumer group. It speaks the classic protocol (JoinGroup,
// SyncGroup and Heartbeat), and carries the assignment of tasks as JSON in the user data.
//
// The membership is static, under a name that derives from the state directory. An instance that restarts after a crash
// thus replaces its former self at once, and does not wait for the old session to time out.
type member struct {
	coordinator
	name           string // the group instance ID
	sessionTimeout time.Duration
	id             string
	generation     int32 // 0 before the first
	leads          bool

	shared  *Shared     // may be nil
	resting atomic.Bool // the worker has no work, and sends its heartbeats on the shared connections
	alone   atomic.Bool // the group has no other instance
}

// lostMembership reports whether an error shows that the member's tasks may belong to others.
func lostMembership(err error) bool {
	return errclass.LostMembership(err) || errors.Is(err, kerr.GroupIDNotFound)
}

func (m *member) explain(err error) error {
	switch {
	case errors.Is(err, kerr.FencedInstanceID):
		return fmt.Errorf(
			"group %q: %w; a copy of this instance's state directory is in use, and each instance needs its own",
			m.key, err)
	case errors.Is(err, kerr.InconsistentGroupProtocol):
		return fmt.Errorf("group %q: %w; other consumers use this group, so choose another application ID", m.key, err)
	}
	return fmt.Errorf("group %q: %w", m.key, err)
}

// join takes part in rebalances until the member has an assignment. continuous is false if the member has missed the
// assignment of a generation. Another member may have run its tasks in that generation, so the caller must open them
// again even if they are the same tasks.
func (m *member) join(ctx context.Context, s subscription) (a assignment, own workerTasks, continuous bool, err error) {
	previous := m.generation
	continuous = true
	for range retry.Every(5 * time.Millisecond).Loop(ctx) {
		s.Nonce = rand.Text()
		a, err = m.joinOnce(ctx, &s)
		switch {
		case errclass.Is(err, kerr.UnknownMemberID, kerr.GroupIDNotFound):
			// The coordinator has dropped the member, which must join as a new member.
			m.id = ""
			continuous = false
		case lostMembership(err) || errors.Is(err, kerr.MemberIDRequired): // join again
		case err != nil:
			return a, own, false, m.explain(err)
		default:
			// A static member that has restarted gets its old assignment without a rebalance, although its address or
			// its topology may have changed. The old assignment lacks the current nonce. In that case the member joins
			// again, which forces a rebalance.
			if i := slices.IndexFunc(a.Workers, func(w workerTasks) bool { return w.Nonce == s.Nonce }); i >= 0 {
				return a, a.Workers[i], continuous && m.generation == previous+1, nil
			}
		}
	}
	return a, own, false, ctx.Err()
}

// joinOnce sends one JoinGroup and the SyncGroup that follows it.
func (m *member) joinOnce(ctx context.Context, s *subscription) (a assignment, err error) {
	metadata := kmsg.NewConsumerMemberMetadata()
	for _, sub := range s.Subs {
		metadata.Topics = append(metadata.Topics, slices.Sorted(maps.Keys(sub.Inputs))...)
	}
	if metadata.UserData, err = json.Marshal(s); err != nil {
		return a, err
	}
	err = m.call(ctx, func(node *kgo.Broker) error {
		req := kmsg.NewPtrJoinGroupRequest()
		req.Group = m.key
		req.MemberID = m.id
		req.InstanceID = &m.name
		req.ProtocolType = protocolType
		req.SessionTimeoutMillis = int32(m.sessionTimeout.Milliseconds())
		req.RebalanceTimeoutMillis = int32(rebalanceTimeout.Milliseconds())
		req.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: protocolName, Metadata: metadata.AppendTo(nil)}}
		joined, err := send[*kmsg.JoinGroupResponse](ctx, node, req)
		if err != nil {
			return err
		}
		if err = kerr.ErrorForCode(joined.ErrorCode); err == nil || errors.Is(err, kerr.MemberIDRequired) {
			m.id = joined.MemberID
		}
		if err != nil {
			return err
		}
		m.generation = joined.Generation
		m.leads = joined.LeaderID == joined.MemberID
		if a, err = m.sync(ctx, node, s, joined); retriable(err) {
			m.node.Store(nil)
			// Return to join instead of retrying here. The assignment may be lost, and join accounts for missed
			// generations.
			return kerr.RebalanceInProgress
		}
		return err
	})
	return a, err
}

// sync returns the assignment of the generation that was just joined. The group's leader computes it first.
func (m *member) sync(
	ctx context.Context, node *kgo.Broker, s *subscription, joined *kmsg.JoinGroupResponse,
) (a assignment, err error) {
	req := kmsg.NewPtrSyncGroupRequest()
	req.Group = m.key
	req.Generation = m.generation
	req.MemberID = m.id
	req.InstanceID = &m.name
	req.ProtocolType = new(protocolType)
	req.Protocol = new(protocolName)
	if m.leads && !joined.SkipAssignment && len(joined.Members) > 0 {
		if req.GroupAssignment, err = assign(s, joined.Members); err != nil {
			return a, err
		}
	}
	resp, err := send[*kmsg.SyncGroupResponse](ctx, node, req)
	if err != nil {
		return a, err
	}
	if err := kerr.ErrorForCode(resp.ErrorCode); err != nil || len(resp.MemberAssignment) == 0 {
		return a, err
	}
	var assigned kmsg.ConsumerMemberAssignment
	if err := cmp.Or(assigned.ReadFrom(resp.MemberAssignment), json.Unmarshal(assigned.UserData, &a)); err != nil {
		return a, fmt.Errorf("invalid assignment: %w", err)
	}
	if a.Version != protocolVersion {
		return a, fmt.Errorf("assignment version %d is not supported; upgrade this instance", a.Version)
	}
	return a, nil
}

// assign computes the assignment. Each member's part also lists its partitions, for the tools that show groups.
func assign(own *subscription, members []kmsg.JoinGroupResponseMember) ([]kmsg.SyncGroupRequestGroupAssignment, error) {
	slices.SortFunc(members, func(a, b kmsg.JoinGroupResponseMember) int { return cmp.Compare(a.MemberID, b.MemberID) })
	subscriptions := make([]subscription, len(members))
	for i, member := range members {
		var metadata kmsg.ConsumerMemberMetadata
		err := cmp.Or(metadata.ReadFrom(member.ProtocolMetadata), json.Unmarshal(metadata.UserData, &subscriptions[i]))
		if err != nil {
			return nil, fmt.Errorf("invalid subscription of member %s: %w", member.MemberID, err)
		}
	}
	a := balance(own, subscriptions)

	// Every member gets the whole assignment as user data, so that it can find the owner of any task.
	data, err := json.Marshal(a)
	var parts []kmsg.SyncGroupRequestGroupAssignment
	for i, w := range a.Workers {
		var partitions []partitionID
		for _, sub := range subscriptions[i].Subs {
			for topic, n := range sub.Inputs {
				for _, t := range w.Active {
					if t.Sub == sub.Name && t.Partition < n {
						partitions = append(partitions, partitionID{topic, t.Partition})
					}
				}
			}
		}
		assigned := kmsg.ConsumerMemberAssignment{UserData: data}
		for topic, numbers := range byTopic(partitions) {
			assigned.Topics = append(assigned.Topics,
				kmsg.ConsumerMemberAssignmentTopic{Topic: topic, Partitions: numbers})
		}
		parts = append(parts, kmsg.SyncGroupRequestGroupAssignment{
			MemberID:         members[i].MemberID,
			MemberAssignment: assigned.AppendTo(nil),
		})
	}
	return parts, err
}

// heartbeats sends heartbeats for the current generation in the background, until ctx ends. signal is called with the
// first error, on the loop's goroutine. The heartbeats continue after that, so that the session does not expire while
// the worker finishes its commit before a rebalance.
func (m *member) heartbeats(ctx context.Context, l *loop, interval time.Duration, signal func(error)) {
	// Copy the fields, which the worker's goroutine changes when it joins again.
	id := m.id
	generation := m.generation
	l.background(func() func() error {
		for signaled := false; retry.Sleep(ctx, m.untilHeartbeat(interval)) == nil; {
			// A resting worker tries the shared connection first, so that its own connections can close.
			if m.shared != nil && m.resting.Load() &&
				m.shared.heartbeat(ctx, m.nodeID.Load(), m.heartbeatRequest(id, generation), interval) {
				continue
			}
			err := m.heartbeat(ctx, id, generation)
			if err != nil && !signaled {
				signaled = true
				l.background(func() func() error {
					return func() error {
						// If the worker has joined again meanwhile, the error concerns an old generation.
						if ctx.Err() == nil {
							signal(err)
						}
						return nil
					}
				})
			}
		}
		return nil
	})
}

// untilHeartbeat returns the pause before the next heartbeat. Frequent heartbeats let a member learn early of a
// rebalance, and take over the tasks of a failed instance. A resting member without other instances only has to keep
// its session alive and let new instances join, so it pauses for longer.
func (m *member) untilHeartbeat(interval time.Duration) time.Duration {
	const slowdown = 3 // leaves three heartbeats in a session timeout, as Kafka recommends
	if m.resting.Load() && m.alone.Load() {
		interval *= slowdown
	}
	return m.shared.UntilNext(interval)
}

func (m *member) heartbeatRequest(id string, generation int32) *kmsg.HeartbeatRequest {
	req := kmsg.NewPtrHeartbeatRequest()
	req.Group = m.key
	req.Generation = generation
	req.MemberID = id
	req.InstanceID = &m.name
	return req
}

func (m *member) heartbeat(ctx context.Context, id string, generation int32) error {
	return m.call(ctx, func(node *kgo.Broker) error {
		resp, err := send[*kmsg.HeartbeatResponse](m.conn.ctx, node, m.heartbeatRequest(id, generation))
		if err != nil {
			return err
		}
		return kerr.ErrorForCode(resp.ErrorCode)
	})
}

// leave makes the group reassign the member's tasks at once. If that fails, the session times out.
func (m *member) leave() {
	ctx, cancel := context.WithTimeout(m.conn.ctx, leaveTimeout)
	defer cancel()
	_ = m.call(ctx, func(node *kgo.Broker) error {
		req := kmsg.NewPtrLeaveGroupRequest()
		req.Group = m.key
		req.Members = []kmsg.LeaveGroupRequestMember{{MemberID: m.id, InstanceID: &m.name}}
		resp, err := send[*kmsg.LeaveGroupResponse](ctx, node, req)
		if err != nil {
			return err
		}
		return kerr.ErrorForCode(resp.ErrorCode)
	})
}
