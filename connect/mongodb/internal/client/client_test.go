package client

import (
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/x/mongo/driver/ocsp"

	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/internal/security/cert"
)

func TestEachConnectionUsesTheCurrentTruststore(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	server := httptest.NewTLSServer(http.NotFoundHandler())
	defer server.Close()
	old, err := cert.NewCA("old", time.Now(), time.Hour)
	check(err)
	file := filepath.Join(t.TempDir(), "ca.pem")
	check(os.WriteFile(file, old.CertificatePEM(), 0o600))
	keys, err := openKeys(new(connecttest.Host), &URI{caFile: file}, Settings{})
	check(err)
	d := dialer{keys: keys, revoked: ocsp.NewCache()}
	if _, err := d.DialContext(t.Context(), "tcp", server.Listener.Addr().String()); err == nil {
		t.Fatal("an unknown issuer is trusted")
	}

	issuer := &pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}
	check(os.WriteFile(file, pem.EncodeToMemory(issuer), 0o600))
	conn, err := d.DialContext(t.Context(), "tcp", server.Listener.Addr().String())
	check(err)
	check(conn.Close())
}
