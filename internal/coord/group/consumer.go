package group

import (
	"maps"
	"slices"
	"time"

	"ottla.dev/ottla/internal/coord/group/assign"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
)

// memberState is the reconciliation state of a consumer group member (KIP-848). The values are
// those stored in records.
type memberState int8

const (
	settled    memberState = 0 // has the full assignment of its epoch
	unrevoked  memberState = 1 // must revoke partitions and acknowledge that before it can advance
	unreleased memberState = 2 // waits for other members to revoke partitions
)

// Member epochs with a special meaning.
const (
	joinEpoch        int32 = 0
	leaveEpoch       int32 = -1
	staticLeaveEpoch int32 = -2 // a static member that left temporarily and may rejoin within its session timeout
)

// firstEpoch is the epoch of a new group. The first member to join increments it.
const firstEpoch int32 = 1

// parts holds partitions by topic, each with the epoch in which it was assigned to the member
// (KIP-1251). Values are shared and immutable. Topics without partitions are omitted.
type parts map[model.UUID]map[int32]int32

func (p parts) has(topic model.UUID, partition int32) bool {
	_, ok := p[topic][partition]
	return ok
}

func (p parts) equal(q parts) bool {
	return maps.EqualFunc(p, q, func(a, b map[int32]int32) bool { return maps.Equal(a, b) })
}

func (p parts) topics() []model.UUID { return slices.SortedFunc(maps.Keys(p), model.UUID.Compare) }

// consumer is the membership of a consumer group (KIP-848). The leading fields are hard state and
// change only in replay. An operation that writes several records works on copies of members, as if
// the records had already been replayed. With a hundred thousand groups every heartbeat misses the
// CPU cache, so the fields that a heartbeat needs are adjacent, here and in consumerMember.
type consumer struct {
	members map[string]*consumerMember
	epoch   int32 // group epoch; incremented when members, subscriptions or topics change

	// assignmentEpoch is the group epoch for which the target assignment was computed; it is at
	// most epoch. assignedAt is the time of that computation in Unix milliseconds, or 0 if the next
	// one need not wait.
	assignmentEpoch int32
	assignedAt      int64
	targets         map[string]assign.Partitions // by member id

	hash     int64              // metadata hash of the subscribed topics at epoch
	patterns map[string]pattern // resolved regular expressions
	legacy   bool               // the log has a record with key type 4, which Kafka wrote up to 4.0

	// Soft state.

	stale     bool            // topic metadata may have changed since the last epoch bump
	lookup    *lookup         // regular expression resolution in progress; nil if none
	expecting map[string]bool // classic members whose next JoinGroup has a deadline

	// Derived from the members.

	regexes   map[string]int               // number of members per regular expression
	static    map[string]string            // instance id → member id
	owners    map[model.UUID]map[int32]int // number of members that have each partition assigned or pending revocation
	names     map[string]int               // number of members per subscribed topic name
	assignors map[string]int               // number of members per preferred assignor
	classics  int                          // number of members that use the classic protocol
	protocols map[string]int               // number of classic members per supported protocol
}

// pattern is a resolved regular expression.
type pattern struct {
	topics  []string // matching topics, ascending
	version int64    // metadata offset at which it was resolved
	at      int64    // time of resolution, in Unix milliseconds
}

func newConsumer() *consumer {
	return &consumer{
		epoch:           firstEpoch,
		assignmentEpoch: firstEpoch,
		stale:           true,
		targets:         map[string]assign.Partitions{},
		members:         map[string]*consumerMember{},
		patterns:        map[string]pattern{},
		static:          map[string]string{},
		owners:          map[model.UUID]map[int32]int{},
		names:           map[string]int{},
		regexes:         map[string]int{},
		assignors:       map[string]int{},
		protocols:       map[string]int{},
		expecting:       map[string]bool{},
	}
}

