package model

import "testing"

func TestPrincipalsAreReadAsTheyAreWritten(t *testing.T) {
	for _, text := range []string{"User:alice", "User:CN=a:b,O=c", "Group:", "User:*"} {
		p, err := ParsePrincipal(text)
		if err != nil || p.String() != text {
			t.Errorf("%q: %q, %v", text, p, err)
		}
	}
	for _, text := range []string{"", "alice", ":alice"} {
		if p, err := ParsePrincipal(text); err == nil {
			t.Errorf("%q is taken for %+v", text, p)
		}
	}
}
