package node_test

import (
	"context"
	"errors"
	"net"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/wire"
)

// A broker that waits for its controller holds its port but refuses connections. Once it is
// unfenced, it serves.
func TestABrokerThatCannotStartRefusesConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		started := make(chan struct{})
		go func() {
			defer close(started)
			if _, err := f.try("b1", nil, brokerAlone("b1", 1)); err != nil { // its controller is down
				t.Error(err)
			}
		}()
		synctest.Wait()
		if _, err := f.Net.Listen("b1:9092"); !errors.Is(err, syscall.EADDRINUSE) {
			t.Errorf("listening on the broker's port: %v, want it to be in use", err)
		}
		for _, after := range []time.Duration{0, 10 * time.Second} {
			time.Sleep(after)
			if _, err := f.Net.Dial(t.Context(), "client", "b1:9092"); !errors.Is(err, syscall.ECONNREFUSED) {
				t.Errorf("connecting after %v: %v, want a refused connection", after, err)
			}
		}
		f.controller(nil, nil)
		<-started
		conn, err := f.Net.Dial(t.Context(), "client", "b1:9092")
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		c := client{t, wire.NewClient(conn, wire.ClientConfig{})}
		if resp := do[*kmsg.MetadataResponse](c, kmsg.NewPtrMetadataRequest(), 12); len(resp.Brokers) != 1 {
			t.Errorf("%d brokers in the metadata, want 1", len(resp.Brokers))
		}
	})
}

// All nodes are killed, and one starts long before the others. A producer with the default settings
// keeps its records until the cluster is back.
func TestAProducerOutlastsASlowStart(t *testing.T) {
	const (
		headStart = 15 * time.Second
		interval  = 100 * time.Millisecond
	)
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.replicated("orders")
		producer, err := kgo.NewClient(
			kgo.SeedBrokers("n1:9092", "n2:9092", "n3:9092"),
			kgo.Dialer(func(ctx context.Context, _, addr string) (net.Conn, error) {
				return c.Net.Dial(ctx, "client", addr)
			}),
		)
		if err != nil {
			t.Fatal(err)
		}
		defer producer.Close()
		if err := producer.ProduceSync(t.Context(), &kgo.Record{Topic: "orders"}).FirstErr(); err != nil {
			t.Fatal(err)
		}
		first := c.Leader("orders", 0)
		for _, m := range c.Nodes {
			m.Kill()
		}
		var starts sync.WaitGroup
		for _, m := range c.Nodes {
			starts.Go(func() {
				if m != first {
					time.Sleep(headStart)
				}
				if err := m.Open(); err != nil {
					t.Errorf("starting node %d: %v", m.ID, err)
				}
			})
		}
		results := make(chan error, headStart/interval)
		for range cap(results) {
			producer.Produce(t.Context(), &kgo.Record{Topic: "orders"}, func(_ *kgo.Record, err error) {
				results <- err
			})
			time.Sleep(interval)
		}
		starts.Wait()
		for i := range cap(results) {
			if err := <-results; err != nil {
				t.Fatalf("record %d failed: %v", i, err)
			}
		}
	})
}
