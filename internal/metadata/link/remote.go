package link

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"reflect"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/sys/retry"
)

// A node that is only a broker knows some controller addresses from its configuration, but not which controller is
// active. Say it sends its first Fetch to controller 1, a follower. The error response names controller 2 as the
// leader, so the next Fetch goes there, and so do the heartbeats and requests that were waiting for a leader. If
// controller 2 falls silent, the fetches go round the configured addresses until one names a successor. Do and Forward
// therefore work only while a quorum.Replica keeps calling Fetch.

// Remote connects a broker to controllers in other processes. As in Kafka, it discovers the leader
// by fetching the metadata log, because every Fetch response identifies the leader. Other requests
// use separate connections, so that they do not wait behind a long poll. While no leader is known,
// it tries the bootstrap servers in turn.
//
// Remote implements Controller and quorum.Upstream.
type Remote struct {
	cfg    RemoteConfig
	client wire.ClientConfig

	// These fields are owned by the fetching goroutine.
	fetches    *wire.Client
	addr       string // address of the fetches connection
	nextServer int    // index of the next bootstrap server
	lost       string // address of an unreachable leader, until it responds or the leader changes

	mu         sync.Mutex
	leader     leader
	versions   wire.Versions // of the leader that served the latest fetch
	heartbeats leaderConn    // a dedicated connection, so that heartbeats are never queued
	requests   leaderConn    // the broker's other requests
	// forwards carries forwarded client requests. They may take longer than the timeout of this
	// broker's own requests, and a timeout closes the connection for all requests on it.
	forwards leaderConn
	changed  chan struct{} // closed and replaced when leader changes
}

// leaderConn is a connection to the leader, guarded by Remote.mu.
type leaderConn struct {
	client  *wire.Client // nil before the first request
	suspect *wire.Client // the value of client when the fetch connection last failed
}

// drop closes the connection. Requests in flight on it are resent.
func (l *leaderConn) drop() {
	if l.client != nil {
		l.client.Close()
		l.client = nil
	}
}

// leader identifies the quorum's leader. The zero value means that none is known.
type leader struct {
	id    model.NodeID
	epoch int32
	addr  string // "" if no leader is known
}

// RemoteConfig configures a Remote.
type RemoteConfig struct {
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
	// Servers lists the bootstrap controllers as host:port. It must not be empty.
	Servers []string
	// Logged, if not nil, returns the voters in the node's copy of the metadata log. They are tried after Servers,
	// which may be outdated.
	Logged      func() []quorum.Voter
	NodeID      model.NodeID
	ClusterID   model.ClusterID
	DirectoryID model.UUID // directory ID of metadata.log.dir
	Timeouts    quorum.Timeouts
	Log         *slog.Logger
	// Voter is set during a migration if the node is a voter in Apache Kafka's quorum, so that its fetches count
	// towards commits. The requests then use the Voter's durable epoch, which never decreases.
	Voter *quorum.Witness
}

const (
	observerWait = 500     // maximum fetch wait in ms, as in Kafka
	observerMax  = 8 << 20 // maximum fetch size in bytes, as in Kafka
	retryPause   = 50 * time.Millisecond
	dialTimeout  = 2 * time.Second
	// requestTimeout is how long to wait for a response before closing the connection.
	requestTimeout = 10 * time.Second
	// fetchTimeout is Kafka's controller.quorum.fetch.timeout.ms. A leader that has not responded
	// to a fetch by then may have failed and been replaced.
	fetchTimeout = 2 * time.Second
)

// NewRemote returns a Remote with no known leader.
func NewRemote(cfg RemoteConfig) *Remote {
	return &Remote{cfg: cfg, client: clientConfig(cfg.Log), changed: make(chan struct{})}
}

// clientConfig returns the configuration for connections to controllers.
func clientConfig(log *slog.Logger) wire.ClientConfig {
	return wire.ClientConfig{ClientID: "ottla-broker", Negotiator: wire.NewNegotiator(log)}
}

// Versions returns the API versions of the latest leader, or nil. The other controllers' versions do not count, because
// during a migration some controllers run Apache Kafka and others Ottla.
func (r *Remote) Versions() wire.Versions {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.versions
}

// Close closes the connections. It must not be called during a fetch.
func (r *Remote) Close() {
	r.dropFetches()
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, lc := range r.conns() {
		lc.drop()
	}
}

func (r *Remote) conns() []*leaderConn { return []*leaderConn{&r.heartbeats, &r.requests, &r.forwards} }

// ClusterID requests the cluster ID from each controller in turn, until one responds or ctx is
// done.
func ClusterID(
	ctx context.Context,
	dial func(ctx context.Context, network, addr string) (net.Conn, error),
	servers []string,
	t quorum.Timeouts,
) (model.ClusterID, error) {
	var last error
	for range retry.Doubling(retryPause, time.Second).Loop(ctx) {
		for _, addr := range servers {
			limited, cancel := context.WithTimeout(ctx, max(dialTimeout, t.Connect+t.Request))
			id, err := requestClusterID(limited, dial, addr)
			cancel()
			if err == nil {
				return id, nil
			}
			if isMismatch(err) {
				return "", fmt.Errorf("controller.quorum.bootstrap.servers: requesting the cluster ID: %w", err)
			}
			last = err
		}
	}
	return "", fmt.Errorf("controller.quorum.bootstrap.servers: requesting the cluster ID: %w",
		errors.Join(last, ctx.Err()))
}

