package link

import (
	"context"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/test/wait"
)

// cluster fakes the controller, its log and the broker for a Link. Every request appends a record.
// The first registration is forgotten once the broker is loaded.
type cluster struct {
	end       atomic.Int64 // end offset of the metadata log
	committed atomic.Int64 // the remote active controller's high watermark
	more      chan struct{}
	epoch     atomic.Int64 // the last epoch passed to SetEpoch
	loaded    atomic.Bool
	applied   atomic.Int64
}

func (c *cluster) Forward(ctx context.Context, req kmsg.Request, _ controller.Requester) (kmsg.Response, error) {
	return c.Do(ctx, req)
}

func (c *cluster) Do(_ context.Context, req kmsg.Request) (kmsg.Response, error) {
	switch req := req.(type) {
	case *kmsg.BrokerRegistrationRequest:
		resp := kmsg.NewPtrBrokerRegistrationResponse()
		resp.BrokerEpoch = c.end.Add(1) - 1
		c.notify()
		return resp, nil
	case *kmsg.BrokerHeartbeatRequest:
		resp := kmsg.NewPtrBrokerHeartbeatResponse()
		if req.BrokerEpoch == 0 && c.loaded.Load() {
			resp.ErrorCode = kerr.StaleBrokerEpoch.Code
		} else {
			c.end.Add(1) // append a record
			c.notify()
		}
		return resp, nil
	}
	return nil, kerr.UnsupportedVersion
}

func (c *cluster) Committed(context.Context) (model.Offset, error) {
	return model.Offset(c.committed.Load()), nil
}

func (c *cluster) notify() {
	select {
	case c.more <- struct{}{}:
	default:
	}
}

func (c *cluster) HighWatermark() model.Offset { return model.Offset(c.end.Load()) }

func (c *cluster) Wait(ctx context.Context, from model.Offset) error {
	for c.HighWatermark() <= from {
		select {
		case <-c.more:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

func (c *cluster) Next(img *image.Image, _ int64) (*image.Image, *image.Delta, error) {
	return img.Apply(img.Offset()+1, 1, []record.Metadata{record.NewNoOpRecord()})
}

func (c *cluster) SetEpoch(e model.BrokerEpoch) { c.epoch.Store(int64(e)) }
func (c *cluster) Load(*image.Image) error {
	c.loaded.Store(true)
	return nil
}
func (c *cluster) Apply(*image.Image, *image.Delta) { c.applied.Add(1) }

func (c *cluster) UsableLogDirs() []model.UUID   { return []model.UUID{{1: 1}} }
func (c *cluster) FailedLogDirs() []model.UUID   { return nil }
func (c *cluster) CordonedLogDirs() []model.UUID { return nil }

func (c *cluster) ImpairedLogDirs() controller.Impairments { return nil }

// A broker that re-registers receives its new epoch. Requests with the old one would be rejected.
func TestRegisteringAgainGivesTheBrokerItsNewEpoch(t *testing.T) {
	c := &cluster{more: make(chan struct{}, 1)}
	l := New(Config{
		Registration: kmsg.NewPtrBrokerRegistrationRequest(), LogDirs: c, Controller: c, Source: c, Follower: c,
		Heartbeat: time.Millisecond, RegisterTimeout: time.Minute, Log: slog.New(slog.DiscardHandler),
	})
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- l.Run(ctx) }()
	registered := func() bool { return c.epoch.Load() != 0 }
	if err := wait.Poll(ctx, wait.Limit, wait.True(registered)); err != nil {
		t.Errorf("no epoch: the log ends at %d, %d steps: %v", c.end.Load(), c.applied.Load(), err)
	}
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}

// A remote active controller confirms a topic creation before this node has applied it. The client
// must still find the topic on this node.
func TestABrokerCatchesUpWithWhatAnotherNodeHasDecided(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{}
		c.end.Store(3)
		c.committed.Store(5)
		l := New(Config{Controller: c, Source: c, Follower: c})
		l.updateAndNotify(func() { l.at = 2 })
		caught := make(chan error, 1)
		go func() { caught <- l.WaitCaughtUp(t.Context()) }()
		synctest.Wait()
		if len(caught) > 0 {
			t.Fatalf("caught up at offset 2, but 4 is committed: %v", <-caught)
		}
		l.updateAndNotify(func() { l.at = 4 })
		if err := <-caught; err != nil {
			t.Fatal(err)
		}
	})
}

// When a restarted controller becomes active again at its old address, requests sent to the
// previous incarnation are resent, but requests sent since the restart are not.
func TestRequestIsNotResentToReelectedLeader(t *testing.T) {
	r := NewRemote(RemoteConfig{Log: slog.New(slog.DiscardHandler)})
	defer r.Close()
	ask := func() *wire.Client {
		here, there := net.Pipe()
		t.Cleanup(func() { _ = there.Close() })
		return wire.NewClient(here, wire.ClientConfig{})
	}
	r.setLeader(leader{1, 1, "a:1"})
	r.requests.client = ask()
	r.requests.suspect = r.requests.client // simulate a failure of the fetch connection
	r.setLeader(leader{1, 2, "a:1"})
	if r.requests.client != nil {
		t.Fatal("what was sent to the life before is still waited for")
	}
	back := ask()
	r.requests.client = back
	r.setLeader(leader{1, 3, "a:1"})
	if r.requests.client != back {
		t.Fatal("what was sent since is sent again")
	}
	r.setLeader(leader{2, 4, "b:1"})
	if r.requests.client != nil {
		t.Fatal("who leads no more is still asked")
	}
}
