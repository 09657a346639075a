// Package revoke ends the sessions of a user who has been deleted. A password is checked only at login, so a client
// with a leaked password would otherwise go on writing for as long as its connection stays open.
//
// A node has one Registry. Its Kafka listeners and its services add each session when it has logged in, and the node
// calls Revoke when the metadata shows a deletion. Requests therefore pay nothing for revocation.
//
// To run the main tests of this package:
//
//	go test ./internal/security/revoke ./internal/node ./internal/host -run 'Revo|DeletedUser'
package revoke

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
)

// remembered is how many deletions a Registry keeps, for the logins that were in progress at that time.
const remembered = 1024

// A Session is a connection, or a login to a service.
type Session struct {
	User string
	// Mechanism is the name of a SASL mechanism, or Certificate. Only SCRAM sessions are ended, and so are logins with
	// delegation tokens. Any other credential is defined outside the cluster and remains valid.
	Mechanism string
	// OfNode reports whether the session is that of another node, which is never ended. It may be nil.
	OfNode func() bool
	// End must not block.
	End func()
}

// Certificate is the Session.Mechanism of a client certificate.
const Certificate = "a client certificate"

func (s *Session) usesSCRAM() bool { return strings.HasPrefix(s.Mechanism, "SCRAM-") }

func (s *Session) isOfNode() bool { return s.OfNode != nil && s.OfNode() }

// A Mark is a point in the sequence of a Registry's deletions.
type Mark uint64

// Registry has the sessions of one node. The zero value is ready, and all methods are safe for concurrent use. A
// service outside a node has a nil Registry, in which nothing is ever revoked.
type Registry struct {
	deletions atomic.Uint64 // written under mu

	mu       sync.Mutex
	recent   []string // the users of the latest deletions, oldest first
	sessions map[string]map[*Session]struct{}
}

// Mark returns the current point. Call it before a credential is checked, and pass the result to Add: a client can
// pause between the two steps of a SCRAM exchange, and its user may be deleted meanwhile.
func (r *Registry) Mark() Mark {
	if r == nil {
		return 0
	}
	return Mark(r.deletions.Load())
}

// Add registers a session whose login began at a mark, until remove is called. If the user has been deleted since
// the mark, Add ends the session.
func (r *Registry) Add(since Mark, s Session) (remove func()) {
	if r == nil {
		return func() {}
	}
	r.mu.Lock()
	if r.sessions == nil {
		r.sessions = map[string]map[*Session]struct{}{}
	}
	if r.sessions[s.User] == nil {
		r.sessions[s.User] = map[*Session]struct{}{}
	}
	r.sessions[s.User][&s] = struct{}{}
	missed := int(r.Mark() - since)
	isRevoked := missed > len(r.recent) || slices.Contains(r.recent[len(r.recent)-missed:], s.User)
	r.mu.Unlock()

	if isRevoked && s.usesSCRAM() && !s.isOfNode() {
		s.End()
	}
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.sessions[s.User], &s)
		if len(r.sessions[s.User]) == 0 {
			delete(r.sessions, s.User)
		}
	}
}

// Revoke ends the sessions of a deleted user, and returns what it has found.
func (r *Registry) Revoke(user string) Counts {
	r.mu.Lock()
	r.recent = append(r.recent[max(0, len(r.recent)-remembered+1):], user)
	r.deletions.Add(1)
	r.mu.Unlock()

	counts, revocable := r.classify(user)
	for _, s := range revocable {
		s.End()
	}
	return counts
}

// Count returns what Revoke would find.
func (r *Registry) Count(user string) Counts {
	counts, _ := r.classify(user)
	return counts
}

func (r *Registry) classify(user string) (counts Counts, revocable []*Session) {
	r.mu.Lock()
	all := slices.Collect(maps.Keys(r.sessions[user]))
	r.mu.Unlock()

	for _, s := range all {
		switch {
		case !s.usesSCRAM():
			if !slices.Contains(counts.OtherLogins, s.Mechanism) {
				counts.OtherLogins = append(counts.OtherLogins, s.Mechanism)
			}
		case s.isOfNode():
			counts.OfNodes++
		default:
			revocable = append(revocable, s)
		}
	}
	counts.Revocable = len(revocable)
	return counts, revocable
}
