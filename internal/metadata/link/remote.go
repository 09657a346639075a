package link

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net"
	"reflect"
	"slices"
	"strconv"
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

// Fetch implements quorum.Upstream.
func (r *Remote) Fetch(
	ctx context.Context, from model.Offset, epoch model.Epoch, own quorum.History,
) (got quorum.Fetched, err error) {
	c, err := r.fetcher(ctx)
	if err != nil {
		return got, err
	}
	reqCtx, cancel := context.WithTimeout(ctx, max(fetchTimeout, r.cfg.Timeouts.Fetch, r.cfg.Timeouts.Request))
	defer cancel()
	resp, err := c.Do(reqCtx, r.fetchRequest(from, epoch, own))
	if err != nil {
		r.dropFetches()
		// The other connections may be dead too, but closing them would resend requests that may still succeed. Mark
		// them, so that setLeader closes them if a new epoch follows.
		r.mu.Lock()
		for _, lc := range r.conns() {
			lc.suspect = lc.client
		}
		r.mu.Unlock()
		return got, err
	}
	f := resp.(*kmsg.FetchResponse)
	// A leader of another history may have a lower epoch, and then rejects every fetch.
	got.History, _ = quorum.HistoryIn(&f.UnknownTags)
	if err := kerr.ErrorForCode(f.ErrorCode); err != nil {
		addr := r.addr
		r.dropFetches()
		if errors.Is(err, kerr.InconsistentClusterID) {
			return got, fmt.Errorf(
				"%w (cluster %s): %s responded with %w; check controller.quorum.bootstrap.servers and log.dirs",
				quorum.ErrOtherCluster, r.cfg.ClusterID, addr, err)
		}
		return got, fmt.Errorf("fetching the metadata log from %s: %w", r.addr, err)
	}
	if len(f.Topics) != 1 || len(f.Topics[0].Partitions) != 1 {
		r.dropFetches()
		return got, fmt.Errorf("fetching the metadata log from %s: invalid response with %d topics",
			r.addr, len(f.Topics))
	}
	// Learn the leader before checking the partition's error, because a follower's rejection names the leader too.
	p := &f.Topics[0].Partitions[0]
	if v := r.cfg.Voter; v != nil {
		if err := v.Learn(
			model.NodeID(p.CurrentLeader.LeaderID), model.Epoch(p.CurrentLeader.LeaderEpoch),
		); err != nil {
			return got, err
		}
	}
	for _, b := range f.Brokers {
		if b.NodeID == p.CurrentLeader.LeaderID {
			r.setLeader(leader{
				model.NodeID(b.NodeID),
				p.CurrentLeader.LeaderEpoch,
				net.JoinHostPort(b.Host, strconv.Itoa(int(b.Port))),
			})
		}
	}
	if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
		// FENCED_LEADER_EPOCH means that the request's epoch was outdated. The response has supplied the current epoch,
		// so the connection can stay.
		if !errors.Is(err, kerr.FencedLeaderEpoch) {
			r.dropFetches()
		}
		return got, fmt.Errorf("fetching the metadata log from %s: %w", r.addr, err)
	}
	r.lost = ""
	r.mu.Lock()
	r.versions = r.client.Negotiator.Latest()
	r.mu.Unlock()
	got.HighWatermark = model.Offset(p.HighWatermark)
	got.Data = p.RecordBatches
	switch {
	case p.SnapshotID.EndOffset >= 0:
		got.Snapshot = quorum.SnapshotID{
			End:   model.Offset(p.SnapshotID.EndOffset),
			Epoch: model.Epoch(p.SnapshotID.Epoch),
		}
	case p.DivergingEpoch.EndOffset >= 0:
		got.Diverges = true
		got.End = model.Offset(p.DivergingEpoch.EndOffset)
		got.Epoch = model.Epoch(p.DivergingEpoch.Epoch)
	}
	return got, nil
}

