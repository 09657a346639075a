package api

import (
	"container/list"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/kafka/model"
)

// A consumer of 1,000 mostly idle partitions would list all of them in every request, and get all of them back in every
// response. With a fetch session (KIP-227), the broker remembers the client's partitions and the offsets that it last
// reported for them, so requests and responses carry only changes. The request's session epoch and ID select the mode:
//
//	epoch -1, id 0   full fetch without a session
//	epoch -1, id n   close session n; full fetch
//	epoch  0         create a session; full fetch that returns its ID
//	epoch  k > 0     incremental fetch; k must be the session's next epoch,
//	                 which then increases by one and wraps from 2^31-1 to 1

// idleEviction is how long a session must be idle before it can be evicted. It matches Kafka's
// min.incremental.fetch.session.eviction.ms.
const idleEviction = 2 * time.Minute

// partCost is the approximate memory, in bytes, that a session uses per partition, excluding the
// topic name.
const partCost = 300

// idleRecheck is how long a session may skip the unchanged partitions that it has read to the end. They cannot be
// skipped for ever, because only a read tells a partition that its follower is still caught up.
const idleRecheck = 50 * time.Millisecond

// sessions is the cache of fetch sessions.
type sessions struct {
	slots int
	// memory limits the total size of all sessions, in bytes as estimated by partCost. Above it,
	// requests are served without a session, as they are when all slots hold active sessions.
	memory int64
	random func() uint64

	mu   sync.Mutex
	held int64 // total cost of all sessions
	byID map[int32]*session
	used *list.List // of *session, least recently used first
}

// session is the cached partition set of one consumer or follower.
type session struct {
	id    int32
	byIDs bool // topic ids (v13 and later) rather than names

	// Guarded by the cache's mu.
	last time.Time
	elem *list.Element
	cost int64 // memory of its partitions, included in sessions.held

	mu      sync.Mutex
	epoch   int32     // expected epoch of the next request
	checked time.Time // when a request last read all partitions
	parts   map[partKey]*sessionPart
	order   *list.List // of *sessionPart, in read order; a partition that returns data moves to the back
}

// sessionPart is one partition of a session.
type sessionPart struct {
	key   partKey // the name is a copy, not an alias of the request
	read  broker.Read
	max   int32
	elem  *list.Element
	high  model.Offset // high watermark last sent; NoOffset forces the partition into the next response
	start model.Offset
	idle  *replica.Role // the replica's role if the last read was at the end of a fully stable log; otherwise nil
	known bool          // the topic ID has been resolved at least once
}

func newSessions(slots int, memory int64, random func() uint64) *sessions {
	return &sessions{slots: slots, memory: memory, random: random, byID: make(map[int32]*session), used: list.New()}
}

// count returns the number of sessions.
func (c *sessions) count() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.byID)
}

// begin creates or looks up the request's session and fills f.items with the partitions to read.
func (c *sessions) begin(f *fetch) error {
	q := &f.req
	byIDs := f.r.Version >= 13
	// A full fetch. If the cache has no space for a new session, the request is served without a session, which the
	// protocol allows.
	if q.sessionEpoch == 0 || q.sessionEpoch == -1 {
		if q.sessionID != 0 {
			c.remove(q.sessionID)
		}
		f.items = f.items[:0]
		if q.sessionEpoch == 0 {
			if s := c.open(byIDs); s != nil {
				s.mu.Lock()
				defer s.mu.Unlock()
				if c.charge(s, s.update(q)) {
					f.session = s
					f.items = s.items(f.items, q)
					return nil
				}
				c.remove(s.id)
			}
		}
		f.direct()
		return nil
	}

	// An incremental fetch.
	s := c.touch(q.sessionID)
	if s == nil {
		return kerr.FetchSessionIDNotFound
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.epoch != q.sessionEpoch:
		return kerr.InvalidFetchSessionEpoch
	case s.byIDs != byIDs:
		return kerr.FetchSessionTopicIDError
	}
	// The session has outgrown the cache. This error makes the client start over with a full fetch.
	if !c.charge(s, s.update(q)) {
		c.remove(s.id)
		return kerr.FetchSessionIDNotFound
	}
	if len(s.parts) == 0 { // the last partition was removed, so the session ends
		c.remove(s.id)
		f.direct()
		return nil
	}
	f.session = s
	f.items = s.items(f.items[:0], q)
	return nil
}

// direct fills f.items for a request without a session. If a partition is listed more than once,
// the last entry wins.
func (f *fetch) direct() {
	// Duplicates among a few partitions are found by a linear search, and among more with a map.
	const few = 8
	many := len(f.req.parts) > few
	if many && f.named == nil {
		f.named = make(map[partKey]int)
	}
	f.items = f.items[:0]
	for _, p := range f.req.parts {
		at, again := f.named[p.key]
		if !many {
			at = slices.IndexFunc(f.items, func(have fetchItem) bool { return have.key == p.key })
			again = at >= 0
		}
		it := fetchItem{key: p.key, name: p.key.name, want: p.read, max: int64(p.max)}
		if again {
			f.items[at] = it
			continue
		}
		if many {
			f.named[p.key] = len(f.items)
		}
		f.items = append(f.items, it)
	}
	clear(f.named)
}

