package group

import (
	"bytes"
	"iter"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
)

// state is the state of a classic group.
type state int8

const (
	empty state = iota
	preparing
	completing
	stable
)

// String returns Kafka's name for the state.
func (s state) String() string {
	return [...]string{"Empty", "PreparingRebalance", "CompletingRebalance", "Stable"}[s]
}

// classic is the membership of a classic group.
type classic struct {
	state        state
	since        int64 // when state was entered, in Unix milliseconds; after a load, from the last record
	protocolType string
	generation   int32
	protocol     string // selected by vote for this generation; "" if none
	leader       string // member id, "" if none

	members map[string]*member
	static  map[string]string // instance id → member id
	order   int               // number of joins so far, for member.joined

	// Counters derived from the members, so that no request has to scan them.

	supporters map[string]int // number of members that support each protocol
	joining    int            // members waiting for the join phase to complete
	unsynced   int            // members that have not sent SyncGroup

	// pending holds the member IDs returned with MEMBER_ID_REQUIRED whose clients have not rejoined
	// yet.
	pending map[string]bool

	// phaseEnds is when the timer of the join or the sync phase fires. It is soft state, and only reported.
	phaseEnds time.Time

	// State of the initial rebalance delay. The first rebalance of an empty group waits until no
	// new member has joined for one delay period. The field remaining limits the total wait.
	initial   bool
	newcomers bool
	remaining time.Duration
}

func newClassic() classic {
	return classic{
		members:    make(map[string]*member),
		static:     make(map[string]string),
		supporters: make(map[string]int),
		pending:    make(map[string]bool),
	}
}

// member is one member of a classic group.
type member struct {
	id         string
	instance   *string // group.instance.id of a static member
	clientID   string
	clientHost string
	session    time.Duration
	rebalance  time.Duration
	joined     int // position in join order; the earliest member becomes leader
	protocols  []kmsg.JoinGroupRequestProtocol
	assignment []byte // from the last completed rebalance

	// join and sync are the tokens of the parked JoinGroup and SyncGroup requests, or 0. Fields
	// that the group's counters depend on may be changed only through setJoin, setSynced and
	// setProtocols.
	join, sync coord.Token
	isNew      bool // has not been through a rebalance yet
	synced     bool // has sent SyncGroup in this generation
	deadline   deadline
}

func (c *classic) to(s state, now time.Time) {
	c.state = s
	c.since = now.UnixMilli()
}

// add adds m to the group.
func (c *classic) add(m *member) {
	c.order++
	m.joined = c.order
	if len(c.members) == 0 {
		c.leader = m.id
	}
	c.members[m.id] = m
	if m.instance != nil {
		c.static[*m.instance] = m.id
	}
	c.count(m, 1)
}

// remove removes a member. If it was the leader, the group has none until the join phase completes.
func (c *classic) remove(m *member) {
	delete(c.members, m.id)
	if m.instance != nil && c.static[*m.instance] == m.id {
		delete(c.static, *m.instance)
	}
	if c.leader == m.id {
		c.leader = ""
	}
	c.count(m, -1)
}

// replace replaces the static member old with m.
func (c *classic) replace(old, m *member) {
	c.count(old, -1)
	delete(c.members, old.id)
	c.members[m.id] = m
	c.static[*m.instance] = m.id
	if c.leader == old.id {
		c.leader = m.id
	}
	c.count(m, 1)
}

// count updates the derived counters for a member that is added (n = 1) or removed (n = -1).
func (c *classic) count(m *member, n int) {
	for name := range distinctNames(m.protocols) {
		tally(c.supporters, name, n)
	}
	if m.join != 0 {
		c.joining += n
	}
	if !m.synced {
		c.unsynced += n
	}
}

// distinctNames yields each protocol name once.
func distinctNames(protocols []kmsg.JoinGroupRequestProtocol) iter.Seq[string] {
	return func(yield func(string) bool) {
		var seen map[string]bool
		if len(protocols) > 1 {
			seen = make(map[string]bool, len(protocols))
		}
		for _, p := range protocols {
			if seen[p.Name] {
				continue
			}
			if seen != nil {
				seen[p.Name] = true
			}
			if !yield(p.Name) {
				return
			}
		}
	}
}

// setProtocols sets the protocols that a member supports.
func (c *classic) setProtocols(m *member, protocols []kmsg.JoinGroupRequestProtocol) {
	c.count(m, -1)
	m.protocols = protocols
	c.count(m, 1)
}

