package auth

import (
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker/api"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/security/sasl"
	"ottla.dev/ottla/internal/sys/listener"
)

// Metrics name topics and groups, so on a secured node they need a login. The services check a caller by logging in to
// a broker (package httpauth). Metrics matter most when no broker serves, and a dedicated controller has none. This
// file therefore asks the node's own SASL servers, truststores and ACLs, and needs no other node.

// MetricsLogins decides who may read a node's metrics. A nil MetricsLogins admits everyone.
type MetricsLogins struct {
	listeners []*listenerSecurity // whose logins count
	// clusterUsers lets a dedicated controller accept the cluster's SCRAM users, which its own listener may not take.
	// It is nil on a broker.
	clusterUsers *sasl.Server
	guests       bool     // a caller without a login has the rights of User:ANONYMOUS
	readers      []string // ottla.metrics.users
	authority    *api.Authorizer
	hasTLS       bool
	howToOpen    string

	// hashing limits the checks of passwords to one CPU, because anyone can request them.
	hashing sync.Mutex
}

// A denial is the response to a caller who may not read the metrics.
type denial struct {
	status int
	text   string
}

// MetricsLogins returns nil if the metrics are open. audit is the authorizer's logger.
func (set *Set) MetricsLogins(audit *slog.Logger) *MetricsLogins {
	s := set.cfg.Settings
	if !s.MetricsNeedLogin() {
		return nil
	}
	l := &MetricsLogins{
		guests:    !s.DemandsLogin(),
		hasTLS:    hasCertificate(s),
		howToOpen: s.HowToOpen(config.OpenMetrics),
	}
	l.readers, _ = config.ParseSuperUsers(s.String(config.OttlaMetricsUsers)) // validated by Load
	if rules := Rules(s); rules != nil {
		l.authority = api.NewAuthorizer(*rules, set.newestImage, audit)
	}
	if !s.IsBroker() {
		l.clusterUsers = sasl.NewScramServer(s, &api.Users{Image: set.newestImage})
	}
	for _, at := range s.UserListeners() {
		l.listeners = append(l.listeners, set.listeners[at.Name])
	}
	return l
}

// MetricsTLS returns the configuration with which the HTTP listener takes logins, or nil.
func (set *Set) MetricsTLS(l *MetricsLogins) *tls.Config {
	if l == nil || !l.hasTLS {
		return nil
	}
	if secure := l.listenerTLS(); secure != nil {
		return secure
	}
	store, err := cert.Follow(set.cfg.FS, set.cfg.Settings, "http", set.cfg.Log)
	if err != nil { // no Kafka listener needs this keystore
		set.cfg.Log.Warn("the HTTP listener takes no HTTPS, so no other machine can read the metrics",
			"error", err)
		return nil
	}
	return withClientAuth(store, tls.NoClientCert)
}

func hasCertificate(s *config.Config) bool {
	return s.String(config.SSLKeystoreLocation)+s.String(config.SSLKeystoreKey) != "" ||
		slices.ContainsFunc(s.UserListeners(), func(at config.Listener) bool { return config.UsesTLS(at.Protocol) })
}

// listenerTLS returns the TLS configuration of the listener that suits callers best, or nil. It chooses as the console
// does, which takes over the port with the connections that are open by then.
func (l *MetricsLogins) listenerTLS() *tls.Config {
	withSASL := slices.IndexFunc(l.listeners, func(g *listenerSecurity) bool { return g.protocol == "SASL_SSL" })
	mutual := slices.IndexFunc(l.listeners, (*listenerSecurity).mapsCertificates)
	encrypted := slices.IndexFunc(l.listeners, func(g *listenerSecurity) bool { return g.certs != nil })
	switch {
	case withSASL >= 0 && l.listeners[withSASL].clientAuth() == tls.RequireAndVerifyClientCert:
		return l.listeners[withSASL].certs.Server()
	case mutual >= 0:
		return withClientAuth(l.listeners[mutual].certs, tls.VerifyClientCertIfGiven)
	case encrypted >= 0:
		return withClientAuth(l.listeners[max(withSASL, encrypted)].certs, tls.NoClientCert)
	}
	return nil
}

func withClientAuth(store *cert.Store, auth tls.ClientAuthType) *tls.Config {
	server := store.Server()
	current := server.GetConfigForClient
	server.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		c, _ := current(hello) // it never fails
		c = c.Clone()
		c.ClientAuth = auth
		return c, nil
	}
	return server
}

func (g *listenerSecurity) clientAuth() tls.ClientAuthType {
	if g.certs == nil {
		return tls.NoClientCert
	}
	c, _ := g.certs.Server().GetConfigForClient(nil) // it never fails
	return c.ClientAuth
}

// mapsCertificates reports whether a client's certificate is its login on this listener.
func (g *listenerSecurity) mapsCertificates() bool {
	return g.protocol == "SSL" && g.clientAuth() != tls.NoClientCert
}

