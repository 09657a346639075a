package quorum

import (
	"context"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/sys/vfs"
)

func onDisk(b *testing.B) Config {
	b.Helper()
	cfg := testConfig(vfs.OS(), 1, 1)
	cfg.Dir = b.TempDir()
	cfg.Controller = testController(1)
	return cfg
}

func run(b *testing.B, cfg Config) *testNode {
	b.Helper()
	q, err := Open(cfg)
	if err != nil {
		b.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	n := &testNode{t: b, q: q, stop: cancel, done: make(chan error, 1)}
	go func() { n.done <- q.Run(ctx) }()
	return n
}

// BenchmarkFirstStart measures a new single node on a real disk, from Open to a registered,
// unfenced broker. The number of sequential syncs dominates the time.
func BenchmarkFirstStart(b *testing.B) {
	for b.Loop() {
		b.StopTimer()
		cfg := onDisk(b)
		b.StartTimer()
		n := run(b, cfg)
		joinBroker(n, 1, 1)
		b.StopTimer()
		n.close()
		b.StartTimer()
	}
}

// BenchmarkDecision measures sequential requests, each with its own sync.
func BenchmarkDecision(b *testing.B) {
	n := run(b, onDisk(b))
	defer n.close()
	alloc := kmsg.NewPtrAllocateProducerIDsRequest()
	alloc.BrokerID = 1
	alloc.BrokerEpoch = joinBroker(n, 1, 1)
	b.ReportAllocs()
	for b.Loop() {
		do[*kmsg.AllocateProducerIDsResponse](n, alloc)
	}
}

// BenchmarkConcurrentDecisions measures 64 concurrent callers, which share syncs.
func BenchmarkConcurrentDecisions(b *testing.B) {
	n := run(b, onDisk(b))
	defer n.close()
	alloc := kmsg.NewPtrAllocateProducerIDsRequest()
	alloc.BrokerID = 1
	alloc.BrokerEpoch = joinBroker(n, 1, 1)
	b.ReportAllocs()
	b.ResetTimer()
	var wg sync.WaitGroup
	for range 64 {
		wg.Go(func() {
			for range b.N/64 + 1 {
				if _, err := n.q.Do(context.Background(), alloc, controller.Requester{}); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
}

// BenchmarkHeartbeat measures a request that writes nothing, with no proposal in flight.
func BenchmarkHeartbeat(b *testing.B) {
	n := run(b, onDisk(b))
	defer n.close()
	hb := kmsg.NewPtrBrokerHeartbeatRequest()
	hb.BrokerID = 1
	hb.BrokerEpoch = joinBroker(n, 1, 1)
	hb.CurrentMetadataOffset = 1 << 40
	b.ReportAllocs()
	for b.Loop() {
		do[*kmsg.BrokerHeartbeatResponse](n, hb)
	}
}
