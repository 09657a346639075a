package rest

import (
	"context"
	"net/url"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/test/testbed"
)

func TestAStoredPasswordNeedsTLSOrLoopback(t *testing.T) {
	for address, want := range map[string]bool{"https://n1": true, "http://localhost": true, "http://n1": false} {
		base, _ := url.Parse(address)
		to := connection{Base: base, stored: url.User("admin")}
		if got := to.Fallback() != nil; got != want {
			t.Errorf("%s gets the password: %v", address, got)
		}
	}
}

func TestAServiceThatTheUserMayNotLocateIsNotCalledStopped(t *testing.T) {
	worker := WorkerPeer("--url")
	worker.Address = testbed.FreeAddr(t)
	denied := func(context.Context, string) admin.ServiceLocation { return admin.ServiceLocation{Denied: true} }
	c := worker.Client(command.Endpoint{Locate: denied, Timeout: time.Minute})
	if err := c.Locate(t.Context()); err != nil {
		t.Fatal(err)
	}
	_, err := worker.clusterID(t.Context(), c.exchange)
	if err == nil || !strings.Contains(err.Error(), "only to a user with Describe") {
		t.Error(err)
	}
}
