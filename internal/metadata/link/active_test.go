package link

import (
	"context"
	"encoding/binary"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/metadata/quorum"
)

// standby is a local controller that is not active.
type standby struct{}

func (standby) Do(context.Context, kmsg.Request, controller.Requester) (kmsg.Response, error) {
	return nil, quorum.ErrNotLeader
}

// silent dials controllers that respond only to ApiVersions, and counts the requests of one key.
func silent(key kmsg.Key, asked *atomic.Int64) Dial {
	return func(context.Context, string, string) (net.Conn, error) {
		here, there := net.Pipe()
		go func() {
			for in := wire.NewFrameReader(there, 1<<20); ; {
				frame, err := in.Next()
				if err != nil {
					return
				}
				switch kmsg.Key(binary.BigEndian.Uint16(frame)) {
				case key:
					asked.Add(1)
				case kmsg.ApiVersions:
					respond(there, frame, supporting(wire.Versions{
						int16(kmsg.Envelope):        {},
						int16(kmsg.CreateTopics):    {Max: 7},
						int16(kmsg.BrokerHeartbeat): {Max: 2},
					}))
				}
			}
		}()
		return here, nil
	}
}

// clients lists both ways to reach an active controller in another process.
var clients = map[string]func(Dial) controllerClient{
	"by a node that is a controller too": func(dial Dial) controllerClient {
		return NewActive(ActiveConfig{
			Local: standby{},
			Leads: func() bool { return false },
			Find:  func() string { return "a:1" },
			Dial:  dial,
			Log:   slog.New(slog.DiscardHandler),
		})
	},
	"by a node that is only a broker": func(dial Dial) controllerClient {
		r := NewRemote(RemoteConfig{Dial: dial, Log: slog.New(slog.DiscardHandler)})
		r.setLeader(leader{1, 1, "a:1"})
		return r
	},
}

type controllerClient interface {
	Controller
	Close()
}

// A slow request is not resent while the same controller is active, because a client would get
// TOPIC_ALREADY_EXISTS for the topic that it just created. Nor is the request resent when the
// heartbeat connection is closed or another client's request times out.
func TestSlowRequestIsNotResent(t *testing.T) {
	for name, open := range clients {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var forwarded atomic.Int64
				c := open(silent(kmsg.Envelope, &forwarded))
				defer c.Close()
				ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
				defer cancel()
				others := make(chan error)
				go func() {
					_, err := c.Do(ctx, kmsg.NewPtrBrokerHeartbeatRequest())
					others <- err
				}()
				go func() {
					hasty, cancel := context.WithTimeout(ctx, 5*time.Second)
					defer cancel()
					_, err := c.Forward(hasty, kmsg.NewPtrCreateTopicsRequest(), controller.Requester{})
					others <- err
				}()
				_, err := c.Forward(ctx, kmsg.NewPtrCreateTopicsRequest(), controller.Requester{})
				if err == nil || <-others == nil || <-others == nil {
					t.Error("an answer came from nowhere")
				}
				if n := forwarded.Load(); n != 2 {
					t.Errorf("two topics were to be created %d times, want once each", n)
				}
			})
		})
	}
}

// late is an active controller that does not respond because its disk is slow.
type late struct{ asked *atomic.Int64 }

func (l late) Do(ctx context.Context, _ kmsg.Request, _ controller.Requester) (kmsg.Response, error) {
	l.asked.Add(1)
	<-ctx.Done()
	return nil, ctx.Err()
}

// A controller with a slow disk receives a heartbeat immediately but responds late. The next
// heartbeat is sent before the session expires.
func TestHeartbeatWithoutResponseIsResent(t *testing.T) {
	beat := func(t *testing.T, open func(*atomic.Int64) controllerClient) {
		synctest.Test(t, func(t *testing.T) {
			var beats atomic.Int64
			c := open(&beats)
			defer c.Close()
			ctx, cancel := context.WithTimeout(t.Context(), controller.FastSessionTimeout)
			defer cancel()
			if _, err := c.Do(ctx, kmsg.NewPtrBrokerHeartbeatRequest()); err == nil {
				t.Error("an answer came from nowhere")
			}
			if n := beats.Load(); n != 2 {
				t.Errorf("%d heartbeats in a session, want 2", n)
			}
		})
	}
	for name, open := range clients {
		t.Run(name, func(t *testing.T) {
			beat(t, func(beats *atomic.Int64) controllerClient { return open(silent(kmsg.BrokerHeartbeat, beats)) })
		})
	}
	t.Run("by the broker of the active controller", func(t *testing.T) {
		beat(t, func(beats *atomic.Int64) controllerClient {
			return NewActive(ActiveConfig{
				Find:  func() string { return "" },
				Local: late{beats},
				Log:   slog.New(slog.DiscardHandler),
			})
		})
	})
}

// A silently dead connection is closed, even if every caller times out before the connection's own
// timeout.
func TestDeadConnectionIsClosedDespiteShortTimeouts(t *testing.T) {
	for name, open := range clients {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var forwarded, dialed atomic.Int64
				dial := silent(kmsg.Envelope, &forwarded)
				c := open(func(ctx context.Context, network, addr string) (net.Conn, error) {
					dialed.Add(1)
					return dial(ctx, network, addr)
				})
				defer c.Close()
				for range 8 {
					ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
					if _, err := c.Forward(ctx, kmsg.NewPtrCreateTopicsRequest(), controller.Requester{}); err == nil {
						t.Error("an answer came from nowhere")
					}
					cancel()
				}
				if n := dialed.Load(); n != 2 {
					t.Errorf("%d connections within 40 s, want 2", n)
				}
			})
		})
	}
}

// On a busy machine a voter may briefly lose track of the leader, and then find that it is
// unchanged. The request must not be resent.
func TestRequestIsNotResentWhileLeaderIsBrieflyUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var forwarded atomic.Int64
		var deaf atomic.Bool
		a := NewActive(ActiveConfig{
			Local: standby{},
			Leads: func() bool { return false },
			Dial:  silent(kmsg.Envelope, &forwarded),
			Log:   slog.New(slog.DiscardHandler),
			Find: func() string {
				if deaf.Load() {
					return ""
				}
				return "a:1"
			},
		})
		defer a.Close()
		time.AfterFunc(time.Second, func() { deaf.Store(true) })
		time.AfterFunc(2*time.Second, func() { deaf.Store(false) })
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		if _, err := a.Forward(ctx, kmsg.NewPtrCreateTopicsRequest(), controller.Requester{}); err == nil {
			t.Error("an answer came from nowhere")
		}
		if n := forwarded.Load(); n != 1 {
			t.Errorf("a topic was to be created %d times, want once", n)
		}
	})
}
