package listener

import (
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
)

// This file keeps web pages from using a browser to reach a listener, which matters most for a loopback listener
// without authentication.

// Host returns the name or address in a request's Host header.
func Host(r *http.Request) string {
	return strings.TrimSuffix((&url.URL{Host: r.Host}).Hostname(), ".")
}

// AllowsHost reports whether a Host is localhost, an IP address or Listed. That prevents DNS rebinding, which needs a
// name that the page's owner controls. A request without a host is not from a browser.
func AllowsHost(names []string, host string) bool {
	_, notAddress := netip.ParseAddr(host)
	return notAddress == nil || host == "" || strings.EqualFold(host, "localhost") || Listed(names, host)
}

// CrossOrigin reports whether a request's Origin header names a page of another server.
func CrossOrigin(r *http.Request) bool {
	origin := r.Header.Get("Origin")
	// Without TLS here, the page may still be https://, behind a proxy that terminates TLS.
	if origin == "" || strings.EqualFold(origin, "https://"+r.Host) {
		return false
	}
	return r.TLS != nil || !strings.EqualFold(origin, "http://"+r.Host)
}

// Listed reports whether a list has "*" or the value, in any case.
func Listed(list []string, value string) bool {
	return slices.ContainsFunc(list, func(item string) bool { return item == "*" || strings.EqualFold(item, value) })
}
