// Package standbytest runs two clusters of package memcluster on one network, for the tests of standbys. Each broker
// runs the service of package standby, as it does in `ottla serve`, until it is stopped or killed. Either cluster can be
// the source. It works in a testing/synctest bubble:
//
//	p := standbytest.Start(t, 3, nil)
//	p.A.CreateTopic("orders", 1, nil)
//	p.B.Follow("dr", p.A)
//	p.B.AwaitCheckpoint("dr")
//	p.Cut(true)
//	p.B.AwaitPromotion(standbyop.PromoteRequest{Name: "dr", Failover: true})
package standbytest

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/node"
	"ottla.dev/ottla/internal/standby"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/memnet"
)

// Pair is two clusters, and the link between them. The test's clients reach both, whatever happens to the link.
type Pair struct {
	// A has the hosts a1, a2 and so on, and B has b1, b2.
	A, B *Site

	delay atomic.Int64
}

// Site is one cluster of a Pair.
type Site struct {
	*memcluster.Cluster

	// Registries, if it is set before a broker starts, is how that reaches schema registries.
	Registries http.RoundTripper
}

// Start starts two clusters of n nodes each, which are brokers and controllers.
func Start(t *testing.T, n int, props memcluster.Props) *Pair {
	t.Helper()
	p := New(t, n, props)
	p.Start()
	return p
}

// New is like Start, but starts no node, so that the test can prepare them.
func New(t *testing.T, n int, props memcluster.Props) *Pair {
	network := memnet.New()
	p := &Pair{A: newSite(t, network, "a", n, props), B: newSite(t, network, "b", n, props)}
	p.B.Seed = p.A.Seed + 1 // for another cluster ID
	network.SetDelay(func(from, to string) time.Duration {
		crosses := from[0] == 'a' && to[0] == 'b' || from[0] == 'b' && to[0] == 'a'
		if !crosses {
			return 0
		}
		return time.Duration(p.delay.Load())
	})
	return p
}

func newSite(t *testing.T, network *memnet.Network, prefix string, n int, props memcluster.Props) *Site {
	c := memcluster.New(t, n, props)
	c.Net = network
	s := &Site{Cluster: c}
	c.Companion = s.startService
	for _, member := range c.Nodes {
		member.Host = fmt.Sprint(prefix, member.ID)
	}
	c.Props["controller.quorum.voters"] = c.Voters()
	return s
}

// StartService is a memcluster.Cluster.Companion that runs the service in each broker.
func StartService(n *memcluster.Node, cfg node.Config) (stop func()) {
	return new(Site).startService(n, cfg)
}

func (s *Site) startService(n *memcluster.Node, cfg node.Config) (stop func()) {
	if !n.IsBroker() {
		return nil
	}
	process, exit := context.WithCancel(context.Background())
	service := standby.Start(standby.Config{
		Node:  n.Node,
		Local: []kgo.Opt{kgo.SeedBrokers(n.BrokerAddr()), kgo.Dialer(memcluster.Paced(n.DialAsSelf()))},
		FS:    cfg.FS,
		Dial:  memcluster.Paced(endingWith(process, cfg.Dial)),
		Log:   cfg.Log,

		Registries: s.Registries,
	})
	return func() {
		service.Close()
		exit()
	}
}

// endingWith returns a dialer whose attempts and connections end with a process. The checks of a client.Failover outlive
// their client by some seconds, which a synctest bubble does not wait for.
func endingWith(process context.Context, dial client.Dial) client.Dial {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(process, cancel)()
		conn, err := dial(ctx, network, addr)
		if err == nil {
			context.AfterFunc(process, func() { _ = conn.Close() })
		}
		return conn, err
	}
}

// Start starts the nodes of both clusters.
func (p *Pair) Start() {
	p.A.T.Helper()
	p.A.Start(p.A.Nodes...)
	p.B.Start(p.B.Nodes...)
}

// StartThird starts a further cluster of one node, c1. Its links are neither delayed nor cut.
func (p *Pair) StartThird(t *testing.T, props memcluster.Props) *Site {
	t.Helper()
	c := newSite(t, p.A.Net, "c", 1, props)
	c.Seed = p.B.Seed + 1
	c.Start(c.Nodes...)
	return c
}

// SetDelay sets the time that data takes from one cluster to the other, also on the connections that exist.
func (p *Pair) SetDelay(oneWay time.Duration) { p.delay.Store(int64(oneWay)) }

// Cut cuts the link between the clusters, or heals it. Connections hang while it is cut; see memnet.Network.Cut.
func (p *Pair) Cut(cut bool) {
	for _, a := range p.A.Nodes {
		for _, b := range p.B.Nodes {
			p.A.Net.Cut(a.Host, b.Host, cut)
		}
	}
}

// Standby returns the definition of a standby that copies all topics and groups of a source.
func (*Site) Standby(name string, source *Site) mirror.Standby {
	var servers []string
	for _, n := range source.Nodes {
		if n.IsBroker() {
			servers = append(servers, n.BrokerAddr())
		}
	}
	return mirror.Standby{Name: name, Client: map[string]string{"bootstrap.servers": strings.Join(servers, ",")}}
}
