package host

import (
	"os"
	"path/filepath"
	"testing"
)

func TestConnectorsCannotUseTheWorkersCredentials(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"private", "shared"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("k=v"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	props, referenced, err := Properties{
		"ottla.connect.allowed.paths":    dir + "," + dir + "/shared",
		"a":                              "${directory:" + dir + ":private}",
		"b":                              "${file:" + dir + "/shared:k}",
		"producer.ssl.keystore.location": dir + "/keystore",
		"listeners.https.ssl.truststore.location": dir + "/truststore",
		"sasl.oauthbearer.token.endpoint.url":     "file://" + dir + "/token",
		"sasl.oauthbearer.jwks.endpoint.url":      "file:" + dir + "/jwks",
		"sasl.jaas.config": `org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required ssl.keystore.location="` +
			dir + `/jaas";`,
	}.resolve()
	if err != nil {
		t.Fatal(err)
	}
	access := Protected{}.access(props, referenced)
	for _, name := range []string{"private", "shared", "keystore", "truststore", "token", "jwks", "jaas", "other"} {
		if _, err := access.Path(filepath.Join(dir, name)); (err == nil) != (name == "shared" || name == "other") {
			t.Errorf("%s: %v", name, err)
		}
	}
}
