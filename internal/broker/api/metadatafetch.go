package api

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/security/acl"
)

// A broker learns of topics and leaders by following the controllers' metadata log as an observer, a reader without a
// vote. Ottla's controllers replicate that log among themselves with their own protocol, but serve it to observers with
// Kafka's Fetch and FetchSnapshot, so Apache Kafka's brokers can follow it too.
//
// If a new broker fetches offset 0 and the log starts at 5,000, the response names a snapshot instead. The broker
// downloads it with FetchSnapshot, and then fetches from the snapshot's end.

// maxMetadata limits the bytes of metadata log or snapshot in one response. It matches Kafka's
// limit for observers. A single larger batch is still returned whole.
const maxMetadata = 8 << 20

// fetchMetadata handles Fetch (key 1) on a controller listener, where observers read the metadata
// log by topic ID (v13+). It follows KIP-595, except that it serves only committed records. An
// observer therefore never has to truncate its log, and its high watermark is the log end offset.
// The high watermark is reported as -1 until this leader has committed a record in its own epoch.
func (c call) fetchMetadata() {
	req := c.msg.(*kmsg.FetchRequest)
	resp := kmsg.NewPtrFetchResponse()
	switch {
	case !c.mayCluster(acl.ClusterAction):
		resp.ErrorCode = denied(acl.Cluster).Code
	case req.ClusterID != nil && *req.ClusterID != c.s.cfg.ClusterID.String():
		resp.ErrorCode = kerr.InconsistentClusterID.Code
	// The request must name exactly the metadata partition, whose topic ID is fixed.
	case c.Version < 13 || len(req.Topics) != 1 || req.Topics[0].TopicID != model.OneUUID ||
		len(req.Topics[0].Partitions) != 1 || req.Topics[0].Partitions[0].Partition != 0:
		resp.ErrorCode = kerr.InvalidRequest.Code
	default:
		rt := kmsg.NewFetchResponseTopic()
		rt.TopicID = model.OneUUID
		rt.Partitions = append(rt.Partitions, c.fetchLog(req, &req.Topics[0].Partitions[0]))
		resp.Topics = append(resp.Topics, rt)
		c.exchangeHistories(req, resp)
		for _, v := range c.leaderVoter(17) {
			b := kmsg.NewFetchResponseBroker()
			b.NodeID = int32(v.ID)
			b.Host = v.Host
			b.Port = int32(v.Port)
			resp.Brokers = append(resp.Brokers, b)
		}
	}
	c.reply(resp)
}

// exchangeHistories lets the leader and an Ottla broker find out whether their metadata has the same history. It must
// follow the read, so that the leader's history covers the records in the response.
func (c call) exchangeHistories(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
	q := c.s.cfg.Quorum
	other, found := quorum.HistoryIn(&req.UnknownTags)
	// This node may have lost the leadership since it served the request.
	isServed := resp.Topics[0].Partitions[0].ErrorCode == 0
	if found && (isServed || q.Status().Leader == c.s.cfg.NodeID) {
		q.CompareObserver(model.NodeID(req.ReplicaState.ID), other)
		q.Metadata().History().AddTo(&resp.UnknownTags)
	}
}

// fetchLog reads the metadata log for one observer, waiting for new records if necessary.
func (c call) fetchLog(req *kmsg.FetchRequest, p *kmsg.FetchRequestTopicPartition) kmsg.FetchResponseTopicPartition {
	q := c.s.cfg.Quorum
	m := q.Metadata()
	rp := kmsg.NewFetchResponseTopicPartition()
	rp.AbortedTransactions = []kmsg.FetchResponseTopicPartitionAbortedTransaction{}
	rp.RecordBatches = []byte{}
	rp.HighWatermark = -1
	rp.LastStableOffset = -1
	rp.LogStartOffset = int64(m.StartOffset())
	rp.CurrentLeader.LeaderID, rp.CurrentLeader.LeaderEpoch = c.leader()
	if p.FetchOffset < 0 || p.LastFetchedEpoch < 0 || p.CurrentLeaderEpoch < 0 {
		rp.ErrorCode = kerr.InvalidRequest.Code
		return rp
	}
	if rp.ErrorCode = code(c.checkLeader(p.CurrentLeaderEpoch)); rp.ErrorCode != 0 {
		return rp
	}
	from := model.Offset(p.FetchOffset)
	if id := req.ReplicaState.ID; id >= 0 {
		q.Observe(model.NodeID(id), p.ReplicaDirectoryID, from)
	}

	// Compare the observer's position with the log. It needs a snapshot, has diverged, or can continue.
	place := m.Place(from, model.Epoch(p.LastFetchedEpoch))
	switch {
	case place.Snapshot != quorum.SnapshotID{}:
		rp.SnapshotID.EndOffset = int64(place.Snapshot.End)
		rp.SnapshotID.Epoch = int32(place.Snapshot.Epoch)
	case place.Diverges:
		rp.DivergingEpoch.Epoch = int32(place.Epoch)
		rp.DivergingEpoch.EndOffset = int64(place.End)
	default:
		c.awaitMetadata(from, req.MaxWaitMillis, p.HighWatermark)
		data, err := m.Read(from, max(1, min(int64(req.MaxBytes), maxMetadata)))
		var trimmed *quorum.SnapshotError
		switch {
		case errors.As(err, &trimmed): // the start of the log was deleted during the wait
			rp.SnapshotID.EndOffset = int64(trimmed.ID.End)
			rp.SnapshotID.Epoch = int32(trimmed.ID.Epoch)
		case err != nil:
			rp.ErrorCode = code(err)
		case data != nil:
			rp.RecordBatches = data
		}
	}
	// This node may have lost leadership during the wait. In that case the high watermark is not
	// reported.
	if rp.ErrorCode = cmp.Or(rp.ErrorCode, code(c.checkLeader(p.CurrentLeaderEpoch))); rp.ErrorCode == 0 {
		rp.HighWatermark = int64(m.HighWatermark())
	} else {
		rp.RecordBatches = []byte{}
		rp.CurrentLeader.LeaderID, rp.CurrentLeader.LeaderEpoch = c.leader()
	}
	return rp
}