func requestClusterID(
	ctx context.Context, dial func(ctx context.Context, network, addr string) (net.Conn, error), addr string,
) (model.ClusterID, error) {
	c, err := wire.Dial(ctx, dial, addr, clientConfig(nil))
	if err != nil {
		return "", err
	}
	defer c.Close()
	req := kmsg.NewPtrDescribeClusterRequest()
	req.SetVersion(1)
	req.EndpointType = 2 // controllers
	resp, err := c.Do(ctx, req)
	if err != nil {
		return "", err
	}
	d := resp.(*kmsg.DescribeClusterResponse)
	if err := kerr.ErrorForCode(d.ErrorCode); err != nil {
		return "", fmt.Errorf("%s: %w", addr, err)
	}
	return model.ClusterID(d.ClusterID), nil
}

// Do sends a request to the active controller, and retries until it gets a response or ctx is done.
// As in Kafka, a request is resent if its connection breaks, so it may be handled twice.
func (r *Remote) Do(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	if isHeartbeat(req) {
		return r.retry(ctx, &r.heartbeats, req, max(attemptTimeout, r.cfg.Timeouts.Request))
	}
	return r.retry(ctx, &r.requests, req, max(requestTimeout, r.cfg.Timeouts.Request))
}

// retry sends a request on a connection until it gets a response. It closes the connection if a
// response takes longer than limit.
func (r *Remote) retry(
	ctx context.Context, lc *leaderConn, req kmsg.Request, limit time.Duration,
) (kmsg.Response, error) {
	var last error
	for range retry.Every(max(retryPause, r.cfg.Timeouts.Backoff)).Loop(ctx) {
		c, err := r.connect(ctx, lc)
		if err == nil {
			var resp kmsg.Response
			reqCtx, cancel := context.WithTimeout(ctx, limit)
			resp, err = send(reqCtx, c, req)
			cancel()
			if err == nil && !IsNotController(resp) || isMismatch(err) {
				return resp, err
			}
			if shouldClose(ctx, c, limit) {
				r.hangUp(lc, c)
			}
		}
		last = err
	}
	return nil, fmt.Errorf("sending a request to the active controller: %w", errors.Join(last, ctx.Err()))
}

// Forward is like Do, on behalf of a client.
func (r *Remote) Forward(ctx context.Context, req kmsg.Request, requester controller.Requester) (kmsg.Response, error) {
	resp, err := r.retry(ctx, &r.forwards, wrapEnvelope(req, requester), max(forwardTimeout, r.cfg.Timeouts.Forward))
	if err != nil {
		return nil, err
	}
	return unwrapEnvelope(req, resp.(*kmsg.EnvelopeResponse))
}

// Committed implements Controller.
func (r *Remote) Committed(ctx context.Context) (model.Offset, error) {
	return committed(ctx, r.Do, r.cfg.Timeouts)
}

// connect returns a connection to the leader, waiting until a leader is known.
func (r *Remote) connect(ctx context.Context, lc *leaderConn) (*wire.Client, error) {
	for {
		r.mu.Lock()
		c := lc.client
		l := r.leader
		changed := r.changed
		r.mu.Unlock()
		if c != nil {
			return c, nil
		}
		if l.addr == "" {
			select {
			case <-changed:
				continue
			case <-ctx.Done():
				return nil, errors.New("no leader of the quorum is known")
			}
		}
		dialing, cancel := context.WithTimeout(ctx, max(dialTimeout, r.cfg.Timeouts.Connect))
		go func() { // stop dialing if the leader changes
			select {
			case <-changed:
				cancel()
			case <-dialing.Done():
			}
		}()
		c, err := wire.Dial(dialing, r.cfg.Dial, l.addr, r.client)
		cancel()
		if err != nil {
			return nil, err
		}
		r.mu.Lock()
		if lc.client == nil && r.leader == l {
			lc.client = c
			r.mu.Unlock()
			return c, nil
		}
		r.mu.Unlock()
		c.Close() // another goroutine connected first, or the leader has changed
	}
}

// hangUp closes a connection and forgets it.
func (r *Remote) hangUp(lc *leaderConn, c *wire.Client) {
	r.mu.Lock()
	if lc.client == c {
		lc.client = nil
	}
	r.mu.Unlock()
	c.Close()
}

// setLeader records the current leader. If the same node leads again after a restart, connections
// made since the restart are kept, so that requests in flight on them are not sent twice.
func (r *Remote) setLeader(l leader) {
	r.mu.Lock()
	defer r.mu.Unlock()
	// A lagging controller may still name the leader of an earlier epoch.
	if l == r.leader || l.epoch < r.leader.epoch {
		return
	}
	r.cfg.Log.Info("new leader of the metadata quorum", "node", l.id, "epoch", l.epoch, "address", l.addr)
	moved := l.addr != r.leader.addr
	r.leader = l
	r.lost = ""
	for _, lc := range r.conns() {
		if moved || lc.client == lc.suspect {
			lc.drop()
		}
	}
	close(r.changed)
	r.changed = make(chan struct{})
}

// IsNotController reports whether a response has the error NOT_CONTROLLER, at the top level or in
// its first item.
func IsNotController(resp kmsg.Response) bool {
	// kmsg's response types share no interface for their error codes, so find the fields by name.
	v := reflect.ValueOf(resp).Elem()
	is := func(v reflect.Value) bool {
		f := v.FieldByName("ErrorCode")
		return f.IsValid() && f.Int() == int64(kerr.NotController.Code)
	}
	if is(v) {
		return true
	}
	for _, name := range []string{"Topics", "Resources", "Results"} {
		list := v.FieldByName(name)
		if list.IsValid() && list.Kind() == reflect.Slice && list.Len() > 0 && is(list.Index(0)) {
			return true
		}
	}
	return false
}
