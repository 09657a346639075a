// Package sharegroup implements the membership of share groups (KIP-932) as a group.Kind: heartbeats,
// assignment, and the administration of their offsets. Its records in __consumer_offsets and its
// error codes are those of Apache Kafka 4.4.
//
// Membership works like that of a consumer group without revocation, because several members may
// consume one partition. A partition is assigned only after the share coordinator has initialized
// its state:
//
//	subscription ──▶ initializing ──Task──▶ initialized ──▶ group epoch ──▶ target assignment
//
// The package is pure. It reaches the share coordinator through a Task, an effect whose outcome
// returns as a TaskResult request. A group runs one Task at a time. The group coordinator's Shard
// owns all state.
package sharegroup

import (
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord/group"
	"ottla.dev/ottla/internal/coord/group/assign"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/trash"
)

// Type is Kafka's name for this type of group.
const Type = "share"

// Kind is the group.Kind of share groups. All fields are required.
type Kind struct {
	MaxSize int // group.share.max.size
	// Assignor is the name of the assignor (group.share.assignors). The only one is assign.Simple.
	Assignor string
	// RetryInterval is the longest wait before a failed initialization is repeated
	// (group.share.initialize.retry.interval.ms).
	RetryInterval time.Duration
	// Settings converts a group's config overrides (nil if it has none) to its effective settings.
	Settings func(configs map[string]string) config.GroupTimings
}

// shareGroup is the group.Membership of a share group.
type shareGroup struct {
	kind *Kind
	id   string

	// Hard state. It changes only in replay.

	members         map[string]*member
	targets         map[string]assign.Partitions // by member ID
	epoch           int32
	hash            int64 // metadata hash of the subscribed topics at epoch
	assignmentEpoch int32
	assignedAt      int64 // when targets were computed, in Unix milliseconds; 0 if the next need not wait
	stored          stored

	// Soft state.

	// settled is set while a heartbeat that changes nothing has nothing to check: the hash is current,
	// and all subscribed partitions are initialized and in the target assignment.
	settled bool
	task    *Task     // the running task, or nil
	retryAt time.Time // no initialization starts before this time
	backoff time.Duration
}

// member is one member of a share group.
type member struct {
	metadata
	epoch, previous int32
	assigned        assign.Partitions
	session         group.Session // soft state
}

// metadata is what a member reports about itself.
type metadata struct {
	rack                 *string
	clientID, clientHost string
	topics               []string // ascending, distinct
}

func (a metadata) equal(b metadata) bool {
	return (a.rack == b.rack || a.rack != nil && b.rack != nil && *a.rack == *b.rack) &&
		a.clientID == b.clientID && a.clientHost == b.clientHost && slices.Equal(a.topics, b.topics)
}

// firstEpoch is the epoch of a new group. The first member to join increments it.
const firstEpoch = 1

func (k *Kind) newGroup(id string) *shareGroup {
	return &shareGroup{
		kind: k, id: id, epoch: firstEpoch, assignmentEpoch: firstEpoch,
		members: map[string]*member{}, targets: map[string]assign.Partitions{},
	}
}

// Handle implements group.Kind.
func (k *Kind) Handle(op *group.Op, req kmsg.Request) bool {
	switch req := req.(type) {
	case *kmsg.ShareGroupHeartbeatRequest:
		op.About = req.GroupID
		op.Response = k.heartbeat(op, req)
	case *kmsg.ShareGroupDescribeRequest:
		op.About = req.GroupIDs[0]
		op.Response = describe(op, req.GroupIDs[0])
	case *kmsg.AlterShareGroupOffsetsRequest:
		op.About = req.GroupID
		k.alterOffsets(op, req)
	case *kmsg.DeleteShareGroupOffsetsRequest:
		op.About = req.GroupID
		deleteOffsets(op, req)
	case *PartitionsRequest:
		resp := &PartitionsResponse{}
		if g, _ := find(op.Groups(), req.Group); g != nil {
			resp.Partitions = maps.Clone(g.stored.initialized)
			maps.DeleteFunc(resp.Partitions, func(id model.UUID, _ []int32) bool { return trash.Kept(op.Image, id) })
		}
		op.About = req.Group
		op.Response = resp
	case *TaskResult:
		op.About = req.Task.Group
		op.Response = &PartitionsResponse{}
		if g, _ := find(op.Groups(), req.Task.Group); g != nil && g.task == req.Task {
			g.task = nil
			g.settled = false
			req.Task.finish(op, req.Results)
			g.watchAdded(op)
		}
	default:
		return false
	}
	return true
}

// find returns the share group with an ID, or nil, and whether a group of any type has that ID.
func find(gs group.Groups, id string) (_ *shareGroup, exists bool) {
	m, exists := gs.Find(id)
	g, _ := m.(*shareGroup)
	return g, exists
}

// notFound returns the message for an ID that belongs to no share group.
func notFound(id string, exists bool) string {
	if exists {
		return "Group " + id + " is not a share group."
	}
	return "Group " + id + " not found."
}

// Type implements group.Membership.
func (g *shareGroup) Type() string { return Type }

// Size implements group.Membership.
func (g *shareGroup) Size() int { return len(g.members) }

// State implements group.Membership.
func (g *shareGroup) State() string {
	if len(g.members) == 0 {
		return "Empty"
	}
	return "Stable"
}

// Loaded implements group.Membership.
func (g *shareGroup) Loaded(op *group.Op) {
	timeout := g.settings(op).SessionTimeout
	for _, id := range g.ids() {
		op.RenewSession(g.id, id, &g.members[id].session, timeout)
	}
	g.forgetDeleted(op)
	g.watchAdded(op)
}

// Changed implements group.Membership.
func (g *shareGroup) Changed(op *group.Op, _ *image.Delta) {
	g.settled = false
	g.forgetDeleted(op)
	g.watchAdded(op)
}

// Timeout implements group.Membership. It initializes added partitions, or removes a member whose
// session has expired.
func (g *shareGroup) Timeout(op *group.Op, timer, id string) {
	if timer == addedTimer {
		g.initializeAdded(op)
		return
	}
	if m := g.members[id]; m != nil && timer == group.SessionTimer && op.SessionExpired(g.id, id, &m.session) {
		g.remove(op, id)
	}
}

func (g *shareGroup) settings(op *group.Op) config.GroupTimings {
	return g.kind.Settings(op.Image.Config(image.ConfigResource{Type: image.GroupConfig, Name: g.id}))
}

// ids returns the member IDs in ascending order.
func (g *shareGroup) ids() []string { return slices.Sorted(maps.Keys(g.members)) }

// subscriptions returns the topics of each member, after those of the given member have changed.
func (g *shareGroup) subscriptions(id string, topics []string) map[string][]string {
	all := make(map[string][]string, len(g.members)+1)
	for other, m := range g.members {
		all[other] = m.topics
	}
	all[id] = topics
	return all
}

// union returns all subscribed topics in ascending order.
func union(subscriptions map[string][]string) []string {
	names := map[string]bool{}
	for _, topics := range subscriptions {
		for _, name := range topics {
			names[name] = true
		}
	}
	return slices.Sorted(maps.Keys(names))
}

func distinct[E string | int32](list []E) []E {
	return slices.Compact(slices.Sorted(slices.Values(list)))
}
