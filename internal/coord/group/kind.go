package group

import (
	"encoding/binary"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/metadata/image"
)

// Kind is a type of group that another package implements, such as share groups. The Machine keeps
// one namespace for all groups and their committed offsets, and handles ListGroups, DeleteGroups and
// the offset APIs. A Kind has the records and requests of its type. It is shared by all Machines of a
// node, so it holds no mutable state: the state of a group is its Membership.
type Kind interface {
	// Replay applies a record whose key type the Machine does not know, and ignores the record if
	// it belongs to another Kind. Only Replay may change hard state.
	Replay(groups Groups, keyType int16, r coord.Record)
	// Handle handles a request that the Machine does not know, and reports whether the request
	// belongs to this Kind. It must set op.About, and either set op.Response or keep op.Token for a
	// later op.Wake.
	Handle(op *Op, req kmsg.Request) bool
}

// Membership is the state of one group of a Kind. Unless it is also an OffsetOwner, the group
// rejects offset commits, never expires, and never changes its type.
type Membership interface { //nolint:interfacebloat // one method for each event that the Machine delegates
	// Type returns Kafka's name for the group's type, which is also its protocol type.
	Type() string
	// State returns Kafka's name for the group's state.
	State() string
	// Size returns the number of members.
	Size() int

	// Loaded starts the group's timers after the log has been replayed.
	Loaded(op *Op)
	// Changed handles a change of topics or brokers.
	Changed(op *Op, d *image.Delta)
	// Timeout handles an expired timer. The timer may have been set by an earlier group with the
	// same ID.
	Timeout(op *Op, timer, member string)

	// Delete handles DeleteGroups for a group without members. If it returns true, the Machine
	// deletes the group. Otherwise the group has work to finish first: it keeps op.Token, and later
	// writes its own tombstones and wakes the request with DeleteResponse; or it sets op.Response.
	Delete(op *Op) bool
	// Tombstone writes the tombstones of a group without members.
	Tombstone(op *Op)
}

// OffsetOwner is a Membership whose members commit offsets. Its offsets expire like those of a
// consumer group, and it expires with the last of them. While it has no members, JoinGroup
// converts it to a classic group.
type OffsetOwner interface {
	Membership
	// MayCommit validates the sender of an offset commit. knows reports whether the request
	// version supports member epochs. If owns is not nil, a partition for which it returns false
	// fails the commit with STALE_MEMBER_EPOCH. Transactional commits that name no member are
	// accepted without this call.
	MayCommit(member string, epoch int32, knows bool) (
		owns func(topic *image.Topic, partition int32) bool, err *kerr.Error,
	)
	// MayFetch validates the sender of an OffsetFetch request that names a member.
	MayFetch(member string, epoch int32) *kerr.Error
	// Subscribed reports whether the group consumes a topic, which protects its offsets from expiry
	// and deletion.
	Subscribed(topic string) bool
	// Subscriptions returns the topics for which Subscribed is true, in any order.
	Subscriptions() []string
}

// Groups is the Machine's table of groups, as a Kind sees it.
type Groups struct{ m *Machine }

// Find returns a group's Membership, which is nil for a classic or consumer group, and whether a
// group of any type has the ID.
func (gs Groups) Find(id string) (_ Membership, exists bool) {
	if g := gs.m.groups[id]; g != nil {
		return g.other, true
	}
	return nil, false
}

// Set gives a group its Membership, creating the group if necessary. Committed offsets are kept.
// Kind.Replay calls it. Kind.Handle may too, to keep the soft state of a new group, once it is certain
// to write the group's first record.
func (gs Groups) Set(id string, to Membership) {
	g := gs.m.make(id)
	g.other = to
	g.consumer = nil
	g.classic = newClassic()
}

// Remove removes a group's Membership. Only Kind.Replay may call it.
func (gs Groups) Remove(id string) {
	if g := gs.m.groups[id]; g != nil && g.other != nil {
		g.other = nil
		gs.m.removeIfUnused(g)
	}
}

// Op is one call of the state machine, as a Kind sees it: the inputs (coord.Env), and the
// coord.Result under construction. It is valid only during that call. Its records are replayed
// after the call returns.
type Op operation

// Groups returns the table of groups.
func (op *Op) Groups() Groups { return Groups{op.m} }

// Client returns the sender of the request.
func (op *Op) Client() coord.Client { return op.sender }