// awaitMetadata waits up to maxWait milliseconds for a record at offset from. It returns
// immediately if the observer's high watermark is stale (KIP-1166).
func (c call) awaitMetadata(from model.Offset, maxWait int32, highWatermark int64) {
	m := c.s.cfg.Quorum.Metadata()
	if maxWait <= 0 || highWatermark < int64(m.HighWatermark()) {
		return
	}
	ctx, cancel := context.WithTimeout(c.s.ctx, time.Duration(min(maxWait, 60_000))*time.Millisecond)
	defer cancel()
	_ = m.Wait(ctx, from) // the caller reads whatever is available afterwards
}

// checkLeader returns an error unless this controller is the leader in the given epoch.
func (c call) checkLeader(epoch int32) error {
	s := c.s.cfg.Quorum.Status()
	switch {
	case s.Leader != c.s.cfg.NodeID:
		return kerr.NotLeaderForPartition
	case epoch < int32(s.Epoch):
		return kerr.FencedLeaderEpoch
	case epoch > int32(s.Epoch):
		return kerr.UnknownLeaderEpoch
	}
	return nil
}

// leaderVoter returns the leader's voter entry, which has its endpoint, as a slice of at most one element. since is the
// first version whose response has a field for the endpoint (KIP-853). The result is empty if there is no leader, or if
// the request is older, because Kafka would fail to decode the field.
func (c call) leaderVoter(since int16) []quorum.Voter {
	if c.Version < since {
		return nil
	}
	s := c.s.cfg.Quorum.Status()
	for i, v := range s.Voters {
		if v.ID == s.Leader {
			return s.Voters[i : i+1]
		}
	}
	return nil
}

// fetchSnapshot handles FetchSnapshot (key 59, versions 0 and 1, KIP-630), which returns a chunk of
// a snapshot file starting at a given position.
func (c call) fetchSnapshot() {
	req := c.msg.(*kmsg.FetchSnapshotRequest)
	resp := kmsg.NewPtrFetchSnapshotResponse()
	switch {
	case !c.mayCluster(acl.ClusterAction):
		resp.ErrorCode = denied(acl.Cluster).Code
	case req.ClusterID != nil && *req.ClusterID != c.s.cfg.ClusterID.String():
		resp.ErrorCode = kerr.InconsistentClusterID.Code
	case len(req.Topics) != 1 || len(req.Topics[0].Partitions) != 1:
		resp.ErrorCode = kerr.InvalidRequest.Code
	}
	if resp.ErrorCode != 0 {
		c.reply(resp)
		return
	}

	// Even a partition with an error names the current leader, so that the observer can continue there.
	t := &req.Topics[0]
	p := &req.Topics[0].Partitions[0]
	rt := kmsg.NewFetchSnapshotResponseTopic()
	rp := kmsg.NewFetchSnapshotResponseTopicPartition()
	rp.Partition = p.Partition
	rp.Position = p.Position
	rp.Bytes = []byte{}
	rp.SnapshotID.EndOffset = p.SnapshotID.EndOffset
	rp.SnapshotID.Epoch = p.SnapshotID.Epoch
	rp.CurrentLeader.LeaderID, rp.CurrentLeader.LeaderEpoch = c.leader()
	rp.ErrorCode = kerr.UnknownTopicOrPartition.Code
	if t.Topic == model.MetadataTopic && p.Partition == 0 {
		rp.ErrorCode = code(c.readSnapshot(p, &rp, max(0, min(int64(req.MaxBytes), maxMetadata))))
	}
	rt.Topic = t.Topic
	rt.Partitions = append(rt.Partitions, rp)
	resp.Topics = append(resp.Topics, rt)
	for _, v := range c.leaderVoter(1) {
		n := kmsg.NewFetchSnapshotResponseNodeEndpoint()
		n.NodeID = int32(v.ID)
		n.Host = v.Host
		n.Port = v.Port
		resp.NodeEndpoints = append(resp.NodeEndpoints, n)
	}
	c.reply(resp)
}

// readSnapshot reads at most limit bytes of the requested snapshot into rp.
func (c call) readSnapshot(
	p *kmsg.FetchSnapshotRequestTopicPartition, rp *kmsg.FetchSnapshotResponseTopicPartition, limit int64,
) error {
	if err := c.checkLeader(p.CurrentLeaderEpoch); err != nil {
		return err
	}
	id := quorum.SnapshotID{End: model.Offset(p.SnapshotID.EndOffset), Epoch: model.Epoch(p.SnapshotID.Epoch)}
	snap, err := c.s.cfg.Quorum.Metadata().OpenSnapshot(id)
	if err != nil {
		return kerr.SnapshotNotFound
	}
	defer snap.Close()
	rp.Size = snap.Size
	if p.Position < 0 || p.Position >= snap.Size {
		return kerr.PositionOutOfRange
	}
	rp.Bytes = make([]byte, min(limit, snap.Size-p.Position))
	_, err = snap.ReadAt(rp.Bytes, p.Position)
	return err
}
