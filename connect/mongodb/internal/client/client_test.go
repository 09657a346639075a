package client

import (
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/test/dbtls"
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
	d, err := newDialer(new(connecttest.Host), Settings{}, &URI{caFile: file})
	check(err)
	if _, err := d.DialContext(t.Context(), "tcp", server.Listener.Addr().String()); err == nil {
		t.Fatal("an unknown issuer is trusted")
	}

	issuer := &pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}
	check(os.WriteFile(file, pem.EncodeToMemory(issuer), 0o600))
	conn, err := d.DialContext(t.Context(), "tcp", server.Listener.Addr().String())
	check(err)
	check(conn.Close())

	check(os.WriteFile(file, []byte("half written"), 0o600))
	conn, err = d.DialContext(t.Context(), "tcp", server.Listener.Addr().String())
	check(err)
	check(conn.Close())
}

func TestTLSFromProperties(t *testing.T) {
	build := func(t *testing.T, s dbtls.Setup) dbtls.Result {
		query := map[dbtls.Check]string{dbtls.Chain: "tls=true&tlsInsecure=true", dbtls.ChainAndName: "tls=true"}
		return configure(t, s, map[string]string{
			URIProperty:                         "mongodb://db/?" + query[s.Check],
			"connection.ssl.truststore":         s.Roots,
			"connection.ssl.truststorePassword": s.RootsPassword,
			"connection.ssl.keystore":           s.Keys,
			"connection.ssl.keystorePassword":   s.KeysPassword,
		})
	}
	dbtls.Run(t, dbtls.Driver{Configure: build, RootsPassword: true, AlwaysPresents: true})
}

func TestTLSFromTheConnectionString(t *testing.T) {
	build := func(t *testing.T, s dbtls.Setup) dbtls.Result {
		query := url.Values{
			"tls":                           {strconv.FormatBool(s.Check != dbtls.Nothing)},
			"tlsAllowInvalidHostnames":      {strconv.FormatBool(s.Check == dbtls.Chain)},
			"tlsCAFile":                     {s.Roots},
			"tlsCertificateKeyFile":         {s.Keys},
			"tlsCertificateKeyFilePassword": {s.KeysPassword},
		}
		return configure(t, s, map[string]string{URIProperty: "mongodb://db/?" + query.Encode()})
	}
	dbtls.Run(t, dbtls.Driver{Configure: build, AlwaysPresents: true})
}

func configure(t *testing.T, s dbtls.Setup, properties map[string]string) dbtls.Result {
	settings := FromProperties(connecttest.Env(t, Properties(), properties).Config)
	uri, err := ParseURI(settings.URI)
	if err != nil {
		t.Fatal(err)
	}
	config, err := settings.tlsOptions(uri).Config(s.Host, s.Server)
	return dbtls.Result{Config: config, Err: err, Warnings: settings.Warnings(URIProperty)}
}
