package group

import (
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
)

func heartbeatError(req *kmsg.ConsumerGroupHeartbeatRequest, err *rejection) coord.Result {
	r := kmsg.NewPtrConsumerGroupHeartbeatResponse()
	r.ErrorCode = err.Code
	r.ErrorMessage = &err.message
	return coord.Result{About: req.Group, Response: r}
}

// validateHeartbeat performs the checks that do not depend on the group's state.
func (m *Machine) validateHeartbeat(req *kmsg.ConsumerGroupHeartbeatRequest) *rejection {
	blank := func(s *string) bool { return s != nil && strings.TrimSpace(*s) == "" }
	invalid := func(why string) *rejection { return &rejection{kerr.InvalidRequest, why} }
	switch {
	case (req.Version >= 1 || req.MemberEpoch > joinEpoch || req.MemberEpoch == leaveEpoch) && blank(&req.MemberID):
		return invalid("MemberId can't be empty.")
	case blank(&req.Group):
		return invalid("GroupId can't be empty.")
	case blank(req.InstanceID):
		return invalid("InstanceId can't be empty.")
	case blank(req.RackID):
		return invalid("RackId can't be empty.")
	case req.MemberEpoch < staticLeaveEpoch:
		return invalid("MemberEpoch is invalid.")
	case req.MemberEpoch == staticLeaveEpoch && req.InstanceID == nil:
		return invalid("InstanceId can't be null.")
	case req.MemberEpoch != joinEpoch:
	case req.RebalanceTimeoutMillis == -1:
		return invalid("RebalanceTimeoutMs must be provided in first request.")
	case req.Topics == nil || len(req.Topics) > 0:
		return invalid("TopicPartitions must be empty when (re-)joining.")
	case req.SubscribedTopicNames == nil && req.SubscribedTopicRegex == nil:
		return invalid("Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.")
	}
	if a := req.ServerAssignor; a != nil && !slices.Contains(m.cfg.Assignors, *a) {
		return reject(kerr.UnsupportedAssignor, "ServerAssignor %s is not supported. Supported assignors: %s.",
			*a, strings.Join(m.cfg.Assignors, ", "))
	}
	return nil
}

// consumerHeartbeat handles ConsumerGroupHeartbeat. A member uses this one request to join, report
// its subscription and owned partitions, receive its assignment, and leave.
func (m *Machine) consumerHeartbeat(
	env coord.Env, req *kmsg.ConsumerGroupHeartbeatRequest, sender coord.Client,
) coord.Result {
	err := m.validateHeartbeat(req)
	if err == nil {
		var op *operation
		if req.MemberEpoch < joinEpoch {
			op, err = m.consumerLeave(env, req)
		} else {
			op, err = m.consumerAlive(env, req, sender)
		}
		if err == nil {
			return op.Result
		}
	}
	return heartbeatError(req, err)
}

// consumerAlive handles the heartbeat of a member that joins or stays in the group.
func (m *Machine) consumerAlive(
	env coord.Env, req *kmsg.ConsumerGroupHeartbeatRequest, sender coord.Client,
) (*operation, *rejection) {
	op, c, err := m.openConsumer(env, req.Group, req.MemberEpoch == joinEpoch)
	if err != nil {
		return nil, err
	}
	op.sender = sender
	id := req.MemberID
	if err := m.checkCapacity(c, id, req.InstanceID); err != nil {
		return nil, err
	}
	if id == "" {
		id = op.newID("")
	}
	ask := admission{
		id:       id,
		instance: req.InstanceID,
		joins:    req.MemberEpoch == joinEpoch,
		epoch:    req.MemberEpoch,
		owned:    req.Topics,
	}
	ch, err := op.admit(c, ask)
	if err != nil {
		return nil, err
	}
	ch.now = ch.now.updated(req, sender)
	changed, bump, err := op.subscribe(c, ch)
	if err != nil {
		return nil, err
	}
	epoch := op.advance(c, ch, bump)
	now := op.reconcile(c, ch, epoch, changed, ask)
	was := ch.now
	if ch.old != nil {
		was = ch.old
	}
	settings := m.settings(env.Image, op.g.id)
	op.attach()
	op.renewConsumerSession(c, ch, now.session(settings)) // must follow attach, which may set the session timers of all members

	r := kmsg.NewPtrConsumerGroupHeartbeatResponse()
	r.MemberID = &id
	r.MemberEpoch = now.epoch
	r.HeartbeatIntervalMillis = millis(settings.HeartbeatInterval)
	full := ask.joins ||
		req.RebalanceTimeoutMillis != -1 && (req.SubscribedTopicNames != nil || req.SubscribedTopicRegex != nil) &&
			req.Topics != nil
	if full || now != ch.now && !was.assigned.equal(now.assigned) {
		r.Assignment = responseAssignment(now.assigned)
	}
	op.Response = r
	return op, nil
}

