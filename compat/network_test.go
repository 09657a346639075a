package compat_test

import (
	"fmt"
	"os"
	"runtime"
	"testing"

	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
)

// network is a private network for a cluster: one network namespace per node, connected by a
// bridge. The clients run outside the namespaces, on the bridge. A network partition silently drops
// packets in one or both directions.
//
// A link is partitioned by giving the sender a wrong MAC address for the receiver. That needs
// neither iptables nor a kernel module.
type network struct {
	t      *testing.T
	bridge string
	hosts  []*netHost
}

// netHost is a network namespace. The clients' host has no namespace name.
type netHost struct {
	ns, dev, ip string
}

const unusedMAC = "02:00:00:00:00:01" // no interface has this MAC address

// newNetwork creates a network of n hosts, or skips the test if the system does not allow it.
func newNetwork(t *testing.T, n int) *network {
	t.Helper()
	if runtime.GOOS != "linux" || os.Getuid() != 0 {
		suite.Missing(t, "network namespaces", suite.AsRoot)
	}
	testbed.Program(t, "ip")
	id := os.Getpid() % (128 * 250) // the second byte of the address is at most 255
	w := &network{t: t, bridge: fmt.Sprintf("ot%d", id)}
	address := func(host int) string { return fmt.Sprintf("10.%d.%d.%d", 128+id/250, id%250, host) }
	t.Cleanup(func() {
		for _, h := range w.hosts[1:] {
			_, _ = try("ip", "netns", "del", h.ns) // this also deletes its interfaces
		}
		_, _ = try("ip", "link", "del", w.bridge)
	})
	w.hosts = []*netHost{{dev: w.bridge, ip: address(254)}}
	if _, err := try("ip", "link", "add", w.bridge, "type", "bridge"); err != nil {
		t.Log(err)
		suite.Missing(t, "network bridges", suite.AsRoot)
	}
	w.ip(w.hosts[0], "addr", "add", w.hosts[0].ip+"/24", "dev", w.bridge)
	w.ip(w.hosts[0], "link", "set", w.bridge, "up")
	for i := range n {
		h := &netHost{ns: fmt.Sprintf("%sn%d", w.bridge, i+1), dev: "eth0", ip: address(i + 1)}
		if _, err := try("ip", "netns", "add", h.ns); err != nil {
			t.Log(err)
			suite.Missing(t, "network namespaces", suite.AsRoot)
		}
		w.hosts = append(w.hosts, h)
		w.ip(w.hosts[0], "link", "add", h.ns+"v", "type", "veth", "peer", "name", h.dev, "netns", h.ns)
		w.ip(w.hosts[0], "link", "set", h.ns+"v", "master", w.bridge, "up")
		w.ip(h, "addr", "add", h.ip+"/24", "dev", h.dev)
		w.ip(h, "link", "set", h.dev, "up")
		w.ip(h, "link", "set", "lo", "up")
	}
	return w
}

// ip runs ip(8) on a host.
func (w *network) ip(on *netHost, args ...string) {
	w.t.Helper()
	if on.ns != "" {
		args = append([]string{"-n", on.ns}, args...)
	}
	output(w.t, "ip", args...)
}

// clients returns the clients' host, and node returns the host of node i, counted from 0.
func (w *network) clients() *netHost          { return w.hosts[0] }
func (w *network) node(i int) *netHost        { return w.hosts[i+1] }
func (w *network) others(i int) []*netHost    { return append(w.hosts[1:i+1:i+1], w.hosts[i+2:]...) }
func (w *network) everybody(i int) []*netHost { return append(w.others(i), w.clients()) }

// cut drops all packets from one host to another.
func (w *network) cut(from, to *netHost) {
	w.t.Helper()
	w.ip(from, "neigh", "replace", to.ip, "lladdr", unusedMAC, "dev", from.dev, "nud", "permanent")
}

func (w *network) heal(from, to *netHost) {
	w.t.Helper()
	w.ip(from, "neigh", "del", to.ip, "dev", from.dev)
}
