package node

import (
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker/api"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/security/sasl"
)

// Metrics name topics and groups, so on a secured node they need a login. The services check a caller by logging in to
// a broker. Metrics matter most when no broker serves, and a dedicated controller has none. This file therefore asks
// the node's own SASL servers, truststores and ACLs, and needs no other node.

// httpLogins decides who may read a node's metrics. A nil httpLogins admits everyone.
type httpLogins struct {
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

func (n *Node) newHTTPLogins() *httpLogins {
	s := n.cfg.Settings
	if !s.MetricsNeedLogin() {
		return nil
	}
	img := func() *image.Image { return n.security.revoker.newest(n.knownImage()) }
	l := &httpLogins{guests: !s.DemandsLogin(), hasTLS: hasCertificate(s), howToOpen: s.HowToOpen(config.OpenMetrics)}
	l.readers, _ = config.ParseSuperUsers(s.String(config.OttlaMetricsUsers)) // validated by Load
	if a, enabled := s.Authorizer(); enabled {
		rules := acl.Config{SuperUsers: a.SuperUsers, AllowEveryone: a.AllowEveryone, Groups: a.Groups}
		l.authority = api.NewAuthorizer(rules, img, n.auditLog())
	}
	if !s.IsBroker() {
		l.clusterUsers = sasl.NewScramServer(s, &api.Users{Image: img})
	}
	for _, at := range s.UserListeners() {
		l.listeners = append(l.listeners, n.security.listeners[at.Name])
	}
	return l
}

// metricsTLS returns the configuration with which the HTTP listener takes logins, or nil.
func (n *Node) metricsTLS() *tls.Config {
	l := n.metricsLogins
	if l == nil || !l.hasTLS {
		return nil
	}
	if secure := l.listenerTLS(); secure != nil {
		return secure
	}
	store, err := cert.Follow(n.cfg.FS, n.cfg.Settings, "http", n.log(nodeLogger))
	if err != nil { // no Kafka listener needs this keystore
		n.log(nodeLogger).Warn("the HTTP listener takes no HTTPS, so no other machine can read the metrics",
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
func (l *httpLogins) listenerTLS() *tls.Config {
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

// WithMetricsLogin returns a handler that passes on the requests of the callers who may read the node's metrics.
func (n *Node) WithMetricsLogin(next http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		d := n.metricsLogins.check(r)
		if d == nil {
			next.ServeHTTP(w, r)
			return
		}
		if d.status == http.StatusUnauthorized && isPrivate(r) { // a browser would send the password in the clear
			w.Header().Set("WWW-Authenticate", `Basic realm="ottla", charset="UTF-8"`)
		}
		http.Error(w, d.text, d.status)
	}
}

func callerAddress(r *http.Request) netip.Addr {
	at, _ := netip.ParseAddrPort(r.RemoteAddr) // the invalid address matches no ACL for a host
	return at.Addr().Unmap()
}

// isPrivate reports whether nobody on the network can read a request.
func isPrivate(r *http.Request) bool { return r.TLS != nil || callerAddress(r).IsLoopback() }

// check returns nil if the sender of a request may read the metrics.
func (l *httpLogins) check(r *http.Request) *denial {
	if l == nil {
		return nil
	}
	who, d := l.identify(r)
	if d != nil {
		return d
	}
	isGuest := who.Principal == model.Anonymous()
	subject := acl.NewSubject(who.Principal.String(), acl.ParseHost(callerAddress(r).String())).WithGroups(who.Groups)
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
func (l *httpLogins) identify(r *http.Request) (sasl.Identity, *denial) {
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

func (l *httpLogins) principalOf(state *tls.ConnectionState) model.Principal {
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
func (l *httpLogins) saslServers(state *tls.ConnectionState) (servers []*sasl.Server) {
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

func (l *httpLogins) logIn(server *sasl.Server, r *http.Request) (_ sasl.Identity, ok bool) {
	if user, password, isBasic := r.BasicAuth(); isBasic {
		l.hashing.Lock()
		defer l.hashing.Unlock()
		if r.Context().Err() != nil { // the caller has given up waiting
			return sasl.Identity{}, false
		}
		return server.CheckPassword(user, password)
	}
	if scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " "); strings.EqualFold(scheme, "Bearer") {
		return server.CheckToken(strings.TrimSpace(token))
	}
	return sasl.Identity{}, false
}

// checkMetricsLogin warns of metrics that need a login which no other machine can send.
func checkMetricsLogin(s *config.Config) (warnings []string) {
	host, _, err := net.SplitHostPort(s.String(config.OttlaHTTPListener))
	isLocal := err != nil || host == "localhost" || net.ParseIP(host).IsLoopback()
	if isLocal || !s.MetricsNeedLogin() || hasCertificate(s) {
		return nil
	}
	return []string{"the metrics need a login, but " + noCertificate + s.HowToOpen(config.OpenMetrics)}
}

// MetricsURL returns where the node serves its metrics, or "" without an HTTP listener.
func (n *Node) MetricsURL() string {
	switch {
	case n.http == nil:
		return ""
	case n.http.loginTLS != nil:
		return "https://" + n.HTTPAddr() + "/metrics"
	}
	return "http://" + n.HTTPAddr() + "/metrics"
}
