package services

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/command"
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
	if err := os.WriteFile("admin", []byte(login), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile("app", []byte(login+registry+other.URL), 0o600); err != nil {
		t.Fatal(err)
	}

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
