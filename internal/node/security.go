package node

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"sync/atomic"

	"golang.org/x/time/rate"

	"ottla.dev/ottla/internal/broker/api"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/link"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/node/mistakes"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/security/kerberos"
	"ottla.dev/ottla/internal/security/sasl"
	"ottla.dev/ottla/internal/security/token"
	"ottla.dev/ottla/internal/sys/vfs"
)

// listenerSecurity holds the TLS and SASL state for one listener name. It applies both to incoming
// connections and to this node's connections to the listener of that name on other nodes.
type listenerSecurity struct {
	name, protocol string
	certs          *cert.Store // nil without TLS

	// settings is the current configuration. sasl is built from it, and is nil if the listener does
	// not authenticate clients with SASL.
	settings atomic.Pointer[config.Config]
	sasl     atomic.Pointer[sasl.Server]
	stopSASL context.CancelFunc // stops the background refresh of sasl

	kerberos    kerberosLogin
	kerberosLog rate.Sometimes
}

// loadSecurity loads the keys, certificates and SASL configuration of all local listeners and of
// the remote ones that this node connects to, so that a configuration error is reported before
// anything is written.
func (n *Node) loadSecurity(context.Context) error {
	s := n.cfg.Settings
	n.background, n.stopBackground = context.WithCancel(context.Background())
	for _, l := range s.Listeners() {
		if err := n.loadListenerSecurity(l.Name, true); err != nil {
			return err
		}
	}
	for _, name := range dialedListeners(s) {
		if err := n.loadListenerSecurity(name, false); err != nil {
			return err
		}
		if usesKerberos(s, name) {
			if _, err := n.security.listeners[name].kerberos.get(kerberosConfig(n.cfg.FS, s, name)); err != nil {
				return fmt.Errorf("listener %s: %w", name, err)
			}
		}
	}
	for _, g := range n.security.listeners {
		if g.certs != nil {
			n.run(n.background, "certificates", n.security.watchCertificates)
			break
		}
	}
	return nil
}

// loadListenerSecurity loads the security state of one listener, unless it is already loaded. local
// is set if this node accepts connections on it.
func (n *Node) loadListenerSecurity(name string, local bool) error {
	if n.security.listeners[name] != nil {
		return nil
	}
	s := n.cfg.Settings
	g := &listenerSecurity{
		name:        name,
		protocol:    s.Protocol(name),
		stopSASL:    func() {},
		kerberosLog: rate.Sometimes{Interval: mistakes.Interval},
	}
	g.settings.Store(s)
	if config.UsesTLS(g.protocol) {
		store, err := cert.Open(n.cfg.FS, s, name)
		if err != nil {
			return fmt.Errorf("listener %s: %w", name, err)
		}
		g.certs = store
		n.watchKafkaCertificates(name, store)
		n.ReportTrust("listener "+name, store)
		n.security.warnSkipped(g)
	}
	if local && config.UsesSASL(g.protocol) {
		if err := n.startSASL(g); err != nil {
			return err
		}
		n.partSources.set(condition.Login, name, g.signingKeyParts)
	}
	n.security.listeners[name] = g
	return nil
}

// startSASL builds the listener's SASL server from its current settings and replaces the previous
// one.
func (n *Node) startSASL(g *listenerSecurity) error {
	users, err := n.users(g)
	if err != nil {
		return err
	}
	cfg := sasl.Config{Listener: g.name, Settings: g.settings.Load(), Users: users, Log: n.log(apiLogger)}
	logins, err := newSASLServer(n.cfg.FS, cfg, &n.security.replays)
	if err != nil {
		return err
	}
	if previous := g.sasl.Load(); previous != nil {
		logins.InheritKeys(previous)
	}
	g.stopSASL()
	running, cancel := context.WithCancel(n.background)
	g.stopSASL = cancel
	n.runs.Go(func() { logins.Run(running) })
	g.sasl.Store(logins)
	return nil
}

// newSASLServer adds the files that a listener's mechanisms read to cfg, and returns a server that does not run yet.
func newSASLServer(fsys vfs.FS, cfg sasl.Config, replays *kerberos.ReplayCache) (_ *sasl.Server, err error) {
	if cfg.GSSAPI, err = kerberosAcceptor(fsys, cfg.Settings, cfg.Listener, replays); err != nil {
		return nil, err
	}
	cfg.ReadFile = func(name string) ([]byte, error) { return vfs.ReadFile(fsys, name, maxKeyFile) }
	cfg.ClientTLS = func(options map[string]string) (*tls.Config, error) { return cert.HTTPSClient(fsys, options) }
	return sasl.NewServer(cfg)
}

// signingKeyParts reports whether the listener has the keys to verify OAuth tokens, if it accepts any.
func (g *listenerSecurity) signingKeyParts() []condition.Part {
	if server := g.sasl.Load(); server != nil {
		return server.Parts(g.name)
	}
	return nil
}

// maxKeyFile is the maximum size in bytes of a file with token signing keys (JWKS).
const maxKeyFile = 1 << 20