// trusts reports whether the listener would accept the certificate of an HTTPS client. The handshake may have used the
// truststore of another listener.
func (g *listenerSecurity) trusts(state *tls.ConnectionState) bool {
	if state == nil || len(state.PeerCertificates) == 0 {
		return false
	}
	unverified := *state
	unverified.VerifiedChains = nil
	return len(g.certs.Trusted(&unverified).PeerCertificates) > 0 && g.certs.CheckPeer(state) == nil
}

// Guard returns a handler that passes on the requests of the callers who may read the node's metrics.
func (l *MetricsLogins) Guard(next http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		d := l.check(r)
		if d == nil {
			next.ServeHTTP(w, r)
			return
		}
		if d.status == http.StatusUnauthorized && isPrivate(r) { // a browser would send the password in the clear
			listener.Challenge(w.Header(), true, false)
		}
		http.Error(w, d.text, d.status)
	}
}

// isPrivate reports whether nobody on the network can read a request.
func isPrivate(r *http.Request) bool { return r.TLS != nil || listener.Caller(r).IsLoopback() }

// Admits reports whether the sender of a request may read the metrics.
func (l *MetricsLogins) Admits(r *http.Request) bool { return l.check(r) == nil }

// check returns nil if the sender of a request may read the metrics.
func (l *MetricsLogins) check(r *http.Request) *denial {
	if l == nil {
		return nil
	}
	who, d := l.identify(r)
	if d != nil {
		return d
	}
	isGuest := who.Principal == model.Anonymous()
	subject := acl.NewSubject(who.Principal.String(), acl.ParseHost(listener.Caller(r).String())).WithGroups(who.Groups)
	mayDescribe := l.authority.Operations(subject, acl.Cluster, acl.ClusterName)&(1<<kmsg.ACLOperationDescribe) != 0
	switch {
	case (!isGuest || l.guests) && (mayDescribe || slices.Contains(l.readers, who.Principal.String())):
		return nil
	case isGuest:
		return &denial{http.StatusUnauthorized, "The metrics need a login: over HTTPS, send the password, " +
			"OAuth token or certificate of a user of the cluster. To serve them to everyone, " + l.howToOpen + "."}
	}
	return &denial{http.StatusForbidden, fmt.Sprintf("%s is not authorized: the request requires DESCRIBE on the "+
		"cluster, or an entry in %s.", who.Principal, config.OttlaMetricsUsers)}
}

// identify returns User:ANONYMOUS for a request without credentials.
func (l *MetricsLogins) identify(r *http.Request) (sasl.Identity, *denial) {
	if r.Header.Get("Authorization") == "" {
		return sasl.Identity{Principal: l.principalOf(r.TLS)}, nil
	}
	if !isPrivate(r) {
		text := "Credentials are not accepted over plain HTTP: use https:// on the same port."
		if !l.hasTLS {
			text = "Credentials are not accepted over plain HTTP, and " + noCertificate + l.howToOpen + "."
		}
		return sasl.Identity{}, &denial{http.StatusForbidden, text}
	}
	for _, server := range l.saslServers(r.TLS) {
		if who, ok := l.logIn(server, r); ok {
			return who, nil
		}
	}
	return sasl.Identity{}, &denial{http.StatusUnauthorized, "Authentication failed: invalid password or token."}
}

const noCertificate = "the node has no certificate for HTTPS: set ssl.keystore.location. To serve the metrics to " +
	"everyone, "

func (l *MetricsLogins) principalOf(state *tls.ConnectionState) model.Principal {
	for _, g := range l.listeners {
		if !g.mapsCertificates() || !g.trusts(state) {
			continue
		}
		if who, err := g.certs.Principal(state); err == nil {
			return who
		}
	}
	return model.Anonymous()
}

// saslServers leaves out a listener that requires a certificate besides the password, if the caller has none.
func (l *MetricsLogins) saslServers(state *tls.ConnectionState) (servers []*sasl.Server) {
	for _, g := range l.listeners {
		server := g.sasl.Load()
		if server != nil && (g.clientAuth() != tls.RequireAndVerifyClientCert || g.trusts(state)) {
			servers = append(servers, server)
		}
	}
	if l.clusterUsers != nil {
		servers = append(servers, l.clusterUsers)
	}
	return servers
}

func (l *MetricsLogins) logIn(server *sasl.Server, r *http.Request) (_ sasl.Identity, ok bool) {
	if user, password, isBasic := r.BasicAuth(); isBasic {
		l.hashing.Lock()
		defer l.hashing.Unlock()
		if r.Context().Err() != nil { // the caller has given up waiting
			return sasl.Identity{}, false
		}
		return server.CheckPassword(user, password)
	}
	if token := listener.BearerOf(r); token != "" {
		return server.CheckToken(token)
	}
	return sasl.Identity{}, false
}

// CheckMetricsLogin warns of metrics that need a login which no other machine can send.
func CheckMetricsLogin(s *config.Config) (warnings []string) {
	host, _, err := net.SplitHostPort(s.String(config.OttlaHTTPListener))
	isLocal := err != nil || host == "localhost" || net.ParseIP(host).IsLoopback()
	if isLocal || !s.MetricsNeedLogin() || hasCertificate(s) {
		return nil
	}
	return []string{"the metrics need a login, but " + noCertificate + s.HowToOpen(config.OpenMetrics)}
}
