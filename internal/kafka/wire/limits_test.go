package wire

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/test/memnet"
	"ottla.dev/ottla/internal/test/wait"
)

func TestConnectionsBeyondTheTotalWait(t *testing.T) {
	var opened atomic.Int32
	count := func(*Conn) error {
		opened.Add(1)
		return nil
	}
	bubble(
		t,
		Config{Own: NewLimits(LimitsConfig{MaxConns: 2}), Opened: count},
		func(t *testing.T, s *Server, dial func() net.Conn) {
			first := dial()
			dial()
			third := dial()
			send(t, third, frame(0, 0, 3, ""))
			synctest.Wait()
			if n := opened.Load(); n != 2 {
				t.Fatalf("%d connections opened", n)
			}
			first.Close()
			wantResponse(t, third, 3)
			dial() // this connection is still waiting to be accepted when the server stops
			synctest.Wait()
		},
	)
}

func TestPerIPLimitRejectsConnections(t *testing.T) {
	s := serve(t, Config{
		Own: NewLimits(LimitsConfig{MaxConnsPerIP: 5, PerIPOverrides: map[string]int{"127.0.0.1": 2}}),
	})
	ping := func(c net.Conn) {
		if _, err := c.Write(frame(0, 0, 1, "")); err != nil {
			t.Fatal(err)
		}
		if id, _ := response(t, c); id != 1 {
			t.Fatalf("got %d", id)
		}
	}
	first := dial(t, s)
	second := dial(t, s)
	ping(first)
	ping(second)
	wantClosed(t, dial(t, s))
	first.Close()
	wait.Until(t, "the connection's end", func() bool { return len(s.list()) == 1 })
	ping(dial(t, s))
	ping(second)
}

func TestAcceptingKeepsItsPace(t *testing.T) {
	times := make([]time.Duration, 0, 10)
	var mu sync.Mutex
	var begin time.Time
	cfg := Config{Limits: []*Limits{NewLimits(LimitsConfig{MaxConnRate: 2})}, Opened: func(*Conn) error {
		mu.Lock()
		defer mu.Unlock()
		times = append(times, time.Since(begin))
		return nil
	}}
	bubble(t, cfg, func(t *testing.T, s *Server, dial func() net.Conn) {
		begin = time.Now()
		for range 23 {
			dial()
		}
		time.Sleep(time.Minute)
		mu.Lock()
		defer mu.Unlock()
		for i, got := range times { // the first 10 s of quota are available as a burst; see quota.Rate
			if want := time.Duration(max(i-20, 0)) * 500 * time.Millisecond; got != want {
				t.Errorf("connection %d came after %v, expected %v", i, got, want)
			}
		}
		if len(times) != 23 {
			t.Errorf("%d connections came", len(times))
		}
	})
}

func TestHostsThatConnectTooQuicklyAreClosedLater(t *testing.T) {
	seen := 0
	cfg := Config{Connected: func(host string) time.Duration {
		if host != "client" {
			t.Errorf("connection of %q", host)
		}
		if seen++; seen == 2 {
			return 700 * time.Millisecond
		}
		return 0
	}}
	bubble(t, cfg, func(t *testing.T, _ *Server, dial func() net.Conn) {
		good := dial()
		send(t, good, frame(0, 0, 1, ""))
		wantResponse(t, good, 1)
		late := dial()
		begin := time.Now()
		send(t, late, frame(0, 0, 1, "")) // the server never reads it
		wantClosed(t, late)
		if took := time.Since(begin); took != 700*time.Millisecond {
			t.Errorf("closed after %v, expected 700ms", took)
		}
		again := dial()
		send(t, again, frame(0, 0, 2, ""))
		wantResponse(t, again, 2)
	})
}

func TestProtectedListenerEvictsOtherConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		limits := NewLimits(LimitsConfig{MaxConns: 2})
		var why error
		open := func(addr string, protected bool) (dial func() net.Conn, stop func()) {
			l, err := network.Listen(addr)
			if err != nil {
				t.Fatal(err)
			}
			_, stop = start(t, Config{
				Listener:  l,
				Limits:    []*Limits{limits},
				Protected: protected,
				Closed: func(_ *Conn, err error) {
					if errors.Is(err, ErrEvicted) {
						why = err
					}
				},
			})
			return func() net.Conn {
				c, err := network.Dial(context.Background(), "client", addr)
				if err != nil {
					t.Fatal(err)
				}
				return c
			}, stop
		}
		clients, stop := open("server:9092", false)
		defer stop()
		brokers, stop := open("server:9093", true)
		defer stop()
		idle := clients()
		busy := clients()
		time.Sleep(time.Minute)
		send(t, busy, frame(0, 0, 1, ""))
		wantResponse(t, busy, 1)
		broker := brokers()
		send(t, broker, frame(0, 0, 2, ""))
		wantResponse(t, broker, 2)
		wantClosed(t, idle)
		send(t, busy, frame(0, 0, 3, ""))
		wantResponse(t, busy, 3)
		synctest.Wait()
		if why == nil {
			t.Fatal("nobody was evicted")
		}
	})
}

func TestRaisedLimitsLetWaitingConnectionsIn(t *testing.T) {
	limits := NewLimits(LimitsConfig{MaxConns: 1})
	bubble(
		t,
		Config{Limits: []*Limits{limits}, Opened: func(*Conn) error { return nil }},
		func(t *testing.T, s *Server, dial func() net.Conn) {
			dial()
			c := dial()
			send(t, c, frame(0, 0, 1, ""))
			synctest.Wait()
			if n := len(s.list()); n != 1 {
				t.Fatalf("%d connections", n)
			}
			limits.Set(LimitsConfig{MaxConns: 2})
			wantResponse(t, c, 1)
		},
	)
}

func TestLoweredLimitsCloseWhatIsIdle(t *testing.T) {
	shared := NewLimits(LimitsConfig{})
	own := NewLimits(LimitsConfig{})
	bubble(t, Config{Own: own, Limits: []*Limits{shared}}, func(t *testing.T, s *Server, dial func() net.Conn) {
		_ = dial()
		_ = dial()
		busy := dial()
		time.Sleep(time.Minute)
		send(t, busy, frame(0, 0, 1, ""))
		wantResponse(t, busy, 1)
		own.Set(LimitsConfig{MaxConns: 1}) // a per-listener limit applies only to new connections
		synctest.Wait()
		if n := len(s.list()); n != 3 {
			t.Errorf("%d connections under a new limit of the listener's own", n)
		}
		shared.Set(LimitsConfig{MaxConns: 1})
		synctest.Wait()
		if n := len(s.list()); n != 1 {
			t.Fatalf("%d connections under a new limit of 1", n)
		}
		send(t, busy, frame(0, 0, 2, ""))
		wantResponse(t, busy, 2)
	})
}

// The inter-broker listener is exempt only from shared limits. Its own limit applies as for any
// listener.
func TestTheBrokersListenerKeepsItsOwnLimit(t *testing.T) {
	own := NewLimits(LimitsConfig{MaxConns: 1})
	bubble(
		t,
		Config{Own: own, Limits: []*Limits{NewLimits(LimitsConfig{})}, Protected: true},
		func(t *testing.T, s *Server, dial func() net.Conn) {
			first := dial()
			second := dial()
			synctest.Wait()
			if n := len(s.list()); n != 1 {
				t.Errorf("%d connections", n)
			}
			first.Close()
			send(t, second, frame(0, 0, 1, ""))
			wantResponse(t, second, 1)
		},
	)
}

func TestAFailedListenerEndsServe(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := NewServer(Config{Listener: l, Handler: handlerFunc(echo)})
	l.Close()
	if err := s.Serve(context.Background()); !errors.Is(err, net.ErrClosed) {
		t.Fatalf("got %v", err)
	}
}