// setJoin sets the token of a member's parked JoinGroup request; 0 for none.
func (c *classic) setJoin(m *member, t coord.Token) {
	if m.join != 0 {
		c.joining--
	}
	m.join = t
	if t != 0 {
		c.joining++
	}
}

// setSynced records whether a member has sent SyncGroup.
func (c *classic) setSynced(m *member, yes bool) {
	if !m.synced {
		c.unsynced--
	}
	m.synced = yes
	if !yes {
		c.unsynced++
	}
}

// ordered returns the members in the order in which they joined.
func (c *classic) ordered() []*member {
	all := slices.AppendSeq(make([]*member, 0, len(c.members)), maps.Values(c.members))
	slices.SortFunc(all, func(a, b *member) int { return a.joined - b.joined })
	return all
}

// rebalanceTimeout returns the longest rebalance timeout of any member.
func (c *classic) rebalanceTimeout() time.Duration {
	var longest time.Duration
	for _, m := range c.members {
		longest = max(longest, m.rebalance)
	}
	return longest
}

// supports reports whether a member with these protocols may join. One of them must be supported by
// all current members, including the member itself if it is rejoining.
func (c *classic) supports(protocolType string, protocols []kmsg.JoinGroupRequestProtocol) bool {
	if c.state == empty {
		return protocolType != "" && len(protocols) > 0
	}
	return protocolType == c.protocolType &&
		slices.ContainsFunc(protocols, func(p kmsg.JoinGroupRequestProtocol) bool { return c.common(p.Name) })
}

// accepts reports whether a member may join without exceeding the maximum group size. As in Kafka,
// only members that have rejoined count during a rebalance, so an oversized group rejects the last
// ones to rejoin.
func (c *classic) accepts(id string, size int) bool {
	m := c.members[id]
	switch c.state {
	case empty:
		return true
	case preparing:
		return m != nil && m.join != 0 || c.joining < size
	}
	return m != nil || len(c.members) < size
}

// synced reports whether every member has sent SyncGroup.
func (c *classic) synced() bool { return c.unsynced == 0 }

// common reports whether every member supports a protocol.
func (c *classic) common(name string) bool { return c.supporters[name] == len(c.members) }

// vote selects the group's protocol. Each member votes for its most preferred protocol among those
// that all members support. A tie goes to the alphabetically first name.
func (c *classic) vote() string {
	votes := make(map[string]int)
	for _, m := range c.members {
		for _, p := range m.protocols {
			if c.common(p.Name) {
				votes[p.Name]++
				break
			}
		}
	}
	best := ""
	for name, n := range votes {
		if n > votes[best] || n == votes[best] && name < best {
			best = name
		}
	}
	return best
}

// metadata returns the member's metadata for a protocol.
func (m *member) metadata(protocol string) []byte {
	for _, p := range m.protocols {
		if p.Name == protocol {
			return p.Metadata
		}
	}
	return nil
}

// same reports whether the protocols and their metadata are unchanged.
func (m *member) same(protocols []kmsg.JoinGroupRequestProtocol) bool {
	return slices.EqualFunc(m.protocols, protocols, func(a, b kmsg.JoinGroupRequestProtocol) bool {
		return a.Name == b.Name && bytes.Equal(a.Metadata, b.Metadata)
	})
}

// subscription returns a function that reports whether any member subscribes to a topic. known is
// false if that cannot be determined. The metadata of classic members is parsed once, on the first
// call.
func (g *group) subscription() func(topic string) (yes, known bool) {
	if owner, ok := g.other.(OffsetOwner); ok {
		return func(topic string) (bool, bool) { return owner.Subscribed(topic), true }
	}
	if g.consumer != nil {
		return func(topic string) (bool, bool) { return g.consumer.subscribed(topic), true }
	}
	read := sync.OnceValues(g.classic.subscriptions)
	return func(topic string) (bool, bool) {
		topics, known := read()
		return topics[topic], known
	}
}

// subscriptions returns the topics that the members subscribe to. known is false if they cannot be
// determined.
func (c *classic) subscriptions() (topics map[string]bool, known bool) {
	if c.protocolType != consumerProtocol {
		return nil, false
	}
	topics = make(map[string]bool)
	for _, m := range c.members {
		var sub kmsg.ConsumerMemberMetadata
		if len(m.protocols) == 0 {
			return nil, false
		}
		meta := m.metadata(c.protocol)
		if meta == nil {
			meta = m.protocols[0].Metadata
		}
		if err := sub.ReadFrom(meta); err != nil {
			return nil, false
		}
		for _, topic := range sub.Topics {
			topics[topic] = true
		}
	}
	return topics, true
}
