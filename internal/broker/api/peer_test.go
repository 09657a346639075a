package api

import (
	"testing"

	"ottla.dev/ottla/internal/kafka/model"
)

func TestSendersInEnvelopesAreRead(t *testing.T) {
	alice := []byte("\x00\x00\x05User\x06alice\x01\x00")
	s, ok := parseSender(alice, []byte{10, 0, 0, 7})
	if !ok || s.principal != (model.Principal{Type: "User", Name: "alice"}) || !s.token || s.host != "10.0.0.7" ||
		s.text != "User:alice" {
		t.Errorf("%+v %v", s, ok)
	}
	if s, ok := parseSender(alice, []byte{
		0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 10, 0, 0, 7,
	}); !ok || s.host != "10.0.0.7" {
		t.Errorf("an IPv4 address in the form of IPv6: %+v %v", s, ok)
	}
	for i := range alice {
		if s, ok := parseSender(alice[:i], nil); ok {
			t.Errorf("%d of %d bytes are taken for %+v", i, len(alice), s)
		}
	}
	if s, ok := parseSender([]byte("\x00\x01\x05User\x06alice\x01\x00"), nil); ok {
		t.Errorf("a version that nobody knows is taken for %+v", s)
	}
}
