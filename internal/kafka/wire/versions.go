package wire

import (
	"context"
	"fmt"
	"log/slog"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// VersionRange is the inclusive range of versions of one API that a node supports.
type VersionRange struct{ Min, Max int16 }

// Versions is the content of a node's ApiVersions response, by API key. It is never modified.
type Versions map[int16]VersionRange

// VersionError is returned for a request that was not sent because the peer supports none of
// the versions in which it can be expressed. It wraps kerr.UnsupportedVersion.
type VersionError struct {
	Key  int16
	Addr string
	Ours VersionRange
	Peer *VersionRange // nil if the peer does not support the API
}

func (e *VersionError) Error() string {
	peer := "does not support it"
	if e.Peer != nil {
		peer = fmt.Sprintf("supports versions %d to %d", e.Peer.Min, e.Peer.Max)
	}
	return fmt.Sprintf("API version mismatch: the %s request needs a version from %d to %d, but the node at %s %s; upgrade the older node",
		kmsg.NameForKey(e.Key), e.Ours.Min, e.Ours.Max, e.Addr, peer)
}

// Unwrap returns kerr.UnsupportedVersion.
func (e *VersionError) Unwrap() error { return kerr.UnsupportedVersion }

// oldestVersion returns the oldest version that preserves the meaning of a request that one
// node builds for another at the preferred version. Requests that are not listed are never
// downgraded.
func oldestVersion(key, preferred int16) int16 {
	oldest := preferred
	switch kmsg.Key(key) {
	case kmsg.Produce:
		oldest = 3 // version 3 adds record batches; the audit log uses no transactions or compression
	case kmsg.Fetch:
		oldest = 15 // version 15 adds ReplicaState; the directory ID of version 17 is optional
	case kmsg.ListOffsets:
		oldest = 4 // version 4 adds the leader epoch
	case kmsg.AddPartitionsToTxn:
		oldest = 4 // version 4 adds the batched form that brokers use
	case kmsg.WriteTxnMarkers:
		oldest = 1 // version 2 adds the transaction version, which only tightens a check
	case kmsg.FetchSnapshot:
		oldest = 0 // the directory ID of version 1 is optional
	case kmsg.BrokerHeartbeat:
		oldest = 1 // version 1 adds offline log directories; a controller without version 2 cannot cordon directories
	}
	return min(oldest, preferred)
}

// Negotiator selects request versions for connections to other nodes. Each connection starts
// with an ApiVersions request, so a peer that restarts with another release is seen at once.
// A downgrade or a mismatch is logged once per peer and API, and again when it changes. All
// methods are safe for concurrent use.
type Negotiator struct {
	log *slog.Logger

	mu     sync.Mutex
	latest Versions
	logged map[peerAPI]VersionRange
}

type peerAPI struct {
	addr string
	key  int16
}

// NewNegotiator returns a Negotiator that logs to log, which may be nil.
func NewNegotiator(log *slog.Logger) *Negotiator {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	return &Negotiator{log: log, logged: make(map[peerAPI]VersionRange)}
}

// Latest returns the API versions of the most recently connected peer, or nil if no peer has been
// connected yet.
func (n *Negotiator) Latest() Versions {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.latest
}

// handshake requests the peer's versions. It uses version 0, which every release supports.
func (n *Negotiator) handshake(ctx context.Context, c *Client) (Versions, error) {
	resp, err := c.Do(ctx, kmsg.NewPtrApiVersionsRequest())
	if err != nil {
		return nil, err
	}
	r := resp.(*kmsg.ApiVersionsResponse)
	if err := kerr.ErrorForCode(r.ErrorCode); err != nil {
		return nil, err
	}
	versions := make(Versions, len(r.ApiKeys))
	for _, k := range r.ApiKeys {
		versions[k.ApiKey] = VersionRange{k.MinVersion, k.MaxVersion}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.latest = versions
	return versions, nil
}

// isNew records a peer's range for an API and reports whether it differs from the one logged last.
func (n *Negotiator) isNew(api peerAPI, peer VersionRange) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	old, ok := n.logged[api]
	n.logged[api] = peer
	return !ok || old != peer
}

// Version returns the version at which to send a request: the preferred one, or the newest
// older one that the peer supports and that preserves the request's meaning. If there is none,
// the error is a *VersionError. A Client without a Negotiator always returns preferred.
func (c *Client) Version(key, preferred int16) (int16, error) {
	return c.choose(key, VersionRange{oldestVersion(key, preferred), preferred})
}

// Supports returns a *VersionError unless the peer supports exactly this version.
func (c *Client) Supports(key, version int16) error {
	_, err := c.choose(key, VersionRange{version, version})
	return err
}

func (c *Client) choose(key int16, ours VersionRange) (int16, error) {
	if c.versions == nil {
		return ours.Max, nil
	}
	n := c.cfg.Negotiator
	api := peerAPI{c.addr, key}
	peer, ok := c.versions[key]
	version := min(ours.Max, peer.Max)
	if ok && version >= max(ours.Min, peer.Min) {
		if version < ours.Max && n.isNew(api, peer) {
			n.log.Info("using an older API version that the peer supports",
				"api", kmsg.NameForKey(key), "version", version, "preferred", ours.Max, "address", c.addr)
		}
		return version, nil
	}
	err := &VersionError{Key: key, Addr: c.addr, Ours: ours}
	if ok {
		err.Peer = &VersionRange{peer.Min, peer.Max}
	}
	if n.isNew(api, peer) {
		n.log.Error("request not sent", "error", err)
	}
	return 0, err
}
