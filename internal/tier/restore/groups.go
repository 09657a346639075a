package restore

import (
	"cmp"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
)

// Key types of __consumer_offsets.
const (
	offsetKeyV0     = 0
	offsetKeyV1     = 1
	classicGroupKey = 2

	consumerMemberKey  = 5
	consumerTargetKey  = 7
	consumerCurrentKey = 8
	shareMemberKey     = 10
	shareTargetKey     = 13
	shareCurrentKey    = 14
	streamsMemberKey   = 19
	streamsTargetKey   = 21
	streamsCurrentKey  = 22
)

// groupSettler computes the records that a restore appends to one partition of __consumer_offsets, to remove all
// members from its groups. The backup has the members that were active at its time. If they stayed, new members would
// wait for the old sessions to expire, and a consumer that outlived the old cluster could commit offset 150 for a
// partition that was restored only up to 100.
//
// Committed offsets stay, except for the topics that are not restored. The caller passes every record of the partition
// to replay, and then appends the result of changes.
type groupSettler struct {
	restored func(topic string) bool
	now      int64
	pending  map[string][]byte // values to write, by key; nil for a tombstone
}

// replay updates the pending records for one record of __consumer_offsets. Like the group coordinator, it skips a
// record that it cannot decode.
func (g *groupSettler) replay(r batch.Record) error {
	if len(r.Key) < versionSize {
		return nil
	}
	key := string(r.Key)
	switch versionOf(r.Key) {
	case offsetKeyV0, offsetKeyV1:
		// Delete the offsets of the topics that are not restored. A tombstone in the log does not cancel the pending
		// deletion, because the tombstone's transaction may be open.
		var offset kmsg.OffsetCommitKey
		if offset.ReadFrom(r.Key) == nil && r.Value != nil && !g.restored(offset.Topic) {
			g.pending[key] = nil
		}
	case classicGroupKey:
		// A classic group has all its members in one record, of which the latest counts.
		delete(g.pending, key)
		if emptied := withoutMembers(r.Value, g.now); emptied != nil {
			g.pending[key] = emptied
		}
	case consumerMemberKey, consumerTargetKey, consumerCurrentKey, shareMemberKey, shareTargetKey, shareCurrentKey,
		streamsMemberKey, streamsTargetKey, streamsCurrentKey:
		// The newer protocols have separate records for each member, and each live record needs a tombstone.
		delete(g.pending, key)
		if r.Value != nil {
			g.pending[key] = nil
		}
	}
	return nil
}

// withoutMembers returns the next generation of a classic group, without members. It returns nil if the group is
// already empty, deleted or undecodable.
func withoutMembers(value []byte, now int64) []byte {
	group := kmsg.NewGroupMetadataValue()
	if value == nil || group.ReadFrom(value) != nil || len(group.Members) == 0 {
		return nil
	}
	group.Generation++
	group.Members = nil
	group.Protocol = nil
	group.Leader = nil
	group.CurrentStateTimestamp = now
	return group.AppendTo(nil)
}

// changes returns the records in descending order of their keys. That is the order in which the
// coordinator removes a member: its current assignment, its target assignment, and then itself.
func (g *groupSettler) changes() []change {
	all := make([]change, 0, len(g.pending))
	for key, value := range g.pending {
		all = append(all, change{key: []byte(key), value: value})
	}
	slices.SortStableFunc(all, func(a, b change) int { return cmp.Compare(string(b.key), string(a.key)) })
	return all
}
