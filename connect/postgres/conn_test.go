package postgres

import (
	"crypto/tls"
	"encoding/pem"
	"io"
	"log"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
)

func TestEnvironmentIsIgnored(t *testing.T) {
	for _, name := range []string{"PGHOST", "PGPASSWORD", "PGOPTIONS", "PGSSLROOTCERT", "PGSSLMODE", "PGAPPNAME"} {
		t.Setenv(name, "from-the-environment")
	}
	c := must(connConfig(connect.Env{Config: settingsWith(t).cfg}))
	if c.Host != "db" || c.Password != "" || c.RuntimeParams["options"] != "" || c.TLSConfig.RootCAs != nil ||
		len(c.Fallbacks) != 1 {
		t.Errorf("got %+v", c.Config)
	}
}

func TestCertificateChecks(t *testing.T) {
	server := httptest.NewUnstartedServer(nil) // its certificate is for example.com
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	root := filepath.Join(t.TempDir(), "root.pem")
	err := os.WriteFile(
		root, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600,
	)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		mode, root, name string
		accepted         bool
	}{
		{"require", "", "db", true},
		{"verify-ca", "", "example.com", false},
		{"verify-ca", root, "db", true},
		{"verify-full", root, "db", false},
		{"verify-full", root, "example.com", true},
	} {
		cfg := settingsWith(
			t, "database.sslmode", c.mode, "database.sslrootcert", c.root, "database.hostname", c.name,
		).cfg
		config := must(connConfig(connect.Env{Config: cfg, Host: &connecttest.Host{}}))
		conn, err := (&tls.Dialer{Config: config.TLSConfig}).DialContext(
			t.Context(), "tcp", server.Listener.Addr().String(),
		)
		if err == nil {
			_ = conn.Close()
		}
		if (err == nil) != c.accepted || len(config.Fallbacks) > 0 {
			t.Errorf("%+v: got %v and %d fallbacks", c, err, len(config.Fallbacks))
		}
	}
}
