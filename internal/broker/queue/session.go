package queue

import (
	"math"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
)

// A share session (KIP-932) remembers which partitions a member of a share group fetches from this broker, so that its
// requests list only changes. The session also ties the member's record locks to its connection. If a consumer crashes
// while it holds 500 records, the end of its session releases them to the other members at once, instead of after the
// lock timeout.
//
// A request with epoch 0 opens a session, the following requests count up from 1, and epoch -1 closes the session.

// Session epochs with a special meaning.
const (
	OpenEpoch  = 0
	CloseEpoch = -1
)

// entryBytes is the approximate memory of one partition in a session.
const entryBytes = 128

type sessionKey struct{ group, member string }

// session is a member's share session with this broker. It ends when the member closes it, opens
// another, or loses the connection on which it was opened.
type session struct {
	sessionKey
	ended chan struct{} // closed when the session ends

	mu       sync.Mutex
	epoch    int32    // the epoch of the next request
	entries  []*entry // in the order in which they were added
	byID     map[model.TopicIDPartition]*entry
	rotation int // where the next fetch starts in entries, so that no partition starves
	img      *image.Image
	settings *settings // as of img
}

// entry is a partition in a session. It is guarded by session.mu.
type entry struct {
	id    model.TopicIDPartition
	p     *partition // nil until a fetch has found this broker to be the leader
	check uint64     // the result of p.recheck, for which fetches wait
	// forgotten means that the member no longer fetches the partition, but may still hold records of it.
	forgotten bool
	added     bool // no response has included the partition yet
	failing   bool // the last response had an error for it, so the next must include it
}

func (n *session) hasEnded() bool {
	select {
	case <-n.ended:
		return true
	default:
		return false
	}
}

// session returns the locked session of a request, after checking and advancing its epoch.
func (s *Service) session(req *Request) (*session, error) {
	if req.Epoch == OpenEpoch && req.Fetch {
		if req.hasAcks() {
			return nil, &Error{
				Code:    kerr.InvalidRequest,
				Message: "The request that opens a share session cannot have acknowledgements.",
			}
		}
		return s.open(req)
	}
	if req.Epoch == OpenEpoch {
		return nil, kerr.InvalidShareSessionEpoch
	}
	s.mu.Lock()
	n := s.sessions[sessionKey{req.Group, req.Member}]
	s.mu.Unlock()
	if n == nil {
		return nil, kerr.ShareSessionNotFound
	}
	n.mu.Lock()
	switch {
	case n.hasEnded():
		n.mu.Unlock()
		return nil, kerr.ShareSessionNotFound
	case req.Epoch != CloseEpoch && req.Epoch != n.epoch:
		n.mu.Unlock()
		return nil, kerr.InvalidShareSessionEpoch
	}
	n.epoch = n.epoch%math.MaxInt32 + 1 // wraps to 1, because 0 would open a session
	return n, nil
}

// open returns a new, locked session. If the member already has a session, the new session replaces it, and the member
// keeps its record locks.
func (s *Service) open(req *Request) (*session, error) {
	n := &session{
		sessionKey: sessionKey{req.Group, req.Member},
		ended:      make(chan struct{}),
		epoch:      1,
		byID:       map[model.TopicIDPartition]*entry{},
	}
	// Lock the session before publishing it, so that no other request sees it without the old session's entries.
	n.mu.Lock()
	s.mu.Lock()
	old := s.sessions[n.sessionKey]
	if old == nil && len(s.sessions) >= int(s.cfg.Broker.Settings().Int(config.GroupShareMaxShareSessions)) {
		s.mu.Unlock()
		return nil, kerr.ShareSessionLimitReached
	}
	s.sessions[n.sessionKey] = n
	s.mu.Unlock()
	if old != nil {
		old.mu.Lock()
		if !old.hasEnded() {
			close(old.ended)
			n.entries = old.entries
			n.byID = old.byID
			old.entries = nil
			old.byID = nil
		}
		old.mu.Unlock()
		// The inherited entries only keep track of the locks. The member fetches the partitions that its request lists.
		for _, e := range n.entries {
			e.forgotten = true
			e.failing = false
		}
	}

	// End the session when its connection closes.
	disconnected := req.Conn.Done()
	s.spawn(func() {
		select {
		case <-disconnected:
			n.mu.Lock()
			defer n.mu.Unlock()
			s.end(n)
		case <-n.ended:
		case <-s.ctx.Done():
		}
	})
	return n, nil
}

// end ends a locked session and releases the member's records.
func (s *Service) end(n *session) {
	if n.hasEnded() {
		return
	}
	close(n.ended) // before the release, so that a waiting fetch acquires nothing after it
	rules := s.current(n).rules
	for _, e := range n.entries {
		if e.p != nil {
			e.p.release(n.member, rules)
			e.p.unuse()
		}
	}
	s.mu.Lock()
	s.entries -= int64(len(n.entries))
	if s.sessions[n.sessionKey] == n { // a new session may have replaced n
		delete(s.sessions, n.sessionKey)
	}
	s.mu.Unlock()
	n.entries = nil
	n.byID = nil
}

// current returns the settings of a locked session's group.
func (s *Service) current(n *session) *settings {
	if img := s.cfg.Broker.Image(); img != n.img {
		n.img = img
		n.settings = s.settings(img, n.group)
	}
	return n.settings
}

// update applies a fetch request's changes to the partitions of a locked session.
func (s *Service) update(n *session, req *Request) error {
	before := len(n.entries)
	for i := range req.Partitions {
		id := req.Partitions[i].ID
		if n.byID[id] == nil {
			// A new entry starts as forgotten, so that the lines below treat it like a partition that the member
			// resumes.
			n.byID[id] = &entry{id: id, forgotten: true}
			n.entries = append(n.entries, n.byID[id])
		}
		e := n.byID[id]
		e.added = e.added || e.forgotten
		e.forgotten = false
	}
	for _, id := range req.Forget {
		if e := n.byID[id]; e != nil {
			e.forgotten = true
		}
	}

	// A forgotten entry stays while its share-partition is alive: the member may still hold records there, which the
	// end of the session must release.
	n.entries = slices.DeleteFunc(n.entries, func(e *entry) bool {
		if !e.forgotten || e.p != nil && e.p.alive() {
			return false
		}
		delete(n.byID, e.id)
		if e.p != nil {
			e.p.unuse()
		}
		return true
	})
	if len(n.entries) == before {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	// Count the entries even if they exceed the budget. The caller then ends the session, which subtracts them.
	s.entries += int64(len(n.entries) - before)
	if len(n.entries) > before && s.entries*entryBytes > s.cfg.SessionBytes {
		return &Error{
			Code:    kerr.ShareSessionLimitReached,
			Message: "The share sessions of this broker have too many partitions for its memory.",
		}
	}
	return nil
}
