package host

import (
	"testing"

	"ottla.dev/ottla/internal/kafka/record"
)

// Stored signatures must stay valid; see docs/formats/connect.md.
func TestOwnerMACOfVersion1(t *testing.T) {
	const want = "9nA89XldiqL8zbvJnp_bdiGHStLDONq18KpvliavfQQ"
	key := &record.UserScramCredentialRecord{ServerKey: []byte("key")}
	if got := ownerMAC(key, "192.0.2.1 User:ann", []byte(`["config","g","c",[{"a":"1","b":"\u003c"}]]`)); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
