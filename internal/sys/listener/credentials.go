package listener

import (
	"net"
	"net/http"
	"net/netip"
	"strings"
)

// Caller returns the address of a request's sender. X-Forwarded-For is ignored, because any client can send it.
func Caller(r *http.Request) netip.Addr { return addressOf(r.RemoteAddr) }

// IsLocal reports whether the sender's address is also the one at which it has reached the listener.
func IsLocal(r *http.Request) bool {
	own, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	return ok && Caller(r) == addressOf(own.String())
}

func addressOf(hostPort string) netip.Addr {
	at, _ := netip.ParseAddrPort(hostPort) // the invalid address matches no ACL for a host
	return at.Addr().Unmap()
}

// BearerOf returns the bearer token of a request, or "".
func BearerOf(r *http.Request) string {
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return ""
	}
	return strings.TrimSpace(token)
}

// Challenge adds the headers with which a response of status 401 offers ways to log in.
func Challenge(h http.Header, passwords, tokens bool) {
	if passwords {
		h.Add("WWW-Authenticate", `Basic realm="ottla", charset="UTF-8"`)
	}
	if tokens {
		h.Add("WWW-Authenticate", `Bearer realm="ottla"`)
	}
}