// consumerMember is one member of a consumer group. It is immutable except for deadline: every
// change creates a new consumerMember.
type consumerMember struct {
	id         string
	clientID   string
	clientHost string
	classic    *classicMetadata

	// The current and the previous member epoch.
	epoch, previous int32
	state           memberState
	rebalance       int32    // rebalance timeout in milliseconds; -1 if not provided
	deadline        deadline // soft state

	regex    string  // subscribed regular expression; "" for none
	instance *string // group.instance.id of a static member
	rack     *string
	topics   []string // topics subscribed to by name; ascending, distinct
	assignor *string  // preferred server assignor; nil for any

	// The assigned partitions and those pending revocation. The member owns both until it
	// acknowledges the revocation.
	assigned, revoking parts
}

// classicMetadata holds the extra state of a member that uses the classic protocol.
type classicMetadata struct {
	session   int32               // session timeout in milliseconds
	protocols []supportedProtocol // in the order of preference, not empty
}

type supportedProtocol struct {
	name     string
	metadata []byte
}

func newConsumerMember(id string) *consumerMember {
	return &consumerMember{id: id, rebalance: -1, previous: -1}
}

// reached reports whether the member is fully reconciled to the target assignment of epoch.
func (m *consumerMember) reached(epoch int32) bool { return m.state == settled && m.epoch == epoch }

// revokes reports whether the member must revoke partitions within its rebalance timeout. A static
// member that left temporarily has already released them, and has its whole session timeout to
// rejoin.
func (m *consumerMember) revokes() bool {
	return m.state == unrevoked && m.classic == nil && m.epoch != staticLeaveEpoch
}

// sameAssignment reports whether m and o have the same epochs, state and partitions.
func (m *consumerMember) sameAssignment(o *consumerMember) bool {
	return m == o ||
		m.epoch == o.epoch && m.previous == o.previous && m.state == o.state && m.assigned.equal(o.assigned) &&
			m.revoking.equal(o.revoking)
}

// same reports whether m and o have the same member metadata and subscription.
func (m *consumerMember) same(o *consumerMember) bool {
	return equalText(m.instance, o.instance) && equalText(m.rack, o.rack) && m.clientID == o.clientID &&
		m.clientHost == o.clientHost &&
		slices.Equal(m.topics, o.topics) && m.regex == o.regex && m.rebalance == o.rebalance &&
		equalText(m.assignor, o.assignor) &&
		m.classic.equal(o.classic)
}

func equalText(a, b *string) bool { return a == b || a != nil && b != nil && *a == *b }

func (c *classicMetadata) equal(o *classicMetadata) bool {
	if c == nil || o == nil {
		return c == o
	}
	return c.session == o.session && slices.EqualFunc(c.protocols, o.protocols, func(a, b supportedProtocol) bool {
		return a.name == b.name && string(a.metadata) == string(b.metadata)
	})
}

// session returns the member's session timeout.
func (m *consumerMember) session(s Settings) time.Duration {
	if m.classic != nil {
		return time.Duration(m.classic.session) * time.Millisecond
	}
	return s.Session
}

// put adds or replaces a member and updates the derived counters.
func (c *consumer) put(m *consumerMember) {
	c.drop(m.id)
	c.members[m.id] = m
	c.count(m, 1)
	if m.instance != nil {
		c.static[*m.instance] = m.id
	}
}

// drop removes a member if it exists.
func (c *consumer) drop(id string) {
	m := c.members[id]
	if m == nil {
		return
	}
	delete(c.members, id)
	c.count(m, -1)
	if m.instance != nil && c.static[*m.instance] == id {
		delete(c.static, *m.instance)
	}
}

