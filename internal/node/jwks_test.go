package node_test

import (
	"crypto/ed25519"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/wait"
)

func TestTheJWKSEndpointIsVerifiedWithTheJAASTruststore(t *testing.T) {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	issuer := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"keys":[{"kty":"OKP","crv":"Ed25519","x":%q}]}`,
			base64.RawURLEncoding.EncodeToString(key.Public().(ed25519.PublicKey)))
	}))
	defer issuer.Close()
	token, err := jwt.NewWithClaims(jwt.SigningMethodEdDSA, jwt.MapClaims{
		"iss": "i", "aud": "a", "sub": "alice", "iat": time.Now().Unix(), "exp": time.Now().Add(time.Hour).Unix(),
	}).SignedString(key)
	if err != nil {
		t.Fatal(err)
	}
	fs := vfs.NewMem()
	if err := vfs.WriteFileSync(
		fs, "/issuer.pem", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: issuer.Certificate().Raw}), 0o600,
	); err != nil {
		t.Fatal(err)
	}
	f := start(t, fs, withSASL(map[string]string{
		"sasl.enabled.mechanisms": "PLAIN,OAUTHBEARER", "sasl.oauthbearer.jwks.endpoint.url": issuer.URL,
		"sasl.oauthbearer.expected.issuer": "i", "sasl.oauthbearer.expected.audience": "a",
		"listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config": `org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required ssl.truststore.location="/issuer.pem" ssl.truststore.type="PEM";`,
	}))
	wait.For(t, "the keys, which load in the background", func() error {
		c := f.dialTo("SASL_PLAINTEXT")
		defer c.c.Close()
		do[*kmsg.SASLHandshakeResponse](c, &kmsg.SASLHandshakeRequest{Mechanism: "OAUTHBEARER"}, 1)
		resp := do[*kmsg.SASLAuthenticateResponse](c,
			&kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("n,,\x01auth=Bearer " + token + "\x01\x01")}, 1)
		if resp.ErrorCode != 0 || len(resp.SASLAuthBytes) > 0 {
			return fmt.Errorf("the token is rejected: error %d, %s", resp.ErrorCode, resp.SASLAuthBytes)
		}
		return nil
	})
}
