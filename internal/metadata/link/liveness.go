package link

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/sys/retry"
)

// The active controller keeps a connection to every other unfenced broker. When a broker's process
// dies, the connection breaks and new connections are refused. That proves that the broker is down,
// so its leaderships move immediately. Silence proves nothing: a network partition or a paused or
// slow process is left to the heartbeat session timeout.

const (
	// watchEvery is how often the node checks whether it is the active controller, and the pause
	// after reporting a broker as down.
	watchEvery = 100 * time.Millisecond
	// A broker is considered down after this many consecutive refused connections, this far apart.
	refusals     = 2
	refusedPause = 60 * time.Millisecond

	watchDialTimeout = 2 * time.Second
)

// Liveness reports dead brokers to a controller's quorum.
type Liveness struct {
	Quorum   *quorum.Quorum
	Self     model.NodeID
	Listener string // the inter-broker listener
	Dial     Dial
	Log      *slog.Logger
}

// Run monitors the other brokers while this node is the active controller.
func (l Liveness) Run(ctx context.Context) error {
	watched := make(map[model.NodeID]*watchedBroker)
	var running sync.WaitGroup
	defer running.Wait()
	defer func() {
		for _, w := range watched {
			w.stop()
		}
	}()
	for ctx.Err() == nil {
		img := l.Quorum.Metadata().Image()
		wanted := make(map[model.NodeID]*image.Broker)
		if l.Quorum.Status().Active {
			for b := range img.Brokers() {
				if !b.Fenced && b.ID != l.Self {
					wanted[b.ID] = b
				}
			}
		}
		for id, w := range watched {
			if b := wanted[id]; b == nil || b.Epoch != w.broker.Epoch {
				w.stop()
				delete(watched, id)
			}
		}
		for id, b := range wanted {
			if watched[id] == nil {
				watchCtx, stop := context.WithCancel(ctx)
				w := &watchedBroker{Liveness: l, broker: b, stop: stop}
				watched[id] = w
				running.Go(func() { w.run(watchCtx) })
			}
		}
		l.awaitBrokers(ctx, img)
	}
	return nil
}

// awaitBrokers waits until the set of brokers to monitor may have changed. With several voters it
// polls, because the active controller can change. A single active voter only has to wait for new
// metadata.
func (l Liveness) awaitBrokers(ctx context.Context, seen *image.Image) {
	if s := l.Quorum.Status(); !s.Active || len(s.Voters) > 1 {
		_ = retry.Sleep(ctx, watchEvery)
		return
	}
	_ = l.Quorum.Metadata().Wait(ctx, seen.Offset()+1) // fails only when ctx ends
}

// watchedBroker monitors one incarnation of a broker.
type watchedBroker struct {
	Liveness
	broker *image.Broker
	stop   context.CancelFunc
}

func (w *watchedBroker) run(ctx context.Context) {
	ep, ok := w.broker.Endpoint(w.Listener)
	if !ok {
		return
	}
	refused := 0
	for attempt := range retry.Every(refusedPause).Loop(ctx) {
		err := w.hold(ctx, ep.Address())
		switch {
		case errors.Is(err, syscall.ECONNREFUSED):
			refused++
		default:
			refused = 0
		}
		if refused >= refusals {
			w.report(ctx)
			refused = 0
			attempt.SetPause(watchEvery)
		}
	}
}

// hold connects and blocks until the connection breaks. It returns an error only if it cannot
// connect.
func (w *watchedBroker) hold(ctx context.Context, addr string) error {
	limited, cancel := context.WithTimeout(ctx, watchDialTimeout)
	defer cancel()
	conn, err := w.Dial(limited, "tcp", addr)
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	defer conn.Close()
	_, _ = conn.Read(make([]byte, 1)) // the broker sends nothing, so Read returns when the connection breaks
	return nil
}

func (w *watchedBroker) report(ctx context.Context) {
	req := &controller.BrokerGone{BrokerHeartbeatRequest: kmsg.NewPtrBrokerHeartbeatRequest()}
	req.BrokerID = int32(w.broker.ID)
	req.BrokerEpoch = int64(w.broker.Epoch)
	resp, err := w.Quorum.Do(ctx, req, controller.Requester{Local: true})
	if err == nil && resp.(*kmsg.BrokerHeartbeatResponse).IsFenced {
		w.Log.Info("fenced a broker whose address refuses connections", "broker", w.broker.ID)
	}
}