// Put writes a record, or a tombstone if value is nil. The value has version 0.
func (op *Op) Put(keyType int16, key, value Appender) { (*operation)(op).put(keyType, key, value) }

// Size returns the total size of the records written so far, for comparison with MaxBatch and
// MaxBytes.
func (op *Op) Size() int { return op.bytes }

// Discard drops the records, timers and effects of an operation that fails after all.
func (op *Op) Discard() {
	op.Records = nil
	op.Timers = nil
	op.Effects = nil
	op.bytes = 0
}

// ReplaceEmptyClassic writes the tombstone of a classic group without members, so that a group of
// another type can take over its ID and offsets. It reports false if the ID belongs to any other group.
func (op *Op) ReplaceEmptyClassic(id string) bool {
	g := op.m.groups[id]
	if g == nil || g.other != nil || g.consumer != nil || g.hasMembers() {
		return false
	}
	(*operation)(op).record(groupKey(id), nil)
	return true
}

// TopicsHash returns Kafka's metadata hash of the named topics, which must be sorted.
func (op *Op) TopicsHash(names []string) int64 { return op.m.topicsHash(op.Image, names) }

// SessionTimer is the name of the timer that RenewSession sets.
const SessionTimer = "session"

// SetTimer schedules a call of Membership.Timeout. The timer's name must not contain a space, and
// member may be empty.
func (op *Op) SetTimer(group, timer, member string, after time.Duration) {
	(*operation)(op).timer(timerKey(timer, group, member), after)
}

// CancelTimer cancels a timer.
func (op *Op) CancelTimer(group, timer, member string) {
	(*operation)(op).cancel(timerKey(timer, group, member))
}

// Session is the soft state of a member's session timeout. It makes most heartbeats free of timer
// updates.
type Session struct{ deadline deadline }

// RenewSession restarts a member's session timeout. s is nil for a member that the operation's
// records are about to create.
func (op *Op) RenewSession(group, member string, s *Session, timeout time.Duration) {
	if s == nil {
		s = &Session{}
	}
	(*operation)(op).renew(group, member, &s.deadline, timeout)
}

// SessionExpired must be called when a member's SessionTimer fires. It reports whether the session
// has expired, and rearms the timer if not.
func (op *Op) SessionExpired(group, member string, s *Session) bool {
	return (*operation)(op).lapsed(group, member, &s.deadline)
}

// DeleteResponse returns the response to a DeleteGroups request for one group.
func DeleteResponse(id string, code int16) kmsg.Response {
	out := kmsg.NewDeleteGroupsResponseGroup()
	out.Group = id
	out.ErrorCode = code
	r := kmsg.NewPtrDeleteGroupsResponse()
	r.Groups = append(r.Groups, out)
	return r
}

// Decode decodes the key and value of a record. ok is false if it cannot be decoded, and live is
// false for a tombstone.
func Decode(r coord.Record, key, value Reader) (live, ok bool) { return read(r, key, value) }

// handleOther passes a request to the Kind that it belongs to.
func (m *Machine) handleOther(env coord.Env, t coord.Token, req kmsg.Request, sender coord.Client) coord.Result {
	op := m.begin(env, nil)
	op.Token = t
	op.sender = sender
	for _, k := range m.cfg.Kinds {
		if k.Handle((*Op)(op), req) {
			return op.Result
		}
	}
	panic("BUG: group: no handler for " + kmsg.Key(req.Key()).Name())
}

// replayOther offers a record to every Kind.
func (m *Machine) replayOther(r coord.Record) {
	for _, k := range m.cfg.Kinds {
		k.Replay(Groups{m}, int16(binary.BigEndian.Uint16(r.Key)), r)
	}
}

// offsetless reports whether the group is of a type that has no committed offsets.
func (g *group) offsetless() bool {
	if g == nil || g.other == nil {
		return false
	}
	_, owner := g.other.(OffsetOwner)
	return !owner
}

// otherCommitter returns the committer for a group of a Kind.
func (g *group) otherCommitter(member string, epoch int32, knows bool) committer {
	owner, ok := g.other.(OffsetOwner)
	if !ok {
		return committer{err: kerr.GroupIDNotFound}
	}
	owns, err := owner.MayCommit(member, epoch, knows)
	return committer{err: err, owns: owns, why: kerr.StaleMemberEpoch}
}
