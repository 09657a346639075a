package runtime

import (
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/test/wait"
)

// openConnections counts the connections of all clients that have it as a hook.
type openConnections struct{ atomic.Int64 }

func (o *openConnections) OnBrokerConnect(_ kgo.BrokerMetadata, _ time.Duration, c net.Conn, _ error) {
	if c != nil {
		o.Add(1)
	}
}

func (o *openConnections) OnBrokerDisconnect(kgo.BrokerMetadata, net.Conn) { o.Add(-1) }

// sharing returns a function that starts applications with shared connections, and with the smallest memory budget.
func (b *bed) sharing(opts ...kgo.Opt) func(id string, t *topology.Topology) *instance {
	shared, err := NewShared(append(opts, b.seeds), minMemory)
	must(b, err)
	b.Cleanup(shared.Close)
	storage, err := OpenStorage(b.TempDir(), minMemory)
	must(b, err)
	b.Cleanup(func() { must(b, storage.Close()) })
	return func(id string, t *topology.Topology) *instance {
		return b.start(t, Config{ID: id, Shared: shared, Storage: storage, RestAfter: 50 * time.Millisecond})
	}
}

// forEach calls f for each record of "in".
func forEach(f func()) *topology.Topology {
	open := func(topology.Context) (topology.Task, error) {
		return funcs{record: func(int, *topology.Record) error {
			f()
			return nil
		}}, nil
	}
	return &topology.Topology{
		Subtopologies: []topology.Subtopology{{Inputs: []topology.Input{{Topic: "in"}}, Open: open}},
	}
}

func TestRestingApplicationsShareConnectionsAndSurviveARestart(t *testing.T) {
	t.Parallel()
	b := newBed(t, 2)
	var open openConnections
	start := b.sharing(kgo.WithHooks(&open), kgo.ConnIdleTimeout(200*time.Millisecond))
	counter := start("app", wordCount())
	reader := start("reader", forEach(func() {}))
	other := b.start(wordCount(), Config{})
	counter.await(runs(2, 0))
	reader.await(runs(2, 0))
	wait.For(t, "shared connections", func() error {
		if n := open.Load(); n > 2 {
			return fmt.Errorf("%d connections, want one for fetches and one for the other requests", n)
		}
		return nil
	})
	other.stop() // only a heartbeat shows that
	counter.await(runs(4, 0))
	b.nodes.Restart(1)
	b.send(100, 2)
	b.checkCounts()
	reader.await(func(s Status) bool { return s.Processed == 100 })
}

func TestAStuckApplicationDoesNotKeepItsLoan(t *testing.T) {
	t.Parallel()
	b := newBed(t, 1)
	start := b.sharing()
	release := make(chan struct{})
	defer close(release)
	var entered atomic.Bool
	stuck := start("stuck", forEach(func() {
		entered.Store(true)
		<-release
	}))
	reader := start("reader", forEach(func() {}))
	stuck.await(runs(1, 0))
	reader.await(runs(1, 0))
	b.send(5000, 1)
	stuck.await(func(Status) bool { return entered.Load() })
	start("app", wordCount())
	b.checkCounts()
	reader.await(func(s Status) bool { return s.Processed == 5000 })
}
