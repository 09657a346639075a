package httpauth

import (
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
)

// This file keeps web pages from using a browser to reach a listener, which matters most for a
// loopback listener without authentication.

// checkHost prevents DNS rebinding, which needs a name that the page's owner controls. An IP
// address is therefore always accepted.
func (s *Server) checkHost(w http.ResponseWriter, r *http.Request) bool {
	host := strings.TrimSuffix((&url.URL{Host: r.Host}).Hostname(), ".")
	_, err := netip.ParseAddr(host)
	if err == nil || host == "" || strings.EqualFold(host, "localhost") || listed(s.cfg.Hosts, host) {
		return true
	}
	if s.certs != nil && s.certs.Leaf() != nil && s.certs.Leaf().VerifyHostname(host) == nil {
		return true
	}
	return reject(w, http.StatusForbidden, "Host %.255q is not allowed: add it to %sallowed.hosts", host, s.cfg.Prefix)
}

// checkOrigin rejects cross-origin requests unless they are configured, and responds to CORS
// preflight requests. It reports whether the request still needs a response.
func (s *Server) checkOrigin(w http.ResponseWriter, r *http.Request) bool {
	origin := r.Header.Get("Origin")
	scheme := "http://"
	if r.TLS != nil {
		scheme = "https://"
	}
	if origin == "" || strings.EqualFold(origin, scheme+r.Host) {
		return true
	}
	if !listed(s.cfg.Origins, origin) {
		return reject(w, http.StatusForbidden, "Origin %.255q is not allowed: add it to access.control.allow.origin",
			origin)
	}
	method := r.Method
	requested := r.Header.Get("Access-Control-Request-Method")
	preflight := method == http.MethodOptions && requested != ""
	if preflight {
		method = requested
	}
	if !listed(s.cfg.Methods, method) {
		return reject(
			w,
			http.StatusForbidden,
			"Cross-origin method %.20q is not allowed: add it to access.control.allow.methods",
			method,
		)
	}
	// Access-Control-Allow-Credentials is never set, so a page must supply the password itself.
	w.Header().Set("Access-Control-Allow-Origin", origin)
	w.Header().Add("Vary", "Origin")
	if preflight {
		w.Header().Set("Access-Control-Allow-Methods", method)
		w.Header().Set("Access-Control-Allow-Headers", "Accept, Authorization, Content-Type, X-Requested-With")
		w.WriteHeader(http.StatusNoContent)
	}
	return !preflight
}

func listed(list []string, value string) bool {
	return slices.ContainsFunc(list, func(item string) bool { return item == "*" || strings.EqualFold(item, value) })
}
