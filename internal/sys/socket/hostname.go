package socket

import (
	"context"
	"net"
	"os"
	"slices"
	"strings"
	"time"
)

// resolveTimeout limits the lookup of the machine's own name.
const resolveTimeout = 3 * time.Second

// resolver is the part of net.Resolver that canonicalName uses.
type resolver interface {
	LookupHost(ctx context.Context, host string) ([]string, error)
	LookupAddr(ctx context.Context, addr string) ([]string, error)
}

// CanonicalHostname returns the name under which other machines know this one. It asks DNS.
func CanonicalHostname() string {
	ctx, cancel := context.WithTimeout(context.Background(), resolveTimeout)
	defer cancel()
	return canonicalName(ctx, net.DefaultResolver, Hostname())
}

// Hostname returns the machine's host name, or localhost if it has none.
func Hostname() string {
	name, err := os.Hostname()
	if err != nil {
		return "localhost"
	}
	return name
}

// canonicalName returns the name that a host's address resolves back to, like Java's
// InetAddress.getCanonicalHostName. It returns host if there is none, and never "localhost" in its
// place, which no other machine could reach.
func canonicalName(ctx context.Context, r resolver, host string) string {
	addrs, _ := r.LookupHost(ctx, host)
	if len(addrs) == 0 {
		return host
	}
	addr := addrs[max(0, slices.IndexFunc(addrs, func(a string) bool { return !strings.Contains(a, ":") }))] // Java prefers IPv4
	names, _ := r.LookupAddr(ctx, addr)
	if len(names) == 0 {
		return host
	}
	name := strings.TrimSuffix(names[0], ".")
	if first, _, _ := strings.Cut(name, "."); first == "localhost" || first == "ip6-localhost" {
		return host
	}
	if back, _ := r.LookupHost(ctx, name); !slices.Contains(back, addr) {
		return host
	}
	return name
}
