package revoke

import (
	"fmt"
	"reflect"
	"slices"
	"testing"
)

func TestRevokeEndsOnlyTheSCRAMSessionsOfClients(t *testing.T) {
	var r Registry
	var ended []string
	add := func(name, user, mechanism string, ofNode bool) (remove func()) {
		return r.Add(r.Mark(), Session{
			User:      user,
			Mechanism: mechanism,
			OfNode:    func() bool { return ofNode },
			End:       func() { ended = append(ended, name) },
		})
	}
	add("client", "ann", "SCRAM-SHA-256", false)
	add("closed", "ann", "SCRAM-SHA-256", false)()
	add("node", "ann", "SCRAM-SHA-512", true)
	add("certificate", "ann", Certificate, false)
	add("another user", "bob", "SCRAM-SHA-256", false)
	got := r.Revoke("ann")
	add("created again", "ann", "SCRAM-SHA-256", false)
	want := Counts{Revocable: 1, OfNodes: 1, OtherLogins: []string{Certificate}}
	if !reflect.DeepEqual(got, want) || !slices.Equal(ended, []string{"client"}) {
		t.Errorf("found %+v and ended %q; want %+v and the client", got, ended, want)
	}
}

func TestALoginThatOverlapsTheRevocationEnds(t *testing.T) {
	for _, later := range []int{0, 1, 2 * remembered} {
		var r Registry
		began := r.Mark()
		r.Revoke("ann")
		for i := range later {
			r.Revoke(fmt.Sprint("user", i))
		}
		ends := func(user string) (ended bool) {
			r.Add(began, Session{User: user, Mechanism: "SCRAM-SHA-256", End: func() { ended = true }})()
			return ended
		}
		if !ends("ann") {
			t.Errorf("after %d further deletions, the login goes on", later)
		}
		if later < remembered && ends("bob") {
			t.Errorf("after %d further deletions, another user's login ends", later)
		}
		if len(r.recent) > remembered || len(r.sessions) > 0 {
			t.Errorf("the registry keeps %d deletions and %d users", len(r.recent), len(r.sessions))
		}
	}
}
