package socket

import (
	"context"
	"testing"
)

// fakeDNS maps names to addresses and addresses to names.
type fakeDNS map[string][]string

func (d fakeDNS) LookupHost(_ context.Context, host string) ([]string, error) { return d[host], nil }

func (d fakeDNS) LookupAddr(_ context.Context, addr string) ([]string, error) { return d[addr], nil }

func TestCanonicalName(t *testing.T) {
	addr := []string{"10.0.0.5"}
	for name, c := range map[string]struct {
		dns  fakeDNS
		want string
	}{
		"a pod": {
			fakeDNS{"n0": {"fe80::1", "10.0.0.5"}, "10.0.0.5": {"n0.shop.svc.", "n0"}, "n0.shop.svc": addr},
			"n0.shop.svc",
		},
		"no address":                {fakeDNS{}, "n0"},
		"no reverse entry":          {fakeDNS{"n0": addr}, "n0"},
		"an entry for another host": {fakeDNS{"n0": addr, "10.0.0.5": {"old.shop."}, "old.shop": {"10.0.0.6"}}, "n0"},
		"an alias of localhost": {
			fakeDNS{"n0": {"127.0.0.1"}, "127.0.0.1": {"localhost"}, "localhost": {"127.0.0.1"}}, "n0",
		},
	} {
		if got := canonicalName(t.Context(), c.dns, "n0"); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
