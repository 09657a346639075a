package node

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/link"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/security/revoke"
	"ottla.dev/ottla/internal/security/sasl"
)

// This file is what the web console needs of a node. The console itself is not in the core build.

// console serves all paths of the HTTP listener other than the monitoring endpoints.
type console struct {
	handler http.Handler
	tls     *tls.Config // nil if the listener speaks only plain HTTP
}

// ServeConsole adds a handler for the other paths of the HTTP listener, if there is one. With a TLS
// configuration, the same port also accepts HTTPS.
func (n *Node) ServeConsole(h http.Handler, secure *tls.Config) {
	if n.http != nil {
		n.http.console.Store(&console{h, secure})
	}
}

// Certificates returns the keystore and truststore of a listener, or nil if it does not use TLS.
func (n *Node) Certificates(listener string) *cert.Store { return n.security.Certificates(listener) }

// ReportTrust adds the CAs of a store to the node's reports. of is as in condition.Trust.
func (n *Node) ReportTrust(of string, store *cert.Store) { n.security.ReportTrust(of, store) }

// Sessions returns the registry through which the node ends the sessions of deleted users.
func (n *Node) Sessions() *revoke.Registry { return n.security.Sessions() }

// DialAs returns a dialer for the inter-broker listener. Its connections have the rights of a
// principal at an address, whom the caller must have authenticated. groups come from TokenGroups.
func (n *Node) DialAs(who model.Principal, host netip.Addr, groups ...string) func(
	ctx context.Context, network, addr string,
) (net.Conn, error) {
	return link.Assume(n.dialBrokers(), who, host, groups...)
}

// TokenGroups returns the groups of users in an OAuth token, which the named listener must have accepted.
func (n *Node) TokenGroups(listener, token string) []string {
	return sasl.GroupsOfToken(n.cfg.Settings, listener, token)
}

// HasHostACLs reports whether an ACL that applies to a principal names a client address. That includes the ACLs
// of its assigned groups and of the given groups, which come from TokenGroups.
func (n *Node) HasHostACLs(who model.Principal, groups ...string) bool {
	principals := []string{who.String(), acl.Everyone}
	subject := acl.NewSubject(who.String(), acl.Host{}).WithGroups(acl.NewTokenGroups(groups...))
	for _, group := range n.authority.GroupsOf(subject) {
		principals = append(principals, acl.GroupPrincipal(group))
	}
	for a := range n.knownImage().ACLs() {
		if a.Host != "*" && slices.Contains(principals, a.Principal) {
			return true
		}
	}
	return false
}

// AuthorizedOperations returns what the broker listeners allow a principal at an address to do with a resource, as a
// bit set. The caller must have authenticated the principal.
func (n *Node) AuthorizedOperations(
	who model.Principal, host netip.Addr, kind acl.ResourceType, name string, tokenGroups ...string,
) int32 {
	subject := acl.NewSubject(who.String(), acl.ParseHost(host.String()))
	return n.authority.Operations(subject.WithGroups(acl.NewTokenGroups(tokenGroups...)), kind, name)
}

// AuditLog returns the logger of the audit log.
func (n *Node) AuditLog() *slog.Logger { return n.auditLog() }

// route passes a request to the console, unless it is for a monitoring endpoint.
func (h *httpServer) route(monitoring http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		c := h.console.Load()
		if path := r.URL.Path; c == nil || path == "/metrics" || path == "/healthz" || path == "/readyz" {
			monitoring.ServeHTTP(w, r)
			return
		}
		c.handler.ServeHTTP(w, r)
	}
}

// tls returns the console's configuration, or else that for the metrics' logins. It is nil while the listener speaks
// only plain HTTP.
func (h *httpServer) tls() *tls.Config {
	if c := h.console.Load(); c != nil && c.tls != nil {
		return c.tls
	}
	return h.loginTLS
}
