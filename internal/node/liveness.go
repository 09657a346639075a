package node

import (
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/link"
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

	probeDialTimeout = 2 * time.Second
)

// watchBrokers monitors the other brokers while this node is the active controller.
func (n *Node) watchBrokers(ctx context.Context) error {
	watched := make(map[model.NodeID]*watch)
	defer func() {
		for _, w := range watched {
			w.stop()
		}
	}()
	for ctx.Err() == nil {
		img := n.quorum.Metadata().Image()
		wanted := make(map[model.NodeID]*image.Broker)
		if n.quorum.Status().Active {
			for b := range img.Brokers() {
				if !b.Fenced && b.ID != n.cfg.Settings.NodeID() {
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
				w := &watch{n: n, broker: b, stop: stop}
				watched[id] = w
				n.runs.Go(func() { w.run(watchCtx) })
			}
		}
		n.awaitBrokers(ctx, img)
	}
	return nil
}

// awaitBrokers waits until the set of brokers to monitor may have changed. With several voters it
// polls, because the active controller can change. A single active voter only has to wait for new
// metadata.
func (n *Node) awaitBrokers(ctx context.Context, seen *image.Image) {
	if s := n.quorum.Status(); !s.Active || len(s.Voters) > 1 {
		_ = retry.Sleep(ctx, watchEvery)
		return
	}
	_ = n.quorum.Metadata().Wait(ctx, seen.Offset()+1) // fails only when ctx ends
}

// watch monitors one incarnation of a broker.
type watch struct {
	n      *Node
	broker *image.Broker
	stop   context.CancelFunc
}

func (w *watch) run(ctx context.Context) {
	ep, ok := w.broker.Endpoint(w.n.cfg.Settings.InterBroker())
	if !ok {
		return
	}
	refused := 0
	for ctx.Err() == nil {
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
			_ = retry.Sleep(ctx, watchEvery)
			continue
		}
		_ = retry.Sleep(ctx, refusedPause)
	}
}

// hold connects and blocks until the connection breaks. It returns an error only if it cannot
// connect.
func (w *watch) hold(ctx context.Context, addr string) error {
	limited, cancel := context.WithTimeout(ctx, probeDialTimeout)
	defer cancel()
	dial := link.Dial(w.n.cfg.Dial)
	if w.n.cfg.Settings.IsBroker() { // a dedicated controller has no inter-broker credentials, and needs none to detect a broken connection
		dial = w.n.dialBrokers()
	}
	conn, err := dial(limited, "tcp", addr)
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	defer conn.Close()
	_, _ = conn.Read(make([]byte, 1)) // the broker sends nothing, so Read returns when the connection breaks
	return nil
}

func (w *watch) report(ctx context.Context) {
	req := &controller.BrokerGone{BrokerHeartbeatRequest: kmsg.NewPtrBrokerHeartbeatRequest()}
	req.BrokerID = int32(w.broker.ID)
	req.BrokerEpoch = int64(w.broker.Epoch)
	resp, err := w.n.quorum.Do(ctx, req, controller.Requester{Local: true})
	if err == nil && resp.(*kmsg.BrokerHeartbeatResponse).IsFenced {
		w.n.log(nodeLogger).Info("fenced a broker whose address refuses connections", "broker", w.broker.ID)
	}
}
