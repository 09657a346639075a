package group

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// prepare starts a rebalance. If a rebalance is already in the join phase, prepare only checks
// whether the join phase can complete.
func (op *operation) prepare() {
	c := &op.g.classic
	switch c.state {
	case preparing:
		op.tryCompleteJoin()
		return
	case completing:
		for _, m := range c.members {
			op.wake(m.sync, syncFailed(kerr.RebalanceInProgress))
			m.sync = 0
		}
	}
	op.cancel(syncTimer(op.g.id))
	c.initial = c.state == empty && op.m.cfg.InitialDelay > 0
	c.to(preparing, op.Stamp())
	if c.initial {
		c.newcomers = false
		c.remaining = max(0, c.rebalanceTimeout()-op.m.cfg.InitialDelay)
		op.phaseTimer(joinTimer(op.g.id), op.m.cfg.InitialDelay)
		return
	}
	op.phaseTimer(joinTimer(op.g.id), c.rebalanceTimeout())
	op.tryCompleteJoin()
}

// tryCompleteJoin completes the join phase if all members have joined.
func (op *operation) tryCompleteJoin() {
	c := &op.g.classic
	if c.state == preparing && !c.initial && len(c.pending) == 0 && c.joining == len(c.members) {
		op.completeJoin()
	}
}

// joinEnded completes the join phase when its timer expires. The initial rebalance delay is
// extended instead while new members keep joining.
func (op *operation) joinEnded() {
	c := &op.g.classic
	if c.state != preparing {
		return
	}
	if c.initial && c.newcomers && c.remaining > 0 {
		next := min(op.m.cfg.InitialDelay, c.remaining)
		c.newcomers = false
		c.remaining = c.remaining - next
		op.phaseTimer(joinTimer(op.g.id), next)
		return
	}
	c.initial = false
	op.completeJoin()
}

// minJoinRetry is the minimum time between attempts to complete the join phase when none of the
// static members has rejoined. Their rebalance timeout may be zero.
const minJoinRetry = time.Second

// completeJoin starts a new generation with the members that have joined. Dynamic members that have
// not rejoined are removed; static members stay until their session expires.
func (op *operation) completeJoin() {
	c := &op.g.classic
	for _, m := range c.ordered() {
		if m.join == 0 && m.instance == nil {
			op.removeMember(m)
		}
	}
	if c.joining == 0 && len(c.members) > 0 { // only static members remain, and none has rejoined
		op.phaseTimer(joinTimer(op.g.id), max(c.rebalanceTimeout(), minJoinRetry))
		return
	}
	op.cancel(joinTimer(op.g.id))
	c.generation++
	if len(c.members) == 0 {
		c.protocol = ""
		c.leader = ""
		c.to(empty, op.Stamp())
		op.writeGroup()
		return
	}
	all := c.ordered()
	if lead := c.members[c.leader]; lead == nil || lead.join == 0 {
		c.leader = all[slices.IndexFunc(all, func(m *member) bool { return m.join != 0 })].id
	}
	c.protocol = c.vote()
	c.to(completing, op.Stamp())
	op.phaseTimer(syncTimer(op.g.id), c.rebalanceTimeout())
	for _, m := range all {
		c.setSynced(m, false) // the member may keep using its old assignment until it sends SyncGroup
		if m.join == 0 {
			continue
		}
		op.wake(m.join, op.current(m))
		c.setJoin(m, 0)
		m.isNew = false
		op.touch(m)
	}
}

// syncEnded removes the members that have not sent SyncGroup in time, whether or not the leader has
// provided the assignment.
func (op *operation) syncEnded() {
	c := &op.g.classic
	if c.state != completing && c.state != stable {
		return
	}
	removed := false
	for _, m := range c.ordered() {
		if !m.synced {
			op.removeMember(m)
			removed = true
		}
	}
	if removed {
		op.prepare()
	}
}

// sessionEnded removes a member whose session has expired, unless it is waiting for a JoinGroup or
// SyncGroup response.
func (op *operation) sessionEnded(id string) {
	c := &op.g.classic
	m := c.members[id]
	if m == nil || !op.sessionExpired(id, &m.deadline) {
		return
	}
	if !m.isNew && (m.join != 0 || m.sync != 0) {
		op.touch(m)
		return
	}
	op.removeMember(m)
	op.afterRemoval()
}

// removeMember removes a member and fails its parked requests.
func (op *operation) removeMember(m *member) {
	op.g.classic.remove(m)
	op.cancel(sessionTimer(op.g.id, m.id))
	if m.join != 0 {
		r := joinFailed(m, kerr.UnknownMemberID)
		r.MemberID = "" // the client must request a new member ID
		op.wake(m.join, r)
	}
	op.wake(m.sync, syncFailed(kerr.UnknownMemberID))
	m.join = 0
	m.sync = 0
}

// afterRemoval starts or continues a rebalance after a member has been removed.
func (op *operation) afterRemoval() {
	switch op.g.classic.state {
	case stable, completing:
		op.prepare()
	case preparing:
		op.tryCompleteJoin()
	}
}

func syncFailed(err *kerr.Error) *kmsg.SyncGroupResponse {
	r := kmsg.NewPtrSyncGroupResponse()
	r.ErrorCode = err.Code
	return r
}

// touch restarts a member's session timeout.
func (op *operation) touch(m *member) { op.renewSession(m.id, &m.deadline, m.session) }

// millis converts a duration to milliseconds.
func millis(t time.Duration) int32 { return int32(t / time.Millisecond) }