func responseAssignment(p parts) *kmsg.ConsumerGroupHeartbeatResponseAssignment {
	a := kmsg.ConsumerGroupHeartbeatResponseAssignment{}
	for _, topic := range p.topics() {
		a.Topics = append(a.Topics,
			kmsg.ConsumerGroupHeartbeatResponseAssignmentTopic{TopicID: topic, Partitions: sortedKeys(p[topic])})
	}
	return &a
}

// renewConsumerSession restarts a member's session timeout.
func (op *operation) renewConsumerSession(c *consumer, ch admitted, timeout time.Duration) {
	if id := ch.now.id; c.members[id] != nil && c.members[id] == ch.old {
		op.renewSession(id, &ch.old.deadline, timeout)
	} else { // the member does not exist yet; it is created when the records are replayed
		op.timer(sessionTimer(op.g.id, id), timeout)
	}
}

// updated returns the member with the heartbeat's fields applied, or m itself if the heartbeat sets
// none. Omitted fields keep their values.
func (m *consumerMember) updated(req *kmsg.ConsumerGroupHeartbeatRequest, sender coord.Client) *consumerMember {
	hasFields := req.InstanceID != nil || req.RackID != nil || req.RebalanceTimeoutMillis != -1 ||
		req.ServerAssignor != nil ||
		req.SubscribedTopicNames != nil || req.SubscribedTopicRegex != nil
	if !hasFields && m.clientID == sender.ID && m.clientHost == sender.Host && m.classic == nil {
		return m // the common case: the heartbeat changes nothing
	}
	next := *m
	if req.InstanceID != nil {
		next.instance = req.InstanceID
	}
	if req.RackID != nil {
		next.rack = req.RackID
	}
	if req.RebalanceTimeoutMillis != -1 {
		next.rebalance = req.RebalanceTimeoutMillis
	}
	if req.ServerAssignor != nil {
		next.assignor = req.ServerAssignor
	}
	if req.SubscribedTopicNames != nil {
		next.topics = distinct(req.SubscribedTopicNames)
	}
	if req.SubscribedTopicRegex != nil {
		next.regex = *req.SubscribedTopicRegex
	}
	next.clientID = sender.ID
	next.clientHost = sender.Host
	next.classic = nil
	return &next
}

// openConsumer returns the consumer group that a request addresses. A join creates the group if
// necessary, converting a classic group with that ID.
//
// The state machine is not modified until attach is called.
func (m *Machine) openConsumer(env coord.Env, id string, join bool) (*operation, *consumer, *rejection) {
	g := m.get(id)
	if g != nil && g.consumer != nil {
		return m.begin(env, g), g.consumer, nil
	}
	switch {
	case g == nil && !join:
		return nil, nil, reject(kerr.GroupIDNotFound, "Consumer group %s not found.", id)
	case !join || g != nil && g.other != nil:
		return nil, nil, reject(kerr.GroupIDNotFound, "Group %s is not a consumer group.", id)
	case g == nil:
		op := m.begin(env, &group{id: id, classic: newClassic()})
		op.soft = newConsumer()
		return op, op.soft, nil
	}
	op := m.begin(env, g)
	op.soft = newConsumer()
	if g.classic.state == empty {
		op.record(groupKey(id), nil)
		return op, op.soft, nil
	}
	c, err := op.upgrade()
	return op, c, err
}

