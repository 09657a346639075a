package group

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/metadata/image"
)

// This file handles classic protocol requests in a consumer group (KIP-848), from members that have
// not been upgraded yet. There is no barrier. JoinGroup returns immediately, with the member epoch
// as the generation and without a leader. SyncGroup returns the member's current assignment, and
// Heartbeat signals when it must rejoin.

// joinConsumer handles JoinGroup for a consumer group.
func (op *operation) joinConsumer(req *kmsg.JoinGroupRequest, sender coord.Client) *kerr.Error {
	op.sender = sender
	c := op.soft
	id := req.MemberID
	unknown := id == ""
	if unknown {
		id = op.newID("")
	}
	if err := op.mayJoin(c, id, req); err != nil {
		return err
	}
	if unknown && req.InstanceID == nil && req.Version >= 4 {
		r := kmsg.NewPtrJoinGroupResponse()
		r.ErrorCode = kerr.MemberIDRequired.Code
		r.Generation = -1
		r.MemberID = id
		op.Response = r
		return nil
	}
	var sub kmsg.ConsumerMemberMetadata
	if sub.ReadFrom(req.Protocols[0].Metadata) != nil {
		return kerr.InconsistentGroupProtocol
	}
	ask := admission{
		id:       id,
		instance: req.InstanceID,
		joins:    unknown || req.InstanceID == nil,
		classic:  true,
		owned:    ownedBy(op.Image, &sub),
	}
	static := c.staticMember(req.InstanceID)
	back := op.mayDowngradeWith(c, static)
	ch, rejected := op.admit(c, ask)
	if rejected != nil {
		return rejected.Error
	}
	ch.now = ch.now.joined(req, &sub, sender)
	changed, _, rejected := op.subscribe(c, ch)
	if rejected != nil {
		return rejected.Error
	}
	epoch := op.advance(c, ch, changed)
	now := ch.now
	switch {
	case !back:
		now = op.reconcile(c, ch, epoch, changed, ask)
		op.renewConsumerSession(c, ch, now.session(Settings{}))
		op.timer(resyncTimer(op.g.id, id), time.Duration(now.rebalance)*time.Millisecond)
	case epoch > c.assignmentEpoch: // the target assignment is stale, so a classic rebalance must replace it
		op.downgrade(c, nil, now)
		op.prepare()
	default:
		now = op.reconcile(c, ch, epoch, changed, ask)
		op.downgrade(c, nil, now)
	}
	op.cancel(rejoinTimer(op.g.id, id))
	delete(c.expecting, id)
	op.Response = joinedConsumer(now)
	return nil
}

// mayJoin returns an error if the member may not join with the classic protocol.
func (op *operation) mayJoin(c *consumer, id string, req *kmsg.JoinGroupRequest) *kerr.Error {
	if !op.m.cfg.Migration.Upgrade && !op.m.cfg.Migration.Downgrade || req.ProtocolType != consumerProtocol {
		return kerr.InconsistentGroupProtocol
	}
	if err := op.m.checkCapacity(c, id, req.InstanceID); err != nil {
		return err.Error
	}
	for _, p := range req.Protocols {
		if c.protocols[p.Name] == c.classics {
			return nil
		}
	}
	return kerr.InconsistentGroupProtocol
}

// joined returns a copy of the member with the JoinGroup request applied.
func (m *consumerMember) joined(
	req *kmsg.JoinGroupRequest, sub *kmsg.ConsumerMemberMetadata, sender coord.Client,
) *consumerMember {
	next := *m
	if req.InstanceID != nil {
		next.instance = req.InstanceID
	}
	if sub.Rack != nil {
		next.rack = sub.Rack
	}
	next.rebalance = req.SessionTimeoutMillis
	if req.Version >= 1 && req.RebalanceTimeoutMillis >= 0 {
		next.rebalance = req.RebalanceTimeoutMillis
	}
	next.topics = distinct(sub.Topics)
	next.regex = ""
	next.clientID = sender.ID
	next.clientHost = sender.Host
	next.classic = &classicMetadata{session: req.SessionTimeoutMillis, protocols: supported(req.Protocols)}
	return &next
}

func joinedConsumer(m *consumerMember) *kmsg.JoinGroupResponse {
	r := kmsg.NewPtrJoinGroupResponse()
	protocol := m.classic.protocols[0].name
	protocolType := consumerProtocol
	r.MemberID = m.id
	r.Generation = m.epoch
	r.Protocol = &protocol
	r.ProtocolType = &protocolType
	return r
}

// ownedBy returns the partitions that a classic consumer reports as owned, by topic ID.
func ownedBy(img *image.Image, sub *kmsg.ConsumerMemberMetadata) []kmsg.ConsumerGroupHeartbeatRequestTopic {
	out := []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	for _, t := range sub.OwnedPartitions {
		if topic, ok := img.Topic(t.Topic); ok {
			out = append(out, kmsg.ConsumerGroupHeartbeatRequestTopic{TopicID: topic.ID, Partitions: t.Partitions})
		}
	}
	return out
}