// users returns the SCRAM users of a listener. Controllers must authenticate each other before the
// metadata is available. They therefore also accept the credentials that the cluster was formatted
// with, and this controller's own, which the others are expected to share.
func (n *Node) users(g *listenerSecurity) (*api.Users, error) {
	s := g.settings.Load()
	u := &api.Users{
		Image:  func() *image.Image { return n.security.revoker.newest(n.knownImage()) },
		Secret: token.Secret(s.String(config.DelegationTokenSecretKey)),
	}
	if g.name != s.Controllers() || !s.IsController() {
		return u, nil
	}
	formatted, err := quorum.Bootstrap(n.cfg.FS, n.metaDir, n.codecs)
	if err != nil {
		return nil, fmt.Errorf("reading the bootstrap records written by storage format: %w", err)
	}
	for _, r := range formatted {
		if r, ok := r.(*record.UserScramCredentialRecord); ok {
			u.Formatted = append(u.Formatted, r)
		}
	}
	if m := s.Mechanism(g.name); m != config.Plain && m != config.GSSAPI {
		if login := s.Login(g.name, m); login != nil {
			u.Own = api.NewUser(login.Options["username"], m, login.Options["password"])
		}
	}
	return u, nil
}

// reconfigureSecurity applies new settings to all listeners. A listener for which they are invalid
// keeps its previous state.
func (n *Node) reconfigureSecurity(s *config.Config) {
	for _, g := range n.security.listeners {
		before := g.settings.Swap(s)
		if g.sasl.Load() == nil || s.SameSASL(before, g.name) {
			continue
		}
		if err := n.startSASL(g); err != nil {
			g.settings.Store(before)
			n.log(nodeLogger).Error("invalid SASL configuration for a listener; keeping the previous one",
				"listener", g.name, "error", err)
		}
	}
	n.security.reloadCertificates()
	n.security.peers.closeDenied(n.security.log)
}

// dialTo returns a dialer for the named listener on other nodes, with its TLS and SASL settings.
func (n *Node) dialTo(listener string, dial link.Dial) link.Dial {
	g := n.security.listeners[listener]
	secure := &link.Secure{Dial: dial, Timeout: quorumTimeouts(n.cfg.Settings).Connect}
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
			return n.beginKerberos(ctx, g, host)
		}
	}
	return secure.Connect
}

// trialDial is dialTo for one attempt. After it, connected tells a failed login from a node that cannot be reached.
func (n *Node) trialDial(listener string) (dial link.Dial, connected *bool) {
	connected = new(bool)
	return n.dialTo(listener, func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := n.cfg.Dial(ctx, network, addr)
		*connected = err == nil
		return conn, err
	}), connected
}

// dialControllers and dialBrokers return the dialers for the controller and inter-broker listeners.
func (n *Node) dialControllers() link.Dial {
	return n.dialTo(n.cfg.Settings.Controllers(), link.Dial(n.cfg.Dial))
}

func (n *Node) dialBrokers() link.Dial { return n.dialTo(n.cfg.Settings.InterBroker(), n.sizedDial()) }

// authenticator returns the handler that authenticates a listener's connections before passing
// their requests to next.
func (n *Node) authenticator(p *port, next handler, mistaken *mistakes.Log) *api.Authenticator {
	s := n.cfg.Settings
	g := n.security.listeners[p.Name]
	var authority *api.Authorizer
	if controller, ok := next.(*controllerHandler); ok {
		authority = controller.authority
	} else {
		authority = n.authority
	}
	cfg := api.AuthenticatorConfig{
		Sessions:     &n.security.revoker.sessions,
		IsNode:       g.nodeRecognizer(authority),
		Listener:     p.Name,
		Backend:      next,
		MaxReceive:   s.For(p.Name, "").Int(config.SASLServerMaxReceiveSize),
		MaxFrame:     s.Int(config.SocketRequestMaxBytes),
		FailureDelay: millis(s.Int(config.ConnectionFailedAuthenticationDelayMs)),
		Metrics:      n.metrics,
		Log:          n.log(apiLogger),
	}
	cfg.Failed = func(address, mechanism, cause string) {
		// A controller that is starting knows no SCRAM users yet, and rejects correct passwords too.
		if n.knownImage().Offset() >= 0 {
			mistaken.ReportClient("SASL authentication failed", address, cause, "mechanism", mechanism, "error", cause)
		}
	}
	if g.certs != nil {
		cfg.Certificate = g.certs.Principal
	}
	if g.sasl.Load() != nil {
		cfg.SASL = g.sasl.Load
	}
	return api.NewAuthenticator(cfg)
}

// tls returns the listener's server TLS configuration, or nil if it does not use TLS.
func (g *listenerSecurity) tls() *tls.Config {
	if g.certs == nil {
		return nil
	}
	return g.certs.Server()
}

// applySecurity sets the TLS and authentication fields of a listener's server configuration.
func (n *Node) applySecurity(p *port, h handler, cfg *wire.Config) {
	g := n.security.listeners[p.Name]
	mistaken := mistakes.New(n.log(wireLogger), p.Name, g.protocol)
	login := n.authenticator(p, h, mistaken)
	cfg.Opened = func(c *wire.Conn) error {
		n.security.peers.add(c, g.certs) // first, so that no denial can fall between the check and this
		return login.Opened(c)
	}
	cfg.MaxRequest = login.MaxRequest
	cfg.TLS = g.tls()
	cfg.Closed = func(c *wire.Conn, cause error) {
		login.Closed(c, cause)
		n.security.peers.remove(c)
		controller, isController := h.(*controllerHandler)
		mistaken.Closed(c, cause, isController && controller.forgetStranger(c))
	}
	cfg.Handler = h
	if config.UsesSASL(g.protocol) {
		cfg.Handler = login
	}
}