// attach applies the operation's soft state changes to the state machine, so that they are in place
// when its records are replayed.
func (op *operation) attach() {
	op.m.groups[op.g.id] = op.g
	if op.g.consumer == nil {
		op.g.consumer = op.soft
	}
	if op.then != nil {
		op.then()
	}
}

// checkCapacity returns an error if the group is too full to admit the member.
func (m *Machine) checkCapacity(c *consumer, id string, instance *string) *rejection {
	if c.staticMember(instance) != nil || len(c.members) < m.cfg.ConsumerSize || c.members[id] != nil {
		return nil
	}
	return reject(kerr.GroupMaxSizeReached, "The consumer group has reached its maximum capacity of %d members.",
		m.cfg.ConsumerSize)
}

// admission identifies a client that is joining the group or claims to be a member.
type admission struct {
	id       string
	instance *string
	joins    bool
	epoch    int32
	classic  bool // uses the classic protocol, whose epochs are checked elsewhere
	owned    []kmsg.ConsumerGroupHeartbeatRequestTopic
}

// admitted describes the change that a request makes to a group member. old is the member before
// the request, or nil for a new member. old is either the member with the same ID or the state
// inherited from the static member that is being replaced.
type admitted struct {
	change
	old *consumerMember
}

// admit looks up or creates the member, or returns why the request is rejected.
func (op *operation) admit(c *consumer, ask admission) (admitted, *rejection) {
	if ask.instance != nil {
		return op.admitStatic(c, ask)
	}
	m := c.members[ask.id]
	if m == nil {
		if !ask.joins {
			return admitted{}, reject(kerr.UnknownMemberID, "Member %s is not a member of group %s.", ask.id, op.g.id)
		}
		return admitted{change: becomes(nil, newConsumerMember(ask.id))}, nil
	}
	if err := ask.checkEpoch(m); err != nil {
		return admitted{}, err
	}
	return admitted{becomes(m, m), m}, nil
}

func (op *operation) admitStatic(c *consumer, ask admission) (admitted, *rejection) {
	m := c.staticMember(ask.instance)
	switch {
	case ask.joins && m == nil:
		ask.instance = nil
		return op.admit(c, ask)
	case ask.joins:
		if !ask.classic && m.classic == nil && m.epoch != staticLeaveEpoch {
			return admitted{}, reject(kerr.UnreleasedInstanceID,
				"Static member %s with instance id %s was not released by another member.", ask.id, *ask.instance)
		}
		next := *m
		next.id = ask.id
		next.epoch = joinEpoch
		next.previous = joinEpoch
		op.replaceMember(c, m, &next)
		return admitted{becomes(m, &next), &next}, nil
	}
	if err := op.checkStatic(c, ask.id, *ask.instance); err != nil {
		return admitted{}, err
	}
	if err := ask.checkEpoch(m); err != nil {
		return admitted{}, err
	}
	return admitted{becomes(m, m), m}, nil
}

// checkStatic returns an error unless id is the member ID of the given static instance.
func (op *operation) checkStatic(c *consumer, id, instance string) *rejection {
	m := c.staticMember(&instance)
	switch {
	case m == nil:
		return reject(kerr.UnknownMemberID, "Instance id %s is unknown.", instance)
	case m.id != id:
		return reject(kerr.FencedInstanceID, "Static member %s with instance id %s was fenced by member %s.",
			id, instance, m.id)
	}
	return nil
}

