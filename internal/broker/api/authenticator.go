package api

import (
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/security/revoke"
	"ottla.dev/ottla/internal/security/sasl"
	"ottla.dev/ottla/internal/sys/metric"
)

// An Authenticator sits between a listener's connections and the request handlers, so that no handler has to check
// whether its client has authenticated. It also limits what an unauthenticated client can cost. On a SASL listener, a
// client that starts with a Produce request of 100 MB is disconnected before the body is read, and a client that sends
// nothing is disconnected after authTimeout.

// authTimeout is how long a new connection may take to authenticate.
const authTimeout = 30 * time.Second

// Reasons why an Authenticator closes a connection.
var (
	errAuthTimeout     = errors.New("client did not authenticate in time")
	errSessionExpired  = errors.New("SASL session expired and the client did not re-authenticate")
	errUnauthenticated = errors.New("unexpected request before or during SASL authentication")
)

// ErrNoPrincipal closes a connection whose valid client certificate cannot be mapped to a principal.
var ErrNoPrincipal = errors.New("invalid client certificate")

// Backend is the handler to which an Authenticator passes authenticated requests.
type Backend interface {
	wire.Handler
	// MaxRequest returns the size limit of a request; see wire.Config.MaxRequest.
	MaxRequest(key, version int16) int64
}

// AuthenticatorConfig holds the settings and dependencies of an Authenticator.
type AuthenticatorConfig struct {
	Listener string
	Backend  Backend
	// SASL returns the listener's current SASL mechanisms and credentials. It is nil if the
	// listener does not use SASL.
	SASL func() *sasl.Server
	// Certificate returns the principal of a client certificate. It is nil without TLS.
	Certificate func(*tls.ConnectionState) (model.Principal, error)
	// Failed, if not nil, is called for each failed SASL authentication. Log gets these only at the debug level,
	// because clients retry several times a second.
	Failed func(address, mechanism, cause string)
	// Sessions closes the connections of deleted users, unless IsNode reports that they come from another node. Both
	// may be nil.
	Sessions *revoke.Registry
	IsNode   func(Login) bool

	MaxReceive   int32         // sasl.server.max.receive.size
	MaxFrame     int32         // frame size limit after authentication
	FailureDelay time.Duration // connection.failed.authentication.delay.ms
	Metrics      *metric.Registry
	Log          *slog.Logger
}

// Authenticator authenticates the connections of one listener and passes their requests to a
// Backend. The principal depends on the security protocol:
//
//	PLAINTEXT      User:ANONYMOUS
//	SSL            the client certificate's principal, or User:ANONYMOUS without one
//	SASL_…         the SASL principal, regardless of the certificate; only
//	           authentication requests are accepted before that (sasl.go)
//
// Per-connection state is kept in a peer, which is modified only by the connection's reader or
// while the reader is blocked. All methods are safe for concurrent use.
type Authenticator struct {
	cfg    AuthenticatorConfig
	counts [3]prometheus.Counter // counters for successful authentications, failed authentications and expired sessions

	registered registrations
}

// NewAuthenticator returns an Authenticator for cfg.
func NewAuthenticator(cfg AuthenticatorConfig) *Authenticator {
	l := &Authenticator{cfg: cfg}
	byResult := cfg.Metrics.Counter(
		"ottla_logins_total", "Number of successful and failed SASL authentications, "+
			"and of connections closed because their SASL session expired.",
		"listener", "result",
	)
	for i, result := range []string{"success", "failure", "expired"} {
		l.counts[i] = byResult.WithLabelValues(cfg.Listener, result)
	}
	return l
}

// Indexes into Authenticator.counts.
const (
	countSuccess = iota
	countFailure
	countExpired
)

// Opened initializes a connection after its TLS handshake and before its first request.
func (l *Authenticator) Opened(c *wire.Conn) error {
	p := newPeer(model.Anonymous(), false)
	if tls := c.TLS(); tls != nil && l.cfg.Certificate != nil && l.cfg.SASL == nil {
		who, err := l.cfg.Certificate(tls)
		if err != nil {
			return fmt.Errorf("%w: %w", ErrNoPrincipal, err)
		}
		p = newPeer(who, false)
		l.register(c, &p, revoke.Certificate, loginStart{mark: l.cfg.Sessions.Mark()})
	}
	if l.cfg.SASL != nil {
		p.sasl = &saslSession{auth: l, peer: &p, conn: c}
		// saslSession.complete raises the limit and stops the timeout.
		c.SetMaxFrame(min(l.cfg.MaxReceive, l.cfg.MaxFrame))
		p.sasl.await()
	}
	c.State = &p
	return nil
}

// Closed releases the authentication state of a closed connection.
func (l *Authenticator) Closed(c *wire.Conn, _ error) {
	l.registered.remove(c)
	if p, ok := c.State.(*peer); ok && p.sasl != nil {
		p.sasl.stop()
	}
}

// MaxRequest returns the size limit of a request, in bytes. An unauthenticated client may send only
// the requests needed to authenticate; any other request is rejected before its body is read.
func (l *Authenticator) MaxRequest(c *wire.Conn, key, version int16) int64 {
	p, ok := c.State.(*peer)
	switch {
	case !ok || p.sasl == nil:
	case p.sasl.exchange != nil && key == int16(kmsg.SASLAuthenticate):
		return int64(l.cfg.MaxReceive)
	case !p.sasl.authenticated:
		switch kmsg.Key(key) {
		case kmsg.ApiVersions:
			return maxEarlyVersions
		case kmsg.SASLHandshake:
			return maxHandshake
		}
		return 0
	}
	return l.cfg.Backend.MaxRequest(key, version)
}

// Size limits, in bytes, of the requests that an unauthenticated client may send.
const (
	maxEarlyVersions = 16 << 10
	maxHandshake     = 4 << 10
)

// Serve implements wire.Handler.
func (l *Authenticator) Serve(r *wire.Request) {
	p, ok := r.Conn().State.(*peer)
	if ok && p.pipeline != nil && r.Key != int16(kmsg.Fetch) {
		// An Ottla follower keeps several Fetch requests waiting, and responses leave in order. Complete these requests
		// now, or the follower's re-authentication would wait behind them, and it acknowledges no records meanwhile.
		p.pipeline.flush()
	}
	if ok && p.sasl != nil && p.sasl.serve(r) {
		return
	}
	l.cfg.Backend.Serve(r)
}
