package link

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/sys/retry"
)

// A node with both roles must send its broker's heartbeats and requests to whichever controller is active. Say that is
// node 1, which freezes while a heartbeat is in flight, and node 2 is elected. If the broker waited for node 1's
// response, node 2 would fence it. The local controller takes part in Raft and learns of the election at once, so
// Active uses it to find the leader, cancels the attempt and resends the request.

// Local is the controller in this process.
type Local interface {
	Do(ctx context.Context, req kmsg.Request, requester controller.Requester) (kmsg.Response, error)
}

// LocalListener is this process's controller listener, called directly instead of over the network.
// It authorizes and handles the client requests that the broker forwards.
type LocalListener interface {
	// Forward is called only while this process's controller is active.
	Forward(ctx context.Context, req kmsg.Request, requester controller.Requester) (kmsg.Response, error)
}

// ActiveConfig configures an Active.
type ActiveConfig struct {
	Local Local
	// Leads reports whether this process's controller is currently believed to be active. Listener
	// returns its listener.
	Leads    func() bool
	Listener func() LocalListener
	// Find returns the last known address of the active controller, or "" if it is unknown.
	Find     func() string
	Dial     func(ctx context.Context, network, addr string) (net.Conn, error)
	Timeouts quorum.Timeouts
	Log      *slog.Logger
}

// Active sends requests to the active controller from a node that is itself a controller. The
// active controller may be in this process or on another node, and Active follows it across
// failovers. A request without a response is resent until its context is done. As with Kafka's
// forwarding, the first attempt may have taken effect. A broker-only node uses a Remote instead.
type Active struct {
	cfg   ActiveConfig
	conns *wire.Conns
	// heartbeats holds separate connections for heartbeats. The session would expire while they are
	// queued behind a request that waits for the controller's disk.
	heartbeats *wire.Conns
	// forwards holds separate connections for forwarded client requests. They may take longer than
	// the timeout of this node's own requests, and a timeout closes the connection for all requests
	// on it.
	forwards   *wire.Conns
	negotiator *wire.Negotiator
}

// NewActive returns a new Active.
func NewActive(cfg ActiveConfig) *Active {
	client := clientConfig(cfg.Log)
	return &Active{
		cfg:        cfg,
		conns:      wire.NewConns(cfg.Dial, client),
		heartbeats: wire.NewConns(cfg.Dial, client),
		forwards:   wire.NewConns(cfg.Dial, client),
		negotiator: client.Negotiator,
	}
}

// Versions returns the API versions of the controller that was connected last, or nil if there
// was none or this node is the active controller.
func (a *Active) Versions() wire.Versions {
	if a.cfg.Leads() {
		return nil
	}
	return a.negotiator.Latest()
}

const (
	// attemptTimeout limits the wait for one controller, which may have failed silently and been
	// replaced.
	attemptTimeout = 2 * time.Second
	// forwardTimeout is the limit for forwarded client requests, Kafka's request.timeout.ms. It is
	// longer because they can be slow, and a resent CreateTopics would fail with
	// TOPIC_ALREADY_EXISTS.
	forwardTimeout = 30 * time.Second

	minPause = 10 * time.Millisecond
	maxPause = 200 * time.Millisecond
)

// Do sends a request to the active controller, and retries until it gets a response or ctx is done.
func (a *Active) Do(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	return a.retry(ctx, req, a.once)
}

// Forward is like Do, on behalf of a client.
func (a *Active) Forward(ctx context.Context, req kmsg.Request, requester controller.Requester) (kmsg.Response, error) {
	return a.retry(ctx, req, func(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
		if !a.cfg.Leads() {
			resp, err := a.sendRemote(ctx, a.forwards, wrapEnvelope(req, requester),
				max(forwardTimeout, a.cfg.Timeouts.Forward))
			if err != nil {
				return nil, err
			}
			return unwrapEnvelope(req, resp.(*kmsg.EnvelopeResponse))
		}
		resp, err := a.cfg.Listener().Forward(ctx, req, requester)
		if err == nil && IsNotController(resp) {
			return nil, kerr.NotController
		}
		return resp, err
	})
}

// Committed implements Controller. If the local controller is active, the local log already has a
// change by the time its response is released.
func (a *Active) Committed(ctx context.Context) (model.Offset, error) {
	if a.cfg.Leads() {
		return model.NoOffset, nil
	}
	return committed(ctx, a.Do, a.cfg.Timeouts)
}

