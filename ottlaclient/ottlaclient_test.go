package ottlaclient

import (
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/cli/command"
)

func load(t *testing.T, text []byte) (Settings, error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "settings")
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	return Load(path)
}

// The tests of package streamscmd log in to a broker with Settings.Kafka.
func TestTheRegistryGetsTheLoginOverTLS(t *testing.T) {
	registry := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); user != "shop" || password != "a/b" {
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	defer registry.Close()
	written := command.ClientSettings{
		Servers: "127.0.0.1:1", Protocol: "SASL_SSL", Mechanism: "SCRAM-SHA-512", User: "shop", Password: "a/b",
		CA:       string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: registry.Certificate().Raw})),
		Registry: registry.URL + ",https://127.0.0.1:1",
	}
	for format, text := range map[string][]byte{"JSON": written.JSON(), "properties": written.Properties()} {
		settings, err := load(t, text)
		if err != nil {
			t.Fatalf("%s: %v", format, err)
		}
		request, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, settings.RegistryURL, http.NoBody)
		response, err := settings.HTTP.Do(request)
		if err != nil {
			t.Fatalf("%s: %v", format, err)
		}
		response.Body.Close()
		if response.StatusCode != http.StatusOK {
			t.Errorf("%s: %s", format, response.Status)
		}
	}
}

func TestSlipsInTheFileAreErrors(t *testing.T) {
	for text, want := range map[string]string{
		"bootstrap.server=a:1":                                     "bootstrap.servers is not set",
		"bootstrap.servers=a:1\nsasl.mechanism=PLAIN":              "no effect with security.protocol=PLAINTEXT",
		"bootstrap.servers=a:1\nschema.registry.url=http://u:pw@[": "schema.registry.url is not a URL",
	} {
		if _, err := load(t, []byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}
