package host

import (
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/iceberg/catalog"
	"ottla.dev/ottla/internal/registry"
	"ottla.dev/ottla/internal/worker"
)

// This file sends requests to the routes of a listener, and classifies the responses.

// publicRoutes are the routes that need no credentials on purpose, by listener.
var publicRoutes = map[string][]string{
	"connect":  {"GET /health"},
	"iceberg":  {"GET /health"},
	"registry": {"/{$}", "GET /health"},
	"node":     {"GET /healthz", "GET /readyz"},
	"console":  {"GET /static/{name}", "GET /login", "POST /login", "GET /login/oidc", "GET /login/callback"},
}

// An outcome is what a listener does with a caller that has no credentials.
type outcome string

const (
	serves   outcome = "serves"
	rejects  outcome = "rejects"
	notStart outcome = "does not start"
)

// outcomes are those of Connect, the registry and the catalog; of the PostgreSQL listener; and of the console.
type outcomes struct{ rest, sql, console outcome }

// A site is an HTTP listener.
type site struct {
	name, url string
	routes    []string
}

// sitesOf returns the listeners of a registry, a worker and a catalog, in that order.
func sitesOf(servers []*Server) (sites []site) {
	tables := map[string][]string{"connect": worker.Routes(), "registry": registry.Routes()}
	var catalogs []site
	for _, s := range servers {
		instance := s.iceberg
		if s.kind.name == catalogName {
			instance = s
		} else {
			sites = append(sites, site{s.kind.name, s.URL(), append(tables[s.kind.name], "GET "+metricsPath)})
		}
		if instance != nil {
			catalogs = append(catalogs, site{catalogName, instance.URL(), catalog.Routes()})
		}
	}
	return append(sites, catalogs...)
}

// A visitor sends requests.
type visitor struct {
	t              *testing.T
	client         *http.Client
	user, password string
}

// visitor returns a client at an address, with the certificate of a user unless that is "".
func (n guardedNode) visitor(address, certificate string) visitor {
	return newVisitor(n.t, address, n.clientTLS(certificate))
}

func newVisitor(t *testing.T, address string, secure *tls.Config) visitor {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(address)}}
	transport := &http.Transport{TLSClientConfig: secure, DialContext: dialer.DialContext}
	t.Cleanup(transport.CloseIdleConnections)
	return visitor{t: t, client: &http.Client{
		Transport:     transport,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
}

var (
	wildcard = regexp.MustCompile(`\{[^}$]+\}`)
	refusal  = regexp.MustCompile(`is not authorized: the request requires|The key is missing`)
)

// try requests a route, with made-up names in its path.
func (v visitor) try(url, route string) outcome {
	method, path, hasMethod := strings.Cut(route, " ")
	if !hasMethod {
		method = http.MethodGet
		path = route
	}
	path = wildcard.ReplaceAllString(strings.TrimSuffix(path, "{$}"), "1")
	form := strings.NewReader("grant_type=client_credentials") // or a token request would fail before its login
	req, err := http.NewRequestWithContext(v.t.Context(), method, strings.TrimSuffix(url, "/")+path, form)
	noError(v.t, err)
	if strings.HasSuffix(path, "/tokens") {
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	if v.user != "" {
		req.SetBasicAuth(v.user, v.password)
	}
	resp, err := v.client.Do(req)
	noError(v.t, err)
	defer resp.Body.Close()
	if resp.StatusCode < http.StatusMultipleChoices { // the body may be an endless stream
		return serves
	}
	body, _ := io.ReadAll(resp.Body)
	isSentToLogin := strings.HasPrefix(resp.Header.Get("Location"), "/login")
	isDenied := resp.StatusCode == http.StatusForbidden && (refusal.Match(body) || method == http.MethodHead)
	if resp.StatusCode == http.StatusUnauthorized || isSentToLogin || isDenied {
		return rejects
	}
	return serves
}

// walk requests each route that is not public.
func (v visitor) walk(want outcome, sites ...site) {
	v.t.Helper()
	for _, s := range sites {
		if len(s.routes) < 3 {
			v.t.Fatalf("%s has only the routes %q", s.name, s.routes)
		}
		for _, route := range s.routes {
			if slices.Contains(publicRoutes[s.name], route) {
				continue
			}
			if got := v.try(s.url, route); got != want {
				v.t.Errorf("%s %s %s, but it must be that it %s", s.name, got, route, want)
			}
		}
	}
}

const readConfig = "GET /connectors/{name}/config"

func (v visitor) expect(want outcome, s site, who string) {
	v.t.Helper()
	if got := v.try(s.url, readConfig); got != want {
		v.t.Errorf("the worker %s %s, but it must be that it %s", got, who, want)
	}
}
