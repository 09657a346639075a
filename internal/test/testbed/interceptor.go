package testbed

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"testing"
)

// Interception handles a request in place of a server. It may call pass to hand the request on.
type Interception func(w http.ResponseWriter, r *http.Request, pass http.Handler)

// Interceptor is an HTTP proxy with which a test observes requests, or makes a server fail.
type Interceptor struct {
	URL     string
	current atomic.Pointer[Interception]
}

// Forward returns a handler that passes requests to a URL.
func Forward(tb testing.TB, target string) http.Handler {
	tb.Helper()
	address, err := url.Parse(target)
	check(tb, err)
	pass := httputil.NewSingleHostReverseProxy(address)
	pass.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) }
	return pass
}

// Intercept starts a proxy for a URL. At first it passes all requests.
func Intercept(tb testing.TB, target string) *Interceptor {
	tb.Helper()
	pass := Forward(tb, target)
	i := &Interceptor{}
	i.Set(nil)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		(*i.current.Load())(w, r, pass)
	}))
	tb.Cleanup(server.Close)
	i.URL = server.URL
	return i
}

// Set replaces the handling of requests. nil passes them all.
func (i *Interceptor) Set(f Interception) {
	if f == nil {
		f = func(w http.ResponseWriter, r *http.Request, pass http.Handler) { pass.ServeHTTP(w, r) }
	}
	i.current.Store(&f)
}

// Disconnect closes the connection of a request without a response.
func Disconnect(http.ResponseWriter, *http.Request, http.Handler) { panic(http.ErrAbortHandler) }

// Hang never responds to a request without a body.
func Hang(_ http.ResponseWriter, r *http.Request, _ http.Handler) { <-r.Context().Done() }