// retry calls once repeatedly, until it returns a response or a permanent error, or ctx is done.
func (a *Active) retry(
	ctx context.Context, req kmsg.Request, once func(context.Context, kmsg.Request) (kmsg.Response, error),
) (resp kmsg.Response, err error) {
	for attempt := range retry.Doubling(minPause, maxPause).Loop(ctx) {
		resp, err = once(ctx, req)
		if err == nil || isMismatch(err) || errors.Is(err, errEnvelope) || errors.Is(err, quorum.ErrClosed) ||
			errors.Is(err, quorum.ErrBusy) {
			return resp, err
		}
		if ctx.Err() == nil {
			a.cfg.Log.Debug("request to the active controller failed; retrying",
				"request", kmsg.NameForKey(req.Key()), "error", err)
		}
		attempt.SetPause(max(attempt.Pause(), a.cfg.Timeouts.Backoff))
	}
	return nil, fmt.Errorf("sending a request to the active controller: %w", errors.Join(ctx.Err(), err))
}

// once makes one attempt to send one of this node's own requests.
func (a *Active) once(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	// If another controller is known to be active, skip the local one, which its disk may block.
	if a.cfg.Find() == "" {
		resp, err := a.sendLocal(ctx, req)
		if !errors.Is(err, quorum.ErrNotLeader) {
			return resp, err
		}
	}
	conns := a.conns
	if isHeartbeat(req) {
		conns = a.heartbeats
	}
	return a.sendRemote(ctx, conns, req, max(attemptTimeout, a.cfg.Timeouts.Connect, a.cfg.Timeouts.Request))
}

// sendLocal passes a request to the controller in this process. A heartbeat's attempt ends when
// another controller becomes active.
func (a *Active) sendLocal(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	if isHeartbeat(req) {
		limited, cancel := context.WithTimeout(ctx, attemptTimeout)
		defer cancel()
		ctx = limited
		// Start watching only if the response is late, so that a normal heartbeat needs no goroutine.
		watcher := time.AfterFunc(leaderPollInterval, func() { a.watch(limited, cancel, "") })
		defer watcher.Stop()
	}
	return a.cfg.Local.Do(ctx, req, controller.Requester{Local: true})
}

// isHeartbeat reports whether a request is a BrokerHeartbeat. The controller renews the session
// immediately, but responds only after all earlier changes are on disk, which can take longer than
// a session. So a heartbeat is resent after attemptTimeout.
func isHeartbeat(req kmsg.Request) bool { return req.Key() == int16(kmsg.BrokerHeartbeat) }

// sendRemote sends a request to the active controller on another node, and waits at most limit for
// the response.
func (a *Active) sendRemote(
	ctx context.Context, conns *wire.Conns, req kmsg.Request, limit time.Duration,
) (kmsg.Response, error) {
	addr := a.cfg.Find()
	if addr == "" {
		return nil, errors.New("no active controller is known")
	}
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	go a.watch(limited, cancel, addr)
	client, err := conns.Get(limited, addr)
	if err != nil {
		return nil, err
	}
	resp, err := send(limited, client, req)
	if err != nil {
		if !isMismatch(err) && shouldClose(ctx, client, limit) {
			conns.Drop(addr, client)
		}
		return nil, err
	}
	if IsNotController(resp) {
		return nil, kerr.NotController
	}
	return resp, nil
}

// shouldClose reports whether to close a connection after a request on it failed or timed out. If
// only the caller's ctx expired, the connection stays open, because closing it would make other
// callers resend their requests.
func shouldClose(ctx context.Context, c *wire.Client, limit time.Duration) bool {
	return ctx.Err() == nil || c.PendingFor() >= limit
}

// leaderPollInterval is how often watch checks that a request's destination is still the active
// controller.
const leaderPollInterval = 50 * time.Millisecond

// watch cancels an attempt when another controller becomes active. Otherwise a silent controller
// could delay a heartbeat until this broker is fenced. It does not cancel while the leader is
// merely unknown, because the same controller may still be active and handle the request.
func (a *Active) watch(ctx context.Context, cancel context.CancelFunc, addr string) {
	tick := time.NewTicker(leaderPollInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			if now := a.cfg.Find(); now != addr && (now != "" || a.cfg.Leads()) {
				cancel()
				return
			}
		}
	}
}

// Close closes the connections.
func (a *Active) Close() {
	a.conns.Close()
	a.heartbeats.Close()
	a.forwards.Close()
}
