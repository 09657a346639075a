package rest

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/test/resttest"
)

func TestRESTResponses(t *testing.T) {
	resttest.Run(t, func(address string, login *url.Userinfo) restclient.Call {
		address = strings.Replace(address, "://", "://"+login.String()+"@", 1)
		return WorkerPeer("--url").Client(command.Endpoint{URL: address}).Do
	})
}

func TestACommandSendsItsTokenWhenTheServerAsksForALogin(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer a.b.c" {
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	defer server.Close()
	dir := t.TempDir()
	for name, text := range map[string]string{
		"token": "a.b.c\n",
		"client": "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n" +
			"sasl.oauthbearer.token.endpoint.url=file://" + dir + "/token\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	c := RegistryClient(command.Endpoint{URL: server.URL, CommandConfig: filepath.Join(dir, "client")})
	if _, err := c.Do(t.Context(), http.MethodGet, "/subjects", nil, nil); err != nil {
		t.Error(err)
	}
}
