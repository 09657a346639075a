package httpauth

import (
	"net/http"

	"ottla.dev/ottla/internal/sys/listener"
)

// checkHost also accepts the names in the certificate.
func (s *Server) checkHost(w http.ResponseWriter, r *http.Request) bool {
	host := listener.Host(r)
	if listener.AllowsHost(s.cfg.Hosts, host) {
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
	if !listener.CrossOrigin(r) {
		return true
	}
	origin := r.Header.Get("Origin")
	if !listener.Listed(s.cfg.Origins, origin) {
		return reject(w, http.StatusForbidden, "Origin %.255q is not allowed: add it to access.control.allow.origin",
			origin)
	}
	method := r.Method
	requested := r.Header.Get("Access-Control-Request-Method")
	preflight := method == http.MethodOptions && requested != ""
	if preflight {
		method = requested
	}
	if !listener.Listed(s.cfg.Methods, method) {
		return reject(w, http.StatusForbidden,
			"Cross-origin method %.20q is not allowed: add it to access.control.allow.methods", method)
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
