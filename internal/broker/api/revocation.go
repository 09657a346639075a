package api

import (
	"errors"
	"sync"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/security/revoke"
)

// This file registers authenticated connections with package revoke, which ends them when their user is deleted.

// revocationDelay is how long a revoked connection stays open. An operator who deletes their own user must still get
// the response, or the client would repeat the request and report a failed login.
const revocationDelay = time.Second

var errRevoked = errors.New("the user's credentials were revoked")

// A Login describes how a connection has authenticated with a password.
type Login struct {
	Principal model.Principal
	Host      string
	ClientID  string // in the SaslHandshake request
}

// loginStart is what a connection notes at its first SaslHandshake.
type loginStart struct {
	mark     revoke.Mark
	clientID string
}

// registrations has the function that removes each connection from the registry.
type registrations struct{ byConn sync.Map }

// register adds a connection to the registry until Closed. Re-authentication keeps the principal, so the first login
// is enough.
func (l *Authenticator) register(c *wire.Conn, p *peer, mechanism string, start loginStart) {
	if l.cfg.Sessions == nil || p.principal.Type != model.UserPrincipal || p.principal == model.Anonymous() {
		return
	}
	session := revoke.Session{
		User:      p.principal.Name,
		Mechanism: mechanism,
		End:       func() { time.AfterFunc(revocationDelay, func() { c.Close(errRevoked) }) },
	}
	if l.cfg.IsNode != nil && !p.token {
		login := Login{Principal: p.principal, Host: c.Host(), ClientID: start.clientID}
		session.OfNode = func() bool { return l.cfg.IsNode(login) }
	}
	l.registered.byConn.Store(c, l.cfg.Sessions.Add(start.mark, session))
}

func (r *registrations) remove(c *wire.Conn) {
	if remove, ok := r.byConn.LoadAndDelete(c); ok {
		remove.(func())()
	}
}