// classicMember returns the classic member that sent a request, or an error if it is not a member
// of that generation.
func (op *operation) classicMember(
	c *consumer, id string, instance *string, generation int32,
) (*consumerMember, *kerr.Error) {
	if instance != nil {
		if err := op.checkStatic(c, id, *instance); err != nil {
			return nil, err.Error
		}
	}
	m := c.members[id]
	switch {
	case m == nil || m.classic == nil:
		return nil, kerr.UnknownMemberID
	case m.epoch != generation:
		return nil, kerr.IllegalGeneration
	}
	return m, nil
}

// syncConsumer handles SyncGroup for a consumer group.
func (op *operation) syncConsumer(req *kmsg.SyncGroupRequest) *kerr.Error {
	c := op.soft
	m, err := op.classicMember(c, req.MemberID, req.InstanceID, req.Generation)
	if err != nil {
		return err
	}
	if req.ProtocolType != nil && *req.ProtocolType != consumerProtocol ||
		req.Protocol != nil && *req.Protocol != m.classic.protocols[0].name {
		return kerr.InconsistentGroupProtocol
	}
	if c.assignmentEpoch > m.epoch && m.state != unrevoked { // a member that must revoke partitions needs its assignment first
		op.expect(c, m)
		return kerr.RebalanceInProgress
	}
	r := kmsg.NewPtrSyncGroupResponse()
	r.ProtocolType = req.ProtocolType
	r.Protocol = req.Protocol
	r.MemberAssignment = embedded(op.Image, m, targetsOf(m.assigned))
	op.cancel(resyncTimer(op.g.id, m.id))
	op.renewSession(m.id, &m.deadline, m.session(Settings{}))
	op.Response = r
	return nil
}

// classicHeartbeat handles Heartbeat for a consumer group, and tells the member to rejoin if its
// assignment may change. The group epoch may have no target assignment yet; normally a
// ConsumerGroupHeartbeat computes the target. If only classic members remain and the group may not
// be downgraded, only a rejoin computes the target, so classicHeartbeat triggers a rejoin. (Apache
// Kafka 4.4 leaves such members with their old assignment.)
func (op *operation) classicHeartbeat(req *kmsg.HeartbeatRequest) *kerr.Error {
	c := op.soft
	m, err := op.classicMember(c, req.MemberID, req.InstanceID, req.Generation)
	if err != nil {
		return err
	}
	op.renewSession(m.id, &m.deadline, m.session(Settings{}))
	latest := c.assignmentEpoch
	if c.classics == len(c.members) && op.mayAssign(c) {
		latest = op.advance(c, admitted{becomes(m, m), m}, false)
	}
	if m.epoch < latest || m.state == unrevoked || m.state == unreleased && !c.waits(m) {
		op.expect(c, m)
		return kerr.RebalanceInProgress
	}
	return nil
}

// waits reports whether another member still owns a partition of m's target assignment.
func (c *consumer) waits(m *consumerMember) bool {
	for topic, list := range c.targets[m.id] {
		for _, p := range list {
			if !m.assigned.has(topic, p) && c.owners[topic][p] > 0 {
				return true
			}
		}
	}
	return false
}

// expect sets the deadline by which a classic member must rejoin, unless it is already set.
func (op *operation) expect(c *consumer, m *consumerMember) {
	if !c.expecting[m.id] {
		c.expecting[m.id] = true
		op.timer(rejoinTimer(op.g.id, m.id), time.Duration(m.rebalance)*time.Millisecond)
	}
}

// leaveConsumer handles LeaveGroup for a consumer group. It can remove members of either protocol.
func (op *operation) leaveConsumer(leaving []kmsg.LeaveGroupRequestMember) (out []kmsg.LeaveGroupResponseMember) {
	c := op.soft
	var removed []*consumerMember
	seen := make(map[string]bool)
	for _, l := range leaving {
		m, err := op.leavesConsumer(c, l)
		r := kmsg.NewLeaveGroupResponseMember()
		r.MemberID = l.MemberID
		r.InstanceID = l.InstanceID
		switch {
		case err != nil:
			r.ErrorCode = err.Code
		case !seen[m.id]: // a member that is listed twice is removed once
			seen[m.id] = true
			removed = append(removed, m)
		}
		out = append(out, r)
	}
	if len(removed) > 0 {
		op.fence(c, removed...)
	}
	return out
}

func (op *operation) leavesConsumer(c *consumer, l kmsg.LeaveGroupRequestMember) (*consumerMember, *kerr.Error) {
	id := l.MemberID
	if l.InstanceID != nil {
		m := c.staticMember(l.InstanceID)
		switch {
		case m == nil:
			return nil, kerr.UnknownMemberID
		case id != "" && id != m.id:
			return nil, kerr.FencedInstanceID
		}
		return m, nil
	}
	if m := c.members[id]; m != nil {
		return m, nil
	}
	return nil, kerr.UnknownMemberID
}
