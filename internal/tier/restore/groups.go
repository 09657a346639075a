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

// groupSettler computes the records that remove all members from the groups in one partition of
// __consumer_offsets. Otherwise new members would wait for the old sessions to expire, and a consumer
// that outlived the old cluster could commit offsets that the new one has not reached.
type groupSettler struct {
	restored func(topic string) bool
	now      int64
	pending  map[string][]byte // values to write, by key; nil for a tombstone
}

// replay takes note of a record of __consumer_offsets. Like the coordinator, it skips what it cannot decode.
func (g *groupSettler) replay(r batch.Record) error {
	if len(r.Key) < versionSize {
		return nil
	}
	key := string(r.Key)
	switch versionOf(r.Key) {
	case offsetKeyV0, offsetKeyV1:
		// A tombstone does not cancel an earlier entry here, because its transaction may be open.
		var offset kmsg.OffsetCommitKey
		if offset.ReadFrom(r.Key) == nil && r.Value != nil && !g.restored(offset.Topic) {
			g.pending[key] = nil
		}
	case classicGroupKey:
		delete(g.pending, key)
		if emptied := withoutMembers(r.Value, g.now); emptied != nil {
			g.pending[key] = emptied
		}
	case consumerMemberKey, consumerTargetKey, consumerCurrentKey, shareMemberKey, shareTargetKey, shareCurrentKey,
		streamsMemberKey, streamsTargetKey, streamsCurrentKey:
		delete(g.pending, key)
		if r.Value != nil {
			g.pending[key] = nil
		}
	}
	return nil
}

// withoutMembers returns the next generation of a classic group, without members, or nil if the group
// has none.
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
