package token_test

import (
	"encoding/hex"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/security/token"
)

// The expected value is that of Apache Kafka 4.4, and of `printf %s id | openssl dgst -sha512 -hmac
// key`.
func TestProofIsAnHMACOfTheID(t *testing.T) {
	const want = "69203b2245b207c62f779403ea4167aa94ce5b14ad595376f89c7d4b5286bc444dafb56dcdbca6dba750b37510f39f0876e1ec96c0644b983642c179f758858c"
	if got := hex.EncodeToString(token.Secret("key").HMAC("id")); got != want {
		t.Errorf("HMAC is %s", got)
	}
	if token.Secret("").On() || !token.Secret("x").On() {
		t.Error("tokens are on with a key and only then")
	}
}

func TestTokenEndsAtTheSoonerTime(t *testing.T) {
	r := record.NewDelegationTokenRecord()
	for _, c := range []struct {
		expires, most, now int64
		want               bool
	}{{100, 200, 100, false}, {100, 200, 101, true}, {200, 100, 101, true}, {200, 100, 100, false}} {
		r.ExpirationTimestamp = c.expires
		r.MaxTimestamp = c.most
		if got := token.Expired(r, time.UnixMilli(c.now)); got != c.want {
			t.Errorf("expires %d, at most %d, at %d: expired %v", c.expires, c.most, c.now, got)
		}
	}
}

// The token is also visible to its requester.
func TestOwnerAndRenewersHoldAToken(t *testing.T) {
	r := record.NewDelegationTokenRecord()
	r.Owner = "User:a"
	r.Requester = "User:b"
	r.Renewers = []string{"User:c"}
	for name, want := range map[string]bool{"a": true, "b": false, "c": true, "d": false} {
		if got := token.IsOwnerOrRenewer(r, model.Principal{Type: "User", Name: name}); got != want {
			t.Errorf("%s holds it: %v", name, got)
		}
		if got := token.VisibleTo(r, model.Principal{Type: "User", Name: name}); got != (want || name == "b") {
			t.Errorf("it names %s: %v", name, got)
		}
	}
}
