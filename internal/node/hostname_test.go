package node

import (
	"context"
	"net"
	"syscall"
	"testing"

	"ottla.dev/ottla/internal/kafka/config"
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

func TestOnlyAChangedSocketBufferSizeIsApplied(t *testing.T) {
	size := func(value string) (bytes int) {
		props := config.Default()
		props["socket.receive.buffer.bytes"] = value
		s, _, err := config.Load(props)
		if err != nil {
			t.Fatal(err)
		}
		socket, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer socket.Close()
		(&Node{cfg: Config{Settings: s}}).sizeListener(socket)
		raw, _ := socket.(*net.TCPListener).SyscallConn()
		_ = raw.Control(func(fd uintptr) {
			bytes, _ = syscall.GetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF)
		})
		return bytes
	}
	automatic := size("-1")
	sample := size("102400")
	set := size("20000")
	if sample != automatic || set != 20000 && set != 40000 {
		t.Errorf("sizes: %d by default, %d with Kafka's default, %d with 20000", automatic, sample, set)
	}
}
