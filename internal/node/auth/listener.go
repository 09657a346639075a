package auth

import (
	"context"
	"crypto/tls"
	"fmt"
	"sync/atomic"

	"golang.org/x/time/rate"

	"ottla.dev/ottla/internal/broker/api"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/record"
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

// loadListener loads the security state of one listener, unless it is already loaded. local
// is set if this node accepts connections on it.
func (set *Set) loadListener(name string, local bool) error {
	if set.listeners[name] != nil {
		return nil
	}
	s := set.cfg.Settings
	g := &listenerSecurity{
		name:        name,
		protocol:    s.Protocol(name),
		stopSASL:    func() {},
		kerberosLog: rate.Sometimes{Interval: mistakes.Interval},
	}
	g.settings.Store(s)
	if config.UsesTLS(g.protocol) {
		store, err := cert.Open(set.cfg.FS, s, name)
		if err != nil {
			return fmt.Errorf("listener %s: %w", name, err)
		}
		g.certs = store
		set.reportCertificates(name, store)
		set.ReportTrust("listener "+name, store)
		set.warnSkipped(g)
	}
	if local && config.UsesSASL(g.protocol) {
		if err := set.startSASL(g); err != nil {
			return err
		}
		set.cfg.Report(condition.Login, name, g.signingKeyParts)
	}
	set.listeners[name] = g
	return nil
}

// startSASL builds the listener's SASL server from its current settings and replaces the previous
// one.
func (set *Set) startSASL(g *listenerSecurity) error {
	users, err := set.users(g)
	if err != nil {
		return err
	}
	cfg := sasl.Config{Listener: g.name, Settings: g.settings.Load(), Users: users, Log: set.cfg.LoginLog}
	logins, err := newSASLServer(set.cfg.FS, cfg, &set.replays)
	if err != nil {
		return err
	}
	if previous := g.sasl.Load(); previous != nil {
		logins.InheritKeys(previous)
	}
	g.stopSASL()
	running, cancel := context.WithCancel(set.background)
	g.stopSASL = cancel
	set.cfg.Go(func() { logins.Run(running) })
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
func (set *Set) users(g *listenerSecurity) (*api.Users, error) {
	s := g.settings.Load()
	u := &api.Users{
		Image:  set.newestImage,
		Secret: token.Secret(s.String(config.DelegationTokenSecretKey)),
	}
	if g.name != s.Controllers() || !s.IsController() {
		return u, nil
	}
	formatted, err := set.cfg.Bootstrap()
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

// WhyNoSigningKeys returns which listener cannot verify OAuth tokens yet, or "".
func (set *Set) WhyNoSigningKeys() string {
	for _, g := range set.listeners {
		for _, p := range g.signingKeyParts() {
			if p.State != condition.Working {
				return "the listener " + g.name + " has no OAuth signing keys (JWKS)"
			}
		}
	}
	return ""
}
