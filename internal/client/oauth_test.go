package client

import (
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"ottla.dev/ottla/internal/sys/vfs"
)

func TestTheTokenEndpointIsVerifiedWithTheJAASTruststore(t *testing.T) {
	issuer := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, `{"access_token":"granted"}`)
	}))
	issuer.Config.ErrorLog = log.New(io.Discard, "", 0)
	issuer.StartTLS()
	defer issuer.Close()
	ca := filepath.Join(t.TempDir(), "ca.pem")
	err := os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: issuer.Certificate().Raw}), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	for option, trusted := range map[string]bool{"": false, fmt.Sprintf("ssl.truststore.location=%q", ca): true} {
		mechanism, err := oauthBearer(map[string]string{
			"sasl.oauthbearer.token.endpoint.url": issuer.URL + "/token",
			"sasl.jaas.config": "OAuthBearerLoginModule required clientId=a clientSecret=b " +
				option + ";",
		}, vfs.OS())
		if err != nil {
			t.Fatal(err)
		}
		if _, _, err := mechanism.Authenticate(t.Context(), "broker"); (err == nil) != trusted {
			t.Errorf("with option %q: %v", option, err)
		}
	}
}
