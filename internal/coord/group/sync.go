package group

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
)

// member returns the member that sent a request, or an error if it is not a member of the given
// generation.
func (g *group) member(id string, instance *string, generation int32) (*member, *kerr.Error) {
	if g == nil {
		return nil, kerr.UnknownMemberID
	}
	c := &g.classic
	if instance != nil {
		known, ok := c.static[*instance]
		if !ok {
			return nil, kerr.UnknownMemberID
		}
		if known != id {
			return nil, kerr.FencedInstanceID
		}
	}
	m := c.members[id]
	if m == nil {
		return nil, kerr.UnknownMemberID
	}
	if generation != c.generation {
		return m, kerr.IllegalGeneration
	}
	return m, nil
}

// sync handles SyncGroup. The leader's request provides the assignment, and the other members wait
// for it.
func (m *Machine) sync(env coord.Env, t coord.Token, req *kmsg.SyncGroupRequest) coord.Result {
	fail := func(err *kerr.Error) coord.Result {
		return coord.Result{About: req.Group, Response: syncFailed(err)}
	}
	if req.Group == "" {
		return fail(kerr.InvalidGroupID)
	}
	g := m.get(req.Group)
	if g != nil && g.consumer != nil {
		op := m.begin(env, g)
		if err := op.syncConsumer(req); err != nil {
			op.Response = syncFailed(err)
		}
		return op.Result
	}
	member, err := g.member(req.MemberID, req.InstanceID, req.Generation)
	if err != nil {
		return fail(err)
	}
	c := &g.classic
	if req.ProtocolType != nil && *req.ProtocolType != c.protocolType ||
		req.Protocol != nil && *req.Protocol != c.protocol {
		return fail(kerr.InconsistentGroupProtocol)
	}
	op := m.begin(env, g)
	switch c.state {
	case empty:
		return fail(kerr.UnknownMemberID)
	case preparing:
		return fail(kerr.RebalanceInProgress)
	case stable:
		op.hasSynced(member)
		op.touch(member)
		op.Response = c.assigned(member)
	case completing:
		if member.sync != 0 {
			op.wake(member.sync, syncFailed(kerr.RebalanceInProgress)) // superseded by this request
		}
		member.sync = t
		op.hasSynced(member)
		if member.id == c.leader {
			op.assign(req)
		}
	}
	return op.Result
}

// assign applies the leader's assignment, which completes the rebalance.
func (op *operation) assign(req *kmsg.SyncGroupRequest) {
	c := &op.g.classic
	for _, m := range c.members {
		m.assignment = []byte{}
	}
	for _, a := range req.GroupAssignment {
		if m := c.members[a.MemberID]; m != nil {
			m.assignment = a.MemberAssignment
		}
	}
	settled := op.generation()
	if settled.Size() > op.MaxBytes {
		op.rejectAssignment()
		return
	}
	c.to(stable, op.Stamp())
	op.record(settled.Key, settled.Value)
	for _, m := range c.ordered() {
		if m.sync != 0 {
			op.wake(m.sync, c.assigned(m))
			m.sync = 0
			op.touch(m)
		}
	}
}

// rejectAssignment handles an assignment that is too large to store. As in Kafka, it clears all
// assignments, fails the parked SyncGroup requests and starts a new rebalance.
func (op *operation) rejectAssignment() {
	c := &op.g.classic
	for _, m := range c.ordered() {
		m.assignment = []byte{}
		op.wake(m.sync, syncFailed(kerr.UnknownServerError))
		m.sync = 0
	}
	op.prepare()
}

// hasSynced records that a member has sent SyncGroup, and cancels the sync timer once all members
// have.
func (op *operation) hasSynced(m *member) {
	c := &op.g.classic
	c.setSynced(m, true)
	if c.synced() {
		op.cancel(syncTimer(op.g.id))
		c.phaseEnds = time.Time{}
	}
}

// assigned returns the SyncGroup response with the member's assignment.
func (c *classic) assigned(m *member) *kmsg.SyncGroupResponse {
	r := kmsg.NewPtrSyncGroupResponse()
	protocol := c.protocol
	protocolType := c.protocolType
	r.Protocol = &protocol
	r.ProtocolType = &protocolType
	r.MemberAssignment = m.assignment
	return r
}

// heartbeat handles Heartbeat.
func (m *Machine) heartbeat(env coord.Env, req *kmsg.HeartbeatRequest) coord.Result {
	r := kmsg.NewPtrHeartbeatResponse()
	g := m.get(req.Group)
	if g != nil && g.consumer != nil {
		op := m.begin(env, g)
		if err := op.classicHeartbeat(req); err != nil {
			r.ErrorCode = err.Code
		}
		op.Response = r
		return op.Result
	}
	member, err := g.member(req.MemberID, req.InstanceID, req.Generation)
	if req.Group == "" {
		err = kerr.InvalidGroupID
	}
	if err != nil {
		r.ErrorCode = err.Code
		return coord.Result{About: req.Group, Response: r}
	}
	op := m.begin(env, g)
	switch g.classic.state {
	case empty:
		r.ErrorCode = kerr.UnknownMemberID.Code
	case preparing:
		r.ErrorCode = kerr.RebalanceInProgress.Code
		op.touch(member)
	default:
		op.touch(member)
	}
	op.Response = r
	return op.Result
}

// leave handles LeaveGroup, which from v3 can remove several members at once.
func (m *Machine) leave(env coord.Env, req *kmsg.LeaveGroupRequest) coord.Result {
	r := kmsg.NewPtrLeaveGroupResponse()
	g := m.get(req.Group)
	op := m.begin(env, g)
	op.About = req.Group
	op.Response = r
	if req.Group == "" {
		r.ErrorCode = kerr.InvalidGroupID.Code
		return op.Result
	}
	leaving := req.Members
	if req.Version < 3 {
		one := kmsg.NewLeaveGroupRequestMember()
		one.MemberID = req.MemberID
		leaving = []kmsg.LeaveGroupRequestMember{one}
	}
	removed := false
	if op.soft != nil {
		r.Members = op.leaveConsumer(leaving)
		leaving = nil
	}
	for _, l := range leaving {
		out := kmsg.NewLeaveGroupResponseMember()
		out.MemberID = l.MemberID
		out.InstanceID = l.InstanceID
		if err := op.leaveOne(l); err != nil {
			out.ErrorCode = err.Code
		} else {
			removed = true
		}
		r.Members = append(r.Members, out)
	}
	if req.Version < 3 {
		r.ErrorCode = r.Members[0].ErrorCode
		r.Members = nil
	}
	if removed {
		op.afterRemoval()
	}
	return op.Result
}

func (op *operation) leaveOne(l kmsg.LeaveGroupRequestMember) *kerr.Error {
	if op.g == nil {
		return kerr.UnknownMemberID
	}
	c := &op.g.classic
	id := l.MemberID
	if l.InstanceID != nil {
		known, ok := c.static[*l.InstanceID]
		switch {
		case !ok:
			return kerr.UnknownMemberID
		case id != "" && id != known:
			return kerr.FencedInstanceID
		}
		id = known
	}
	if c.pending[id] {
		delete(c.pending, id)
		op.cancel(pendingTimer(op.g.id, id))
		return nil
	}
	m := c.members[id]
	if m == nil {
		return kerr.UnknownMemberID
	}
	op.removeMember(m)
	return nil
}
