package group

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/sys/ptr"
)

// committer determines the partitions for which an offset commit is valid. The zero value allows
// all.
type committer struct {
	err *kerr.Error // if set, the whole commit is rejected with this error

	member *consumerMember // nil allows any partition
	epoch  int32           // epoch of the commit; must not precede the partition's assignment epoch (KIP-1251)
	why    *kerr.Error     // error for a partition that fails that check

	// owns replaces member and epoch in a group of a Kind. If it is nil, any partition is allowed.
	owns func(topic *image.Topic, partition int32) bool
}

func (c committer) has(topic *image.Topic, partition int32) bool {
	if c.owns != nil {
		return c.owns(topic, partition)
	}
	if c.member == nil {
		return true
	}
	for _, own := range []parts{c.member.assigned, c.member.revoking} {
		if since, ok := own[topic.ID][partition]; ok {
			return c.epoch >= since
		}
	}
	return false
}

// rejected returns the error code of a partition when the commit fails as a whole. As in Kafka,
// only the error of an unknown topic or partition takes precedence.
func (c committer) rejected(code int16) int16 {
	if code == 0 || code == kerr.OffsetMetadataTooLarge.Code {
		return c.err.Code
	}
	return code
}

// stale returns the error for a request whose member epoch does not match.
func (m *consumerMember) stale() *kerr.Error {
	if m.classic != nil {
		return kerr.IllegalGeneration
	}
	return kerr.StaleMemberEpoch
}

// mayCommit returns the committer for a member ID and epoch. knows reports whether the request
// version supports the consumer protocol's error codes.
func (c *consumer) mayCommit(id string, epoch int32, knows bool) committer {
	if epoch < 0 && len(c.members) == 0 {
		return committer{} // a commit without membership, as from an admin client
	}
	m := c.members[id]
	switch {
	case m == nil:
		return committer{err: kerr.UnknownMemberID}
	case m.classic == nil && !knows:
		return committer{err: kerr.UnsupportedVersion}
	case epoch == m.epoch:
		return committer{}
	case epoch > m.epoch:
		return committer{err: m.stale()}
	}
	return committer{member: m, epoch: epoch, why: m.stale()}
}

// mayFetch returns an error if an OffsetFetch request has an unknown member ID or a wrong epoch. A
// request without a member ID and epoch is always allowed.
func (g *group) mayFetch(ask *kmsg.OffsetFetchRequestGroup) *kerr.Error {
	if g == nil || ask.MemberID == nil && ask.MemberEpoch < 0 {
		return nil
	}
	id := ptr.Deref(ask.MemberID)
	if owner, ok := g.other.(OffsetOwner); ok {
		return owner.MayFetch(id, ask.MemberEpoch)
	}
	if g.consumer == nil {
		return nil
	}
	m := g.consumer.members[id]
	switch {
	case m == nil:
		return kerr.UnknownMemberID
	case m.epoch != ask.MemberEpoch:
		return m.stale()
	}
	return nil
}
