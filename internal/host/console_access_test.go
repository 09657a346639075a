package host

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/link"
)

func TestConsoleActsForAUserOnlyAsASuperUserWithoutAnAuthorizer(t *testing.T) {
	for super, allowed := range map[string]bool{"User:admin": false, "User:ANONYMOUS": true} {
		n := startConsoleNode(t, map[string]string{"super.users": super, "ottla.security.open": "acls"})
		dial := link.Assume(
			new(net.Dialer).DialContext,
			model.Principal{Type: model.UserPrincipal, Name: "admin"},
			netip.IPv6Loopback(),
		)
		conn, err := dial(t.Context(), "tcp", n.Addr("PLAINTEXT"))
		if (err == nil) != allowed {
			t.Errorf("with super.users=%s: %v", super, err)
		}
		if err == nil {
			noError(t, conn.Close())
		}
	}
}

func TestConsoleCountsFailedLoginsOfClientsThatDisconnect(t *testing.T) {
	n, _ := startSecureNode(t, nil)
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	for range 50 {
		w := httptest.NewRecorder()
		r := httptest.NewRequestWithContext(gone, http.MethodPost, "https://localhost/login",
			strings.NewReader("_csrf=t&user=alice&password=wrong"))
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		r.Header.Set("Cookie", "__Host-ottla-login=t")
		n.console.server.ServeHTTP(w, r)
		if w.Code == http.StatusTooManyRequests {
			return
		}
	}
	t.Error("failed logins are not limited")
}

func TestConsoleIsOffBehindAProxy(t *testing.T) {
	n := startConsoleNode(t, nil)
	changes := map[string]func(*http.Request){
		"none":             func(*http.Request) {},
		"HTTP/1.0":         func(r *http.Request) { r.ProtoMinor = 0 },
		"X-Forwarded-Host": func(r *http.Request) { r.Header.Set("X-Forwarded-Host", "other.example") },
	}
	if machine, _ := os.Hostname(); machine != "localhost" {
		changes["the machine's name"] = func(r *http.Request) { r.Host = machine }
	}
	for name, change := range changes {
		w := httptest.NewRecorder()
		r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://localhost/static/icon.svg", nil)
		change(r)
		n.console.server.ServeHTTP(w, r)
		if (w.Code == http.StatusOK) != (name == "none") {
			t.Errorf("%s: status %d", name, w.Code)
		}
	}
}

func TestConsoleWithoutLoginLeavesOutAProtectedService(t *testing.T) {
	n := startConsoleNode(t, nil)
	users, err := httpauth.NewUsers(httpauth.UsersConfig{
		Servers:    []string{n.Addr("PLAINTEXT")},
		Mechanisms: []string{config.Plain},
	})
	noError(t, err)
	listener, err := httpauth.Listen(httpauth.Config{Listeners: []string{"127.0.0.1:0"}, Users: users})
	noError(t, err)
	defer func() { noError(t, listener.Close(t.Context())) }()
	if cfg, _, err := consoleConfig(n.host, []*Server{
		{kind: WorkerKind(), http: listener},
	}); err != nil || cfg.Connect != nil {
		t.Errorf("the console has the worker %v: %v", cfg.Connect, err)
	}
}

func TestConsoleSurvivesAPanicOfAService(t *testing.T) {
	transport := InProcess{http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic("fault") })}
	_, err := transport.RoundTrip(httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil))
	if err == nil { //nolint:bodyclose // there is no response
		t.Error("no error")
	}
}
