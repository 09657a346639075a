package host

import (
	"bytes"
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/test/memcluster"
)

// requestCount counts the requests of clients.
type requestCount struct{ atomic.Int64 }

// OnBrokerWrite implements kgo.HookBrokerWrite.
func (n *requestCount) OnBrokerWrite(kgo.BrokerMetadata, int16, int, time.Duration, time.Duration, error) {
	n.Add(1)
}

// watchOutside returns the watch of a service in its own process, whose topic is "state".
func watchOutside(c *memcluster.Cluster, more ...kgo.Opt) *pauseWatch {
	c.CreateTopic("state", 1, nil)
	return &pauseWatch{topics: []string{"state"}, options: func() ([]kgo.Opt, error) {
		dialer := kgo.Dialer(c.Net.Dialer(memcluster.ClientHost))
		return append([]kgo.Opt{kgo.SeedBrokers(c.Nodes[0].BrokerAddr()), dialer}, more...), nil
	}}
}

// The time of these tests is fake.

func TestARunningServiceRarelyAsksAndNoticesAPauseAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.Start(t, 1, nil)
		var requests requestCount
		w := watchOutside(c, kgo.WithHooks(&requests))
		var pause standbyop.Pause
		for _, readOnly := range []bool{true, false} {
			const quiet = 10*time.Minute + 10*time.Second
			changed := make(chan struct{})
			time.AfterFunc(quiet, func() {
				defer close(changed)
				req := standbyop.ReadOnlyRequest{Topics: w.topics, ReadOnly: readOnly}
				if _, err := operation.Call[struct{}](t.Context(), c.Client(), standbyop.SetReadOnly, req); err != nil {
					t.Error(err)
				}
			})
			began := time.Now()
			w.awaitChange(t.Context(), pause)
			if late := time.Since(began) - quiet; late < 0 || late > 2*time.Second {
				t.Errorf("read-only=%v was noticed after %v", readOnly, late)
			}
			if n := requests.Load(); readOnly && n > 30 {
				t.Errorf("%d requests in %v", n, quiet)
			}
			<-changed
			pause = standbyop.StatesIn(c.Running().Image(), w.topics).Pause(w.topics)
		}
	})
}

// withoutStandbys makes a broker respond like one that lacks the operation.
type withoutStandbys struct{ net.Conn }

func (c withoutStandbys) Write(p []byte) (int, error) {
	return c.Conn.Write(bytes.ReplaceAll(p, []byte(standbyop.States), bytes.ToUpper([]byte(standbyop.States))))
}

func TestAServiceRarelyAsksAClusterThatCannotHaveStandbys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.Start(t, 1, nil)
		dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
			conn, err := c.Net.Dial(ctx, memcluster.ClientHost, addr)
			return withoutStandbys{conn}, err
		}
		var requests requestCount
		w := watchOutside(c, kgo.WithHooks(&requests), kgo.Dialer(dial))
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		if w.awaitChange(ctx, standbyop.Pause{}) || requests.Load() > 30 {
			t.Errorf("a pause, or %d requests in ten minutes", requests.Load())
		}
	})
}