// charge adds more bytes to a session's cost and reports whether the cache has capacity for them.
func (c *sessions) charge(s *session, more int64) bool {
	if more == 0 {
		return true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byID[s.id] != s {
		return true // the session was evicted concurrently and ends with this request
	}
	s.cost += more
	c.held += more
	for c.held > c.memory && c.evictLocked() {
	}
	// A session that shrinks is always kept, even if the cache is still too large.
	return more < 0 || c.held <= c.memory
}

// open creates a session. It returns nil if all slots hold active sessions.
func (c *sessions) open(byIDs bool) *session {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.byID) >= c.slots && !c.evictLocked() {
		return nil
	}
	s := &session{byIDs: byIDs, epoch: 0, parts: make(map[partKey]*sessionPart), order: list.New(), last: time.Now()}
	for s.id == 0 || c.byID[s.id] != nil { // ID 0 means no session
		s.id = int32(c.random() & math.MaxInt32)
	}
	c.byID[s.id] = s
	s.elem = c.used.PushBack(s)
	return s
}

// evictLocked evicts the least recently used session, if it is idle.
func (c *sessions) evictLocked() bool {
	oldest := c.used.Front()
	if oldest == nil || time.Since(oldest.Value.(*session).last) < idleEviction {
		return false
	}
	c.removeLocked(oldest.Value.(*session))
	return true
}

// touch looks up a session and marks it as recently used.
func (c *sessions) touch(id int32) *session {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.byID[id]
	if s != nil {
		s.last = time.Now()
		c.used.MoveToBack(s.elem)
	}
	return s
}

func (c *sessions) remove(id int32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.byID[id]; s != nil {
		c.removeLocked(s)
	}
}

func (c *sessions) removeLocked(s *session) {
	delete(c.byID, s.id)
	c.used.Remove(s.elem)
	c.held -= s.cost
}

// update applies the request's added and removed partitions and advances the epoch. It returns the
// change in the session's cost. The caller holds s.mu.
func (s *session) update(q *fetchRequest) (more int64) {
	if s.epoch == math.MaxInt32 {
		s.epoch = 0
	}
	s.epoch++
	for _, p := range q.parts {
		have := s.parts[p.key]
		if have == nil {
			key := p.key
			key.name = strings.Clone(key.name)
			have = &sessionPart{key: key, high: model.NoOffset, start: model.NoOffset}
			have.elem = s.order.PushBack(have)
			s.parts[key] = have
			more += partCost + int64(len(key.name))
		}
		have.read = p.read
		have.max = p.max
		have.idle = nil
	}
	for _, key := range q.forget {
		if have := s.parts[key]; have != nil {
			s.order.Remove(have.elem)
			delete(s.parts, have.key)
			more -= partCost + int64(len(key.name))
		}
	}
	return more
}

// items lists the session's partitions in read order. The caller holds s.mu.
func (s *session) items(items []fetchItem, q *fetchRequest) []fetchItem {
	now := time.Now()
	skip := now.Sub(s.checked) < idleRecheck
	if !skip {
		s.checked = now
	}
	for e := s.order.Front(); e != nil; e = e.Next() {
		items = append(items, fetchItem{}) // filled in place, because the struct is large
		it := &items[len(items)-1]
		p := e.Value.(*sessionPart)
		it.key = p.key
		it.name = p.key.name
		it.want = p.read
		it.max = int64(p.max)
		it.sess = p
		it.sentHigh = p.high
		q.setReader(&it.want)
		// Reconstruct the previous, empty result. fetch.read skips the partition if that result is still current.
		if it.idle = skip && p.idle != nil; it.idle {
			sl := &it.slice
			sl.Role = p.idle
			sl.High = p.high
			sl.Stable = p.high
			sl.End = p.high
			sl.Start = p.start
			sl.Nearest = model.NoNode
		}
	}
	return items
}

// choose marks the items to include in the response and records the offsets that they report.
func (s *session) choose(items []fetchItem, incremental bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range items {
		it := &items[i]
		p := it.sess
		sl := &it.slice
		changed := it.got > 0 || sl.Err != nil || sl.Diverges || p.high != sl.High || p.start != sl.Start ||
			sl.Nearest != model.NoNode
		it.included = changed || !incremental
		p.high = sl.High
		p.start = sl.Start
		p.idle = nil
		at := p.read.Offset
		// The partition is idle if the client has read all of it, and nothing is uncommitted or in an open transaction.
		// The first comparison fails if a later request has changed the offset meanwhile.
		if at == it.want.Offset && at == sl.End && at == sl.High && at == sl.Stable && sl.Err == nil && !sl.Diverges &&
			sl.Nearest == model.NoNode && sl.Pending == nil {
			p.idle = sl.Role
		}
		if sl.Err != nil {
			p.high = model.NoOffset // include the partition again once the error clears
		}
		// A partition that has returned records is read last in the next request, so that it cannot fill every
		// response. A later request may have removed it from the session.
		if it.got > 0 && s.parts[p.key] == p {
			s.order.MoveToBack(p.elem)
		}
	}
}