// checkEpoch returns an error if the member is fenced and must rejoin. The member may have missed
// the last response, so the previous member epoch is also accepted if the member owns no partitions
// outside its assignment.
func (ask admission) checkEpoch(m *consumerMember) *rejection {
	switch {
	case ask.classic || ask.epoch == joinEpoch || ask.epoch == m.epoch:
		return nil
	case ask.epoch > m.epoch:
		return reject(kerr.FencedMemberEpoch,
			"The consumer group member has a greater member epoch (%d) than the one known by the group coordinator "+
				"(%d). The member must abandon all its partitions and rejoin.", ask.epoch, m.epoch)
	case ask.epoch == m.previous && ask.owned != nil && m.ownsAll(ask.owned):
		return nil
	}
	return reject(kerr.FencedMemberEpoch,
		"The consumer group member has a smaller member epoch (%d) than the one known by the group coordinator (%d). "+
			"The member must abandon all its partitions and rejoin.", ask.epoch, m.epoch)
}

func (m *consumerMember) ownsAll(owned []kmsg.ConsumerGroupHeartbeatRequestTopic) bool {
	for _, t := range owned {
		for _, p := range t.Partitions {
			if !m.assigned.has(t.TopicID, p) {
				return false
			}
		}
	}
	return true
}

// replaceMember records that a static member has a new member ID.
func (op *operation) replaceMember(c *consumer, old, next *consumerMember) {
	op.tombstoneMemberRecords(old.id)
	op.cancelMember(old.id)
	op.writeMember(next)
	op.writeTarget(next.id, c.targets[old.id])
	op.writeCurrent(next)
}

// subscribe records the member's metadata if it changed. changed reports that its subscription
// changed, and bump that the group epoch must be incremented.
func (op *operation) subscribe(c *consumer, ch admitted) (changed, bump bool, err *rejection) {
	names := len(ch.now.topics) > 0
	if ch.old == nil || ch.old != ch.now && !ch.old.same(ch.now) {
		op.writeMember(ch.now)
		if size := op.Records[len(op.Records)-1].Size(); size > op.MaxBatch {
			return false, false, reject(kerr.UnknownServerError,
				"The member's metadata is too large: %d bytes, the limit is %d.", size, op.MaxBatch)
		}
	}
	if ch.old != nil {
		names = ch.old != ch.now && !slices.Equal(ch.old.topics, ch.now.topics)
	}
	updated, resolved, err := op.patternsAfter(c, ch.change)
	if err != nil {
		return false, false, err
	}
	other := (ch.old == nil || !equalText(ch.old.assignor, ch.now.assignor)) &&
		c.assignorAfter(op.m, ch.change) != c.assignor(op.m)
	return names || updated, names || resolved || other, nil
}

// advance returns the group epoch after the change. It records a new epoch if bump is set or the
// metadata of the subscribed topics has changed.
func (op *operation) advance(c *consumer, ch admitted, bump bool) (epoch int32) {
	epoch = c.epoch
	bump = bump || op.unfinished
	if bump || op.soft.stale {
		hash := op.m.topicsHash(op.Image, c.topicsAfter(ch.change, c.patterns))
		if bump || hash != c.hash {
			epoch++
			op.writeEpoch(epoch, hash)
		}
		op.soft.stale = false
		if c.legacy {
			op.put(topicsType, op.topicsKey(), nil)
		}
	}
	return epoch
}