// currentEpoch returns the leader epoch for a request.
func (r *Remote) currentEpoch() int32 {
	if r.cfg.Voter != nil {
		_, epoch := r.cfg.Voter.Leader()
		return int32(epoch)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.leader.epoch
}

func (r *Remote) fetchRequest(from model.Offset, epoch model.Epoch, own quorum.History) *kmsg.FetchRequest {
	current := r.currentEpoch()
	req := kmsg.NewPtrFetchRequest()
	req.SetVersion(17) // the first version with directory IDs
	req.ClusterID = new(r.cfg.ClusterID.String())
	req.ReplicaState.ID = int32(r.cfg.NodeID)
	req.ReplicaState.Epoch = -1
	own.AddTo(&req.UnknownTags)
	req.MaxWaitMillis = observerWait
	req.MaxBytes = observerMax
	t := kmsg.NewFetchRequestTopic()
	p := kmsg.NewFetchRequestTopicPartition()
	p.CurrentLeaderEpoch = current
	p.FetchOffset = int64(from)
	p.LastFetchedEpoch = int32(epoch)
	p.ReplicaDirectoryID = r.cfg.DirectoryID
	p.PartitionMaxBytes = observerMax
	p.HighWatermark = math.MaxInt64
	t.TopicID = model.OneUUID
	t.Partitions = append(t.Partitions, p)
	req.Topics = append(req.Topics, t)
	return req
}

// fetcher returns the connection for Fetch requests: to the leader if one is known and reachable,
// otherwise to the next bootstrap server. Other controllers may keep reporting an unreachable
// leader, so that leader's address is retried only when the rotation through the bootstrap servers
// reaches it.
func (r *Remote) fetcher(ctx context.Context) (*wire.Client, error) {
	r.mu.Lock()
	addr := r.leader.addr
	r.mu.Unlock()
	if r.fetches != nil && (addr == "" || addr == r.addr) {
		return r.fetches, nil
	}
	r.dropFetches()
	if addr == "" || addr == r.lost { // the leader is unknown or unreachable, so try a bootstrap server
		addr = r.next()
	}
	r.addr = addr
	dialing, cancel := context.WithTimeout(ctx, max(dialTimeout, r.cfg.Timeouts.Connect))
	defer cancel()
	c, err := wire.Dial(dialing, r.cfg.Dial, addr, r.client)
	if err != nil {
		r.markUnreachable()
		return nil, err
	}
	r.fetches = c
	return c, nil
}

// withLoggedVoters adds the addresses of the logged voters to the configured addresses, unless the two have none in
// common. The node then runs on a copy of a disk, such as for a test, and must not contact the original cluster.
func withLoggedVoters(servers []string, logged []quorum.Voter) []string {
	if !slices.ContainsFunc(logged, func(v quorum.Voter) bool { return slices.Contains(servers, v.Address()) }) {
		return servers
	}
	all := slices.Clone(servers)
	for _, v := range logged {
		if v.Host != "" && !slices.Contains(all, v.Address()) {
			all = append(all, v.Address())
		}
	}
	return all
}

// next returns the next bootstrap server or logged voter, skipping the address that was tried last.
func (r *Remote) next() string {
	servers := r.cfg.Servers
	if r.cfg.Logged != nil {
		servers = withLoggedVoters(servers, r.cfg.Logged())
	}
	for range 2 {
		addr := servers[r.nextServer%len(servers)]
		r.nextServer++
		if addr != r.addr {
			return addr
		}
	}
	return r.addr
}

func (r *Remote) dropFetches() {
	if r.fetches != nil {
		r.fetches.Close()
		r.fetches = nil
		r.markUnreachable()
	}
}

// markUnreachable records that the leader is unreachable, if the failed fetch was sent to it.
func (r *Remote) markUnreachable() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.addr == r.leader.addr {
		r.lost = r.addr
	}
}

// Snapshot implements quorum.Upstream. The reader fetches the snapshot chunk by chunk.
func (r *Remote) Snapshot(ctx context.Context, id quorum.SnapshotID) (io.ReadCloser, error) {
	c, err := r.fetcher(ctx)
	if err != nil {
		return nil, err
	}
	return &snapshotReader{ctx: ctx, r: r, c: c, id: id, size: -1}, nil
}

// A snapshotReader downloads a snapshot with FetchSnapshot requests on the fetch connection.
type snapshotReader struct {
	ctx  context.Context // context of the download
	r    *Remote
	c    *wire.Client
	id   quorum.SnapshotID
	at   int64  // position of the next chunk
	size int64  // size of the snapshot file; -1 before the first chunk
	left []byte // unread part of the last chunk
}

func (s *snapshotReader) Read(b []byte) (int, error) {
	if len(s.left) == 0 {
		if s.at == s.size {
			return 0, io.EOF
		}
		if err := s.next(); err != nil {
			return 0, fmt.Errorf("fetching snapshot %s: %w", s.id, err)
		}
	}
	n := copy(b, s.left)
	s.left = s.left[n:]
	return n, nil
}

// next fetches the chunk at s.at into s.left.
func (s *snapshotReader) next() error {
	epoch := s.r.currentEpoch()
	req := kmsg.NewPtrFetchSnapshotRequest()
	req.SetVersion(1)
	req.ClusterID = new(s.r.cfg.ClusterID.String())
	req.ReplicaID = int32(s.r.cfg.NodeID)
	req.MaxBytes = observerMax
	t := kmsg.NewFetchSnapshotRequestTopic()
	p := kmsg.NewFetchSnapshotRequestTopicPartition()
	p.CurrentLeaderEpoch = epoch
	p.Position = s.at
	p.ReplicaDirectoryID = s.r.cfg.DirectoryID
	p.SnapshotID.EndOffset = int64(s.id.End)
	p.SnapshotID.Epoch = int32(s.id.Epoch)
	t.Topic = model.MetadataTopic
	t.Partitions = append(t.Partitions, p)
	req.Topics = append(req.Topics, t)
	reqCtx, cancel := context.WithTimeout(s.ctx, max(requestTimeout, s.r.cfg.Timeouts.Request))
	defer cancel()
	resp, err := s.c.Do(reqCtx, req)
	if err != nil {
		s.r.dropFetches()
		return err
	}
	f := resp.(*kmsg.FetchSnapshotResponse)
	if err := kerr.ErrorForCode(f.ErrorCode); err != nil {
		return err
	}
	if len(f.Topics) != 1 || len(f.Topics[0].Partitions) != 1 {
		return fmt.Errorf("invalid response with %d topics", len(f.Topics))
	}
	got := &f.Topics[0].Partitions[0]
	if err := kerr.ErrorForCode(got.ErrorCode); err != nil {
		return err
	}
	// Read ends when s.at equals the size, so an empty or oversized chunk would keep it from ending.
	if got.Position != s.at || len(got.Bytes) == 0 || s.at+int64(len(got.Bytes)) > got.Size {
		return fmt.Errorf("received %d bytes at position %d of %d, expected position %d",
			len(got.Bytes), got.Position, got.Size, s.at)
	}
	s.left = got.Bytes
	s.size = got.Size
	s.at += int64(len(got.Bytes))
	return nil
}

func (s *snapshotReader) Close() error { return nil }
