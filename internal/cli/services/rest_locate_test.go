package services

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/test/testbed"
)

func TestAProfilesPasswordGoesOnlyToItsServices(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("HOME", t.TempDir())
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	// The server rejects every request, and its message shows the login that it got.
	echo := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user, _, _ := r.BasicAuth()
		w.WriteHeader(http.StatusUnauthorized)
		_, _ = io.WriteString(w, `{"message": "login <`+user+`>"}`)
	})
	own := httptest.NewServer(echo)
	defer own.Close()
	other := httptest.NewServer(echo)
	defer other.Close()
	const login = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=admin\nsasl.password=example\n"
	const registry = "basic.auth.user.info=reader:example\nschema.registry.url="
	noError(t, os.WriteFile("admin", []byte(login), 0o600))
	noError(t, os.WriteFile("app", []byte(login+registry+other.URL), 0o600))

	for _, step := range []struct{ command, want string }{
		{"profile add p --command-config admin --registry " + own.URL + " --connect " + own.URL, "added"},
		{"profile use p", ""},
		{"schema list", "<admin>"},
		{"connect list", "<admin>"},
		{"schema list --registry " + other.URL, "<>"},
		{"schema list --command-config app", "<reader>"},
		{"schema list --command-config admin --registry https" + own.URL[len("http"):], "does not use TLS"},
	} {
		var out strings.Builder
		host := command.Host{Args: strings.Fields(step.command), Out: &out, Err: &out, Services: services{}}
		cli.RunContext(t.Context(), host)
		if !strings.Contains(out.String(), step.want) {
			t.Errorf("%s printed %q, want %q", step.command, &out, step.want)
		}
	}
}

func TestAStoredPasswordNeedsTLSOrLoopback(t *testing.T) {
	for address, want := range map[string]bool{"https://n1": true, "http://localhost": true, "http://n1": false} {
		base, _ := url.Parse(address)
		to := connection{base: base, stored: url.User("admin")}
		if got := to.fallback() != nil; got != want {
			t.Errorf("%s gets the password: %v", address, got)
		}
	}
}

func TestAServiceThatTheUserMayNotLocateIsNotCalledStopped(t *testing.T) {
	worker := workerPeer("--url")
	worker.address = testbed.FreeAddr(t)
	denied := func(context.Context, string) admin.ServiceLocation { return admin.ServiceLocation{Denied: true} }
	c := worker.client(command.Endpoint{Locate: denied, Timeout: time.Minute})
	noError(t, c.locate(t.Context()))
	_, err := worker.clusterID(t.Context(), c.exchange)
	if err == nil || !strings.Contains(err.Error(), "only to a user with Describe") {
		t.Error(err)
	}
}