// reconcile moves the member one step towards its target assignment and records the result. It
// first computes a new target assignment if the group epoch has advanced and the assignment
// interval has elapsed.
func (op *operation) reconcile(c *consumer, ch admitted, epoch int32, changed bool, ask admission) *consumerMember {
	reached := c.assignmentEpoch
	due := epoch > c.assignmentEpoch && op.mayAssign(c)
	if !due && !changed && ch.now.reached(reached) {
		return ch.now // the common case: the heartbeat changes nothing
	}
	target := c.targetOf(ch.change, ch.now.id)
	if due {
		target = op.makeTargets(c, ch.change, epoch)
		reached = epoch
	}
	r := reconciliation{
		c: c, member: ch.now, epoch: reached, target: target, changed: changed, topics: op.topicIDs(c, ch.now),
		owned: ask.owned, reported: ask.owned != nil,
	}
	next := r.next()
	if next.sameAssignment(ch.now) {
		return next
	}
	op.writeCurrent(next)
	if next.classic != nil {
		return next
	}
	if next.state == unrevoked {
		op.timer(revokeTimer(op.g.id, next.id), time.Duration(next.rebalance)*time.Millisecond)
	} else {
		op.cancel(revokeTimer(op.g.id, next.id))
	}
	return next
}

// mayAssign reports whether the assignment interval has elapsed. An assignment timestamp in the
// future, written by a coordinator whose clock was ahead, does not delay the next assignment.
func (op *operation) mayAssign(c *consumer) bool {
	wait := op.m.settings(op.Image, op.g.id).AssignWait.Milliseconds()
	now := op.Now.UnixMilli()
	return c.assignedAt == 0 || wait == 0 || now >= c.assignedAt+wait || now < c.assignedAt
}

// consumerLeave handles the heartbeat of a member that leaves the group.
func (m *Machine) consumerLeave(env coord.Env, req *kmsg.ConsumerGroupHeartbeatRequest) (*operation, *rejection) {
	op, c, err := m.openConsumer(env, req.Group, false)
	if err != nil {
		return nil, err
	}
	id := req.MemberID
	if req.InstanceID != nil {
		if err := op.checkStatic(c, id, *req.InstanceID); err != nil {
			return nil, err
		}
	}
	member := c.members[id]
	if member == nil {
		return nil, reject(kerr.UnknownMemberID, "Member %s is not a member of group %s.", id, op.g.id)
	}
	if req.MemberEpoch == staticLeaveEpoch {
		op.writeCurrent(member.leftTemporarily())
	} else {
		op.fence(c, member)
	}
	r := kmsg.NewPtrConsumerGroupHeartbeatResponse()
	r.MemberID = &id
	r.MemberEpoch = req.MemberEpoch
	op.Response = r
	return op, nil
}

// leftTemporarily returns the state of a static member after it has left temporarily. Its
// partitions are kept for its replacement, which may commit their offsets in any epoch.
func (m *consumerMember) leftTemporarily() *consumerMember {
	next := *m
	next.epoch = staticLeaveEpoch
	next.revoking = nil
	next.assigned = parts{}
	for topic, list := range m.assigned {
		for p := range list {
			next.assigned.add(topic, p, 0)
		}
	}
	return &next
}

// fence removes members from the group. If only classic members remain and the migration policy
// allows it, the group is downgraded to a classic group.
func (op *operation) fence(c *consumer, removed ...*consumerMember) {
	for _, m := range removed {
		op.cancelMember(m.id)
	}
	if op.mayDowngrade(c, removed) {
		op.downgrade(c, removed, nil)
		op.prepare()
		return
	}
	for _, m := range removed {
		op.tombstoneMemberRecords(m.id)
	}
	ch := change{removed: removed}
	left := ch.after(c.regexes, regexOf)
	for _, regex := range sortedKeys(c.regexes) {
		if left[regex] == 0 {
			op.tombstonePattern(regex)
		}
	}
	op.writeEpoch(c.epoch+1, op.m.topicsHash(op.Image, c.topicsAfter(ch, c.patterns)))
	if len(removed) == len(c.members) {
		op.writeTargets(c.epoch+1, 0)
	}
}

// cancelMember cancels all timers of a member.
func (op *operation) cancelMember(id string) {
	for _, key := range []string{
		sessionTimer(op.g.id, id), revokeTimer(op.g.id, id), rejoinTimer(op.g.id, id), resyncTimer(op.g.id, id),
	} {
		op.cancel(key)
	}
}
