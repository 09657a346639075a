package host

import (
	"crypto/tls"
	"crypto/x509/pkix"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sql/pgwire"
)

// This file has the logins of clients that send more than they need to.

func TestACertificateOfAnotherCAIsIgnored(t *testing.T) {
	n := startLoginNode(t, nil, "SASL_SSL", "SSL")
	other, err := cert.NewCA("other", time.Now(), time.Hour)
	noError(t, err)
	pem, err := other.Issue(pkix.Name{CommonName: "alice"}, nil, time.Now(), time.Hour)
	noError(t, err)
	pair, err := tls.X509KeyPair(pem, pem)
	noError(t, err)
	secure := n.clientTLS("")
	secure.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
	client := restClient{visitor: newVisitor(t, nearAddress, secure)}
	outcomes := map[string]string{basic("alice:a"): admitted, basic("bob:b"): denied, "": rejected}
	for authorization, want := range outcomes {
		c := client.with("Authorization", authorization)
		if got := n.call("connect", c, http.MethodGet, "/connectors?expand=info", ""); got != want {
			t.Errorf("with %q: got %s, want %s", authorization, got, want)
		}
	}
}

func TestPyIcebergWithoutATokenLogsInWithItsCertificate(t *testing.T) {
	n := startLoginNode(t, nil, "SASL_SSL", "SSL")
	for certificate, want := range map[string]string{"alice": admitted, "bob": denied, "": rejected} {
		c := n.from(nearAddress, certificate, "Bearer None")
		if got := n.call(catalogName, c, http.MethodPost, "/v1/namespaces", `{"namespace":["db"]}`); got != want {
			t.Errorf("with the certificate %q: got %s, want %s", certificate, got, want)
		}
	}
}

func TestADenialNamesTheCertificate(t *testing.T) {
	n := startLoginNode(t, nil, "SASL_SSL", "SSL")
	c := n.from(nearAddress, "bob", "")
	c.url = n.services.find("connect").URL()
	resp := c.request(http.MethodGet, "/connectors?expand=info", "application/json", strings.NewReader(""))
	defer resp.Body.Close()
	if text, _ := io.ReadAll(resp.Body); !strings.Contains(string(text), "CN=bob is not authorized") {
		t.Errorf("got %s", text)
	}
}

func TestPostgresTakesALargeToken(t *testing.T) {
	n := startLoginNode(t, nil, "SASL_SSL")
	token := n.token(jwt.MapClaims{"sub": "alice", "unused": strings.Repeat("x", 20_000)})
	_, err := n.connectSQL(pgwire.TokenUser, token, "")
	noError(t, err)
}
