// Package streamsgroup implements streams groups (KIP-1071) as a group.Kind: the membership of a Kafka
// Streams application whose tasks the coordinator assigns. Its records in __consumer_offsets and its
// error codes are those of Apache Kafka 4.4.
//
// The first member brings the application's topology. A group is ready once the topology's source
// topics exist, are co-partitioned where they must be, and its internal topics have been created
// (topology.go). From there it works like a consumer group, with tasks in place of partitions:
//
//	members, topics ──▶ group epoch ──▶ target assignment ──▶ each member: revoke, then acquire
//
// A task is active on one member, and a standby or warm-up task on members of other processes.
//
// The package is pure: it only names the topics to create, in a HeartbeatResponse. The group
// coordinator's Shard owns all state.
package streamsgroup

import (
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord/group"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

// Type is Kafka's name for this type of group.
const Type = "streams"

// Kind is the group.Kind of streams groups. All fields are required.
type Kind struct {
	MaxSize int // group.streams.max.size
	// Settings converts a group's config overrides (nil if it has none) to its effective settings.
	Settings func(configs map[string]string) config.StreamsGroup
}

// streamsGroup is the group.OffsetOwner of a streams group.
type streamsGroup struct {
	kind *Kind
	id   string

	// Hard state. It changes only in replay.

	meta            record.StreamsGroupMetadataValue
	topology        *record.StreamsGroupTopologyValue
	readers         map[string]string // see readersOf
	members         map[string]*member
	targets         map[string]assignment // by member ID
	assignmentEpoch int32
	assignedAt      int64 // when targets were computed, in Unix milliseconds; 0 if the next need not wait

	// Soft state.

	layout     *layout   // of topology in the current metadata; nil if it must be computed
	delayUntil time.Time // the first assignment waits for more members until then
	shutdownBy string    // the member that asked all instances to stop
	// endpointsEpoch changes with the endpoints and their tasks. A member that has another gets them.
	endpointsEpoch int32
}

// member is one member of a streams group.
type member struct {
	meta record.StreamsGroupMemberMetadataValue
	current

	// Soft state.
	session             group.Session
	offsets, endOffsets []kmsg.TaskOffset // of its local state, and of the changelogs
	// informed is set if the member has its assigned tasks, or else an older epoch that shows that it has not.
	informed bool
}

// firstEpoch is the epoch of a new group. The first member to join increments it.
const firstEpoch = 1

// rebalanceTimer is the timer that removes a member that does not revoke its tasks.
const rebalanceTimer = "rebalance"

func (k *Kind) newGroup(id string) *streamsGroup {
	g := &streamsGroup{
		kind: k, id: id, meta: *record.NewStreamsGroupMetadataValue(), assignmentEpoch: firstEpoch,
		members: map[string]*member{}, targets: map[string]assignment{},
	}
	g.meta.Epoch = firstEpoch
	return g
}

// Handle implements group.Kind.
func (k *Kind) Handle(op *group.Op, req kmsg.Request) bool {
	switch req := req.(type) {
	case *kmsg.StreamsGroupHeartbeatRequest:
		op.About = req.Group
		op.Response = k.heartbeat(op, req)
	case *kmsg.StreamsGroupDescribeRequest:
		op.About = req.Groups[0]
		op.Response = describe(op, req.Groups[0])
	default:
		return false
	}
	return true
}

// find returns the streams group with an ID, or nil, and whether a group of any type has that ID.
func find(gs group.Groups, id string) (_ *streamsGroup, exists bool) {
	m, exists := gs.Find(id)
	g, _ := m.(*streamsGroup)
	return g, exists
}

// Type implements group.Membership.
func (g *streamsGroup) Type() string { return Type }

// Size implements group.Membership.
func (g *streamsGroup) Size() int { return len(g.members) }

// State implements group.Membership.
func (g *streamsGroup) State() string {
	switch {
	case len(g.members) == 0:
		return "Empty"
	case g.topology == nil || g.topology.Epoch != g.meta.ValidatedTopologyEpoch:
		return "NotReady"
	case g.meta.Epoch > g.assignmentEpoch:
		return "Assigning"
	}
	for _, m := range g.members {
		if m.state != stable || m.epoch != g.assignmentEpoch {
			return "Reconciling"
		}
	}
	return "Stable"
}

// Loaded implements group.Membership.
func (g *streamsGroup) Loaded(op *group.Op) {
	g.endpointsEpoch = int32(op.Now.UnixMilli() % (1 << 30)) // not one that members have from the last coordinator
	timeout := g.settings(op).SessionTimeout
	for _, id := range g.ids() {
		m := g.members[id]
		op.RenewSession(g.id, id, &m.session, timeout)
		if m.state == unrevoked && m.epoch != staticLeaveEpoch {
			op.SetTimer(g.id, rebalanceTimer, id, millis(m.meta.RebalanceTimeoutMs))
		}
	}
}

// Changed implements group.Membership.
func (g *streamsGroup) Changed(*group.Op, *image.Delta) { g.layout = nil }

// Timeout implements group.Membership. It removes a member whose session has expired, or that has not
// revoked its tasks in time.
func (g *streamsGroup) Timeout(op *group.Op, timer, id string) {
	switch m := g.members[id]; {
	case m == nil:
	case timer == rebalanceTimer && m.state == unrevoked,
		timer == group.SessionTimer && op.SessionExpired(g.id, id, &m.session):
		g.remove(op, id)
	}
}

// Delete implements group.Membership.
func (g *streamsGroup) Delete(*group.Op) bool { return true }

// MayCommit implements group.OffsetOwner. A member with an older epoch may commit for the active tasks
// that it already had at that epoch (KIP-1251).
func (g *streamsGroup) MayCommit(id string, epoch int32, knows bool) (func(*image.Topic, int32) bool, *kerr.Error) {
	switch m := g.members[id]; {
	case epoch < 0 && len(g.members) == 0:
		return nil, nil
	case m == nil:
		return nil, kerr.UnknownMemberID
	case !knows:
		return nil, kerr.UnsupportedVersion
	case epoch == m.epoch:
		return nil, nil
	case epoch > m.epoch:
		return nil, kerr.StaleMemberEpoch
	default:
		return func(topic *image.Topic, partition int32) bool {
			t := task{g.readers[topic.Name], partition}
			since, ok := m.assigned[active][t]
			if !ok {
				since, ok = m.revoking[active][t]
			}
			return ok && epoch >= since
		}, nil
	}
}

// MayFetch implements group.OffsetOwner.
func (g *streamsGroup) MayFetch(id string, epoch int32) *kerr.Error {
	switch m := g.members[id]; {
	case m == nil:
		return kerr.UnknownMemberID
	case epoch != m.epoch:
		return kerr.StaleMemberEpoch
	}
	return nil
}

// Subscribed implements group.OffsetOwner.
func (g *streamsGroup) Subscribed(topic string) bool {
	return len(g.members) > 0 && g.readers[topic] != ""
}

// Subscriptions implements group.OffsetOwner.
func (g *streamsGroup) Subscriptions() []string {
	if len(g.members) == 0 {
		return nil
	}
	return slices.Collect(maps.Keys(g.readers))
}

// readersOf returns the ID of the first subtopology that reads each topic.
func readersOf(t *record.StreamsGroupTopologyValue) map[string]string {
	readers := map[string]string{}
	for _, s := range slices.Backward(t.Subtopologies) {
		for _, topic := range inputs(&s) {
			readers[topic] = s.SubtopologyID
		}
	}
	return readers
}

func (g *streamsGroup) settings(op *group.Op) config.StreamsGroup {
	return g.kind.Settings(op.Image.Config(image.ConfigResource{Type: image.GroupConfig, Name: g.id}))
}

// ids returns the member IDs in ascending order.
func (g *streamsGroup) ids() []string { return slices.Sorted(maps.Keys(g.members)) }

// static returns the ID of the member with an instance ID, or "".
func (g *streamsGroup) static(instance string) string {
	for id, m := range g.members {
		if m.meta.InstanceID != nil && *m.meta.InstanceID == instance {
			return id
		}
	}
	return ""
}

// remove removes a member from the group.
func (g *streamsGroup) remove(op *group.Op, id string) {
	g.dropMember(op, id)
	meta := g.meta
	meta.Epoch++
	g.put(op, epochType, &meta)
	if len(g.members) == 1 {
		g.put(op, targetsType, &record.StreamsGroupTargetAssignmentMetadataValue{AssignmentEpoch: meta.Epoch})
		g.shutdownBy = ""
	}
	if g.members[id].meta.UserEndpoint != nil {
		g.endpointsEpoch++
	}
}

func millis(n int32) time.Duration { return time.Duration(n) * time.Millisecond }
