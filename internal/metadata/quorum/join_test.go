package quorum

import "testing"

func TestRedirectWithoutALeaderIsMalformed(t *testing.T) {
	redirect := joinResponse{status: joinRedirect}
	if _, err := parseJoinResponse(redirect.encode(nil)); err == nil {
		t.Error("the response was accepted")
	}
}
