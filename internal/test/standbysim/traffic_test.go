package standbysim

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/standbyctl"
	"ottla.dev/ottla/internal/node"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/seed"
	"ottla.dev/ottla/internal/test/suite"
)

// TestFailbackTraffic checks M10, with all bytes that the brokers of the former source receive from the other cluster.
func TestFailbackTraffic(t *testing.T) {
	suite.Slow(t)
	for _, s := range seed.Each(1) {
		t.Run(fmt.Sprint("seed ", s), func(t *testing.T) { simulate(t, s, map[string]int{}, (*world).measureFailback) })
	}
}

func (w *world) measureFailback() {
	const (
		records    = 1000
		recordSize = 16 << 10
	)
	fill := func(s *site, count int) {
		client := s.client()
		defer client.Close()
		w.awaitProducerID(client)
		var all []*kgo.Record
		for range count {
			all = append(all, newRecord(pick(w, s.partitions(events)...), "", strings.Repeat("x", recordSize)))
		}
		if err := w.send(w.ctx, s, client, nil, all...); err != nil {
			w.fatal("writing: %v", err)
		}
	}
	w.kinds[events] = topicKind{}
	received := w.source.countReceived()
	w.start()
	fill(w.source, records)
	w.create()
	w.audit()
	w.failOver()
	fill(w.source, records/100)
	w.recoverSource()
	run := func(ctx context.Context, p *standbyctl.Pair) error {
		_, err := p.Failback(ctx, standbyctl.FailbackRequest{NoSwitch: true, Saver: &saver{}, Execute: true})
		return err
	}
	w.take(step{name: failback, standby: w.source, requests: 1, run: run}, 0)
	percent := 100 * float64(received.Load()) / (records * recordSize)
	w.t.Logf("with 1 %% new records, the failback has copied %.2f %%", percent)
	if percent < 1 || percent >= 2 {
		w.violation("M10: the failback has copied %.2f %% of the bytes", percent)
	}
	w.audit()
}

// countReceived returns the number of bytes that the standby services of a cluster read from their source.
func (s *site) countReceived() *atomic.Int64 {
	received := new(atomic.Int64)
	start := s.Companion
	s.Companion = func(n *memcluster.Node, cfg node.Config) func() {
		dial := cfg.Dial
		cfg.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := dial(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			return countedConn{conn, received}, nil
		}
		return start(n, cfg)
	}
	return received
}

type countedConn struct {
	net.Conn
	received *atomic.Int64
}

func (c countedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.received.Add(int64(n))
	return n, err
}
