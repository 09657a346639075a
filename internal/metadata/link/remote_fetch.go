package link

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/metadata/quorum"
)

// This file has Remote's side of quorum.Upstream. A broker without a local controller fetches the metadata log and its
// snapshots over one connection, and learns the leader from each Fetch response (remote.go).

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