// count updates the derived counters for a member that is added (n = 1) or removed (n = -1).
func (c *consumer) count(m *consumerMember, n int) {
	for _, topic := range m.topics {
		tally(c.names, topic, n)
	}
	if m.regex != "" {
		tally(c.regexes, m.regex, n)
	}
	if m.assignor != nil {
		tally(c.assignors, *m.assignor, n)
	}
	if m.classic != nil {
		c.classics += n
		for _, p := range m.classic.protocols {
			tally(c.protocols, p.name, n)
		}
	}
	for _, own := range []parts{m.assigned, m.revoking} {
		for topic, list := range own {
			if c.owners[topic] == nil {
				c.owners[topic] = map[int32]int{}
			}
			for p := range list {
				tally(c.owners[topic], p, n)
			}
			if len(c.owners[topic]) == 0 {
				delete(c.owners, topic)
			}
		}
	}
}

func tally[K comparable](counts map[K]int, key K, n int) {
	if counts[key] += n; counts[key] == 0 {
		delete(counts, key)
	}
}

// staticMember returns the member with the given instance ID, or nil.
func (c *consumer) staticMember(instance *string) *consumerMember {
	if instance == nil {
		return nil
	}
	return c.members[c.static[*instance]]
}

// state returns Kafka's name for the group's state.
func (c *consumer) state() string {
	switch {
	case len(c.members) == 0:
		return "Empty"
	case c.epoch > c.assignmentEpoch:
		return "Assigning"
	}
	for _, m := range c.members {
		if !m.reached(c.assignmentEpoch) {
			return "Reconciling"
		}
	}
	return "Stable"
}

// subscribed reports whether any member subscribes to a topic, by name or by regular expression.
func (c *consumer) subscribed(topic string) bool {
	if c.names[topic] > 0 {
		return true
	}
	for regex := range c.regexes {
		if _, ok := slices.BinarySearch(c.patterns[regex].topics, topic); ok {
			return true
		}
	}
	return false
}

// assignor returns the assignor that most members prefer. Ties go to the one configured first,
// which is also the default if no member has a preference.
func (c *consumer) assignor(m *Machine) string { return mostVoted(c.assignors, m.cfg.Assignors) }

func mostVoted(votes map[string]int, order []string) string {
	best := order[0]
	for _, name := range order {
		if votes[name] > votes[best] {
			best = name
		}
	}
	return best
}

// ids returns the member IDs in ascending order.
func (c *consumer) ids() []string { return slices.Sorted(maps.Keys(c.members)) }

// Settings are the effective configs of one group: its overrides, clamped to the broker's bounds,
// or the broker's defaults.
type Settings struct {
	Session           time.Duration // consumer.session.timeout.ms
	HeartbeatInterval time.Duration // consumer.heartbeat.interval.ms
	AssignWait        time.Duration // consumer.assignment.interval.ms: minimum time between two target assignments
}

// settings returns the effective configs of a group.
func (m *Machine) settings(img *image.Image, group string) Settings {
	return m.cfg.Settings(img.Config(image.ConfigResource{Type: image.GroupConfig, Name: group}))
}

// loadedConsumer starts the timers of a consumer group.
func (op *operation) loadedConsumer() {
	c := op.g.consumer
	if c == nil {
		return
	}
	settings := op.m.settings(op.Image, op.g.id)
	for _, m := range c.members {
		op.renewSession(m.id, &m.deadline, m.session(settings))
		if m.revokes() {
			op.timer(revokeTimer(op.g.id, m.id), time.Duration(m.rebalance)*time.Millisecond)
		}
	}
}

// consumerTimeout handles an expired timer of a consumer group.
func (op *operation) consumerTimeout(kind, id string) {
	c := op.g.consumer
	if kind == "lookup" {
		op.lookUp()
		return
	}
	m := c.members[id]
	if m == nil {
		return
	}
	switch kind {
	case "revoke":
		if m.revokes() {
			op.fence(c, m)
		}
	case "rejoin", "resync":
		if m.classic != nil {
			op.fence(c, m)
		}
	case "session":
		if op.sessionExpired(id, &m.deadline) {
			op.fence(c, m)
		}
	}
}
