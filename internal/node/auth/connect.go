package auth

import (
	"cmp"
	"context"
	"time"

	"ottla.dev/ottla/internal/broker/api"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/metadata/link"
	"ottla.dev/ottla/internal/security/sasl"
)

// Secure adds a listener's TLS and authentication to the configuration of its server. login needs only the fields that
// do not concern security. Its Backend gets the requests of the clients that have logged in, and authority, which is
// nil without an authorizer, is the one that the Backend uses.
func (set *Set) Secure(cfg *wire.Config, login api.AuthenticatorConfig, authority *api.Authorizer) {
	s := set.cfg.Settings
	g := set.listeners[login.Listener]
	login.Sessions = &set.revoker.sessions
	login.IsNode = g.nodeRecognizer(authority)
	login.MaxReceive = s.For(g.name, "").Int(config.SASLServerMaxReceiveSize)
	login.MaxFrame = s.Int(config.SocketRequestMaxBytes)
	login.FailureDelay = time.Duration(s.Int(config.ConnectionFailedAuthenticationDelayMs)) * time.Millisecond
	if g.certs != nil {
		login.Certificate = g.certs.Principal
		cfg.TLS = g.certs.Server()
	}
	if g.sasl.Load() != nil {
		login.SASL = g.sasl.Load
	}
	authenticator := api.NewAuthenticator(login)

	cfg.Opened = func(c *wire.Conn) error {
		set.peers.add(c, g.certs) // first, so that no denial can fall between the check and this
		return authenticator.Opened(c)
	}
	cfg.MaxRequest = authenticator.MaxRequest
	closed := cfg.Closed
	cfg.Closed = func(c *wire.Conn, cause error) {
		authenticator.Closed(c, cause)
		set.peers.remove(c)
		if closed != nil {
			closed(c, cause)
		}
	}
	cfg.Handler = login.Backend
	if config.UsesSASL(g.protocol) {
		cfg.Handler = authenticator
	}
}

// Dialer returns a dialer for the named listener on other nodes, with its TLS and SASL settings.
func (set *Set) Dialer(listener string, dial link.Dial) link.Dial {
	g := set.listeners[listener]
	secure := &link.Secure{Dial: dial, Timeout: set.cfg.ConnectTimeout}
	if g.certs != nil {
		secure.TLS = g.certs.Client
	}
	if config.UsesSASL(g.protocol) {
		secure.Login = func() (mechanism, user, password string) {
			s := g.settings.Load()
			mechanism = s.Mechanism(listener)
			if login := s.Login(listener, mechanism); login != nil {
				user = cmp.Or(login.Options["username"], login.Options["principal"])
				password = login.Options["password"]
			}
			return mechanism, user, password
		}
		secure.GSSAPI = func(ctx context.Context, host string) (sasl.Conversation, error) {
			return set.beginKerberos(ctx, g, host)
		}
	}
	return secure.Connect
}
