package api

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker/api/codec"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/metadata/link"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/quorum"
)

// WitnessServer serves a controller listener, in place of a Server, during a migration from Apache Kafka.
//
// The migration replaces Kafka's controllers one at a time, but Ottla's controllers have their own Raft protocol. If
// two of three controllers simply left, Kafka would lose its majority. So each Ottla controller first acts as a witness
// (quorum.Witness): a voter in Kafka's quorum that replicates the log and grants votes, but never becomes the leader.
// For the final switch it is sealed: it has left the quorum, and has recorded where its log ends.
//
// A WitnessServer handles the requests that Kafka sends to a follower (KIP-595, KIP-996), and the operations that drive
// the migration. Requests for the active controller close the connection.
type WitnessServer struct {
	NodeID      model.NodeID
	ClusterID   model.ClusterID
	DirectoryID model.UUID
	Witness     *quorum.Witness       // nil if the controller is sealed
	Voters      func() []quorum.Voter // of the Witness's quorum
	Operations  *operation.Table
	Authorizer  *Authorizer // may be nil
	// Go runs a handler, which may wait for the disk. The Witness must stay open until it has returned.
	Go func(func())
}

const maxWitnessRequest = 64 << 10

// witnessAPIs returns the versions that a WitnessServer advertises. They include the APIs that only the
// active controller serves: a broker retries after a closed connection, but gives up on a missing API.
func witnessAPIs() []kmsg.ApiVersionsResponseApiKey {
	keys := []kmsg.ApiVersionsResponseApiKey{
		{ApiKey: int16(kmsg.Vote), MaxVersion: 2},
		{ApiKey: int16(kmsg.BeginQuorumEpoch), MaxVersion: 1},
		{ApiKey: int16(kmsg.EndQuorumEpoch), MaxVersion: 1},
	}
	for _, e := range entries {
		if e.serve != nil && e.on&onController != 0 {
			keys = append(keys, kmsg.ApiVersionsResponseApiKey{
				ApiKey:     int16(e.key),
				MinVersion: e.min,
				MaxVersion: e.max,
			})
		}
	}
	return keys
}

// witnessAccepts reports whether witnessAPIs has the version of a request.
func witnessAccepts(r *wire.Request) bool {
	return slices.ContainsFunc(witnessAPIs(), func(k kmsg.ApiVersionsResponseApiKey) bool {
		return k.ApiKey == r.Key && k.MinVersion <= r.Version && r.Version <= k.MaxVersion
	})
}

// errMigrating closes a connection on which only the leader could respond. Its client then waits, and
// tries another controller.
var errMigrating = errors.New("this controller is being migrated, and knows no active controller")

// MaxRequest implements Backend.
func (h *WitnessServer) MaxRequest(_, _ int16) int64 { return maxWitnessRequest }

// Close does nothing, because no request waits.
func (h *WitnessServer) Close() {}

// Drain does nothing, like Close.
func (h *WitnessServer) Drain() {}

// Serve implements wire.Handler.
func (h *WitnessServer) Serve(r *wire.Request) {
	if kmsg.Key(r.Key) == kmsg.ApiVersions {
		serveWitnessVersions(r)
		return
	}
	req, err := h.parse(r)
	if err != nil {
		r.Close(err)
		return
	}
	h.Go(func() {
		resp, err := h.respond(req)
		if err != nil {
			r.Close(err)
			return
		}
		resp.SetVersion(req.GetVersion())
		r.Reply(resp.AppendTo(nil))
	})
}

func serveWitnessVersions(r *wire.Request) {
	resp := kmsg.NewPtrApiVersionsResponse()
	resp.ApiKeys = witnessAPIs()
	resp.SetVersion(r.Version)
	if !witnessAccepts(r) {
		resp.ErrorCode = kerr.UnsupportedVersion.Code
		resp.SetVersion(0) // a client of any version can decode version 0
	}
	r.ReplyV0(resp.AppendTo(nil))
}

// parse authorizes and decodes a request.
func (h *WitnessServer) parse(r *wire.Request) (kmsg.Request, error) {
	req := kmsg.RequestForKey(r.Key)
	if req == nil || !witnessAccepts(r) {
		return nil, errMigrating
	}
	if !h.Authorizer.IsMember(r.Conn(), kmsg.NameForKey(r.Key)) {
		return nil, errors.New("peer is not authorized: its principal is not in super.users and lacks CLUSTER_ACTION")
	}
	req.SetVersion(r.Version)
	// kmsg trusts the counts in a body. The memory needs no check, because maxWitnessRequest bounds it.
	key := kmsg.Key(r.Key)
	if _, ok, _ := codec.ShapeOf(key).Check(r.Body, r.Version, req.IsFlexible()); !ok {
		return nil, shapeError(key, r.Version)
	}
	return req, req.ReadFrom(bytes.Clone(r.Body))
}

func (h *WitnessServer) respond(req kmsg.Request) (kmsg.Response, error) {
	// A sealed controller serves only the first two requests.
	if describe, ok := req.(*kmsg.DescribeClusterRequest); ok {
		return h.describeCluster(describe)
	}
	if fetch, ok := req.(*kmsg.FetchRequest); ok {
		return h.fetch(fetch)
	}
	if h.Witness == nil {
		return nil, errMigrating
	}
	switch req := req.(type) {
	case *kmsg.VoteRequest:
		return h.vote(req)
	case *kmsg.BeginQuorumEpochRequest:
		return h.beginEpoch(req)
	case *kmsg.EndQuorumEpochRequest:
		return h.endEpoch(req)
	}
	return nil, errMigrating
}

// describeCluster serves an operation, or tells a new broker the cluster ID.
func (h *WitnessServer) describeCluster(req *kmsg.DescribeClusterRequest) (kmsg.Response, error) {
	if _, ok := operation.Tagged(&req.UnknownTags); ok {
		return h.Operations.Request(context.Background(), req)
	}
	resp := kmsg.NewPtrDescribeClusterResponse()
	resp.ClusterID = h.ClusterID.String()
	resp.EndpointType = req.EndpointType
	return resp, nil
}

// check returns an error unless a request is for this cluster, and names exactly one partition.
func (h *WitnessServer) check(cluster *string, topics int, partitions func() int) error {
	if cluster != nil && *cluster != h.ClusterID.String() {
		return fmt.Errorf("request for cluster %q, but this is cluster %s", *cluster, h.ClusterID)
	}
	if topics != 1 || partitions() != 1 {
		return errors.New("a quorum request must name exactly one partition")
	}
	return nil
}

// fetch directs an observer to the leader.
func (h *WitnessServer) fetch(req *kmsg.FetchRequest) (kmsg.Response, error) {
	if err := h.check(req.ClusterID, len(req.Topics), func() int { return len(req.Topics[0].Partitions) }); err != nil {
		return nil, err
	}
	if h.Witness == nil || !h.Witness.HasLeader() {
		// An Ottla broker that has lost contact with the controller queries the voters, and keeps accepting writes only
		// if they show that no controller is active. It needs an explicit "no leader", because a closed connection
		// could also come from a member of a working quorum.
		if link.IsProbe(req) {
			return notLeaderResponse(model.NoNode, model.NoEpoch), nil
		}
		return nil, errMigrating
	}
	leader, epoch := h.Witness.Leader()
	resp := notLeaderResponse(leader, epoch)
	const endpointsSince = 17
	for _, v := range h.Voters() {
		if v.ID == leader && req.Version >= endpointsSince {
			resp.Brokers = []kmsg.FetchResponseBroker{{NodeID: int32(v.ID), Host: v.Host, Port: int32(v.Port)}}
		}
	}
	return resp, nil
}

func notLeaderResponse(leader model.NodeID, epoch model.Epoch) *kmsg.FetchResponse {
	p := kmsg.NewFetchResponseTopicPartition()
	p.ErrorCode = kerr.NotLeaderForPartition.Code
	p.HighWatermark = -1
	p.RecordBatches = []byte{}
	p.CurrentLeader.LeaderID = int32(leader)
	p.CurrentLeader.LeaderEpoch = int32(epoch)
	resp := kmsg.NewPtrFetchResponse()
	resp.Topics = []kmsg.FetchResponseTopic{
		{TopicID: model.OneUUID, Partitions: []kmsg.FetchResponseTopicPartition{p}},
	}
	return resp
}

// vote handles Vote, in which one of Kafka's controllers campaigns. A request that is meant for another voter gets no
// vote.
func (h *WitnessServer) vote(req *kmsg.VoteRequest) (kmsg.Response, error) {
	err := h.check(req.ClusterID, len(req.Topics), func() int { return len(req.Topics[0].Partitions) })
	if err != nil {
		return nil, err
	}
	p := req.Topics[0].Partitions[0]
	result := kmsg.NewVoteResponseTopicPartition()
	if h.isThisVoter(req.Version, req.VoterID, p.VoterDirectoryID) {
		result.VoteGranted, err = h.Witness.Vote(quorum.Candidacy{
			Candidate: model.NodeID(p.CandidateID),
			Directory: p.CandidateDirectoryID,
			Epoch:     model.Epoch(p.CandidateEpoch),
			Log:       quorum.SnapshotID{End: model.Offset(p.LastOffset), Epoch: model.Epoch(p.LastOffsetEpoch)},
			PreVote:   p.PreVote,
		})
	}
	result.LeaderID, result.LeaderEpoch, result.ErrorCode = h.epochResult(p.CandidateEpoch)
	resp := kmsg.NewPtrVoteResponse()
	resp.Topics = []kmsg.VoteResponseTopic{
		{Topic: model.MetadataTopic, Partitions: []kmsg.VoteResponseTopicPartition{result}},
	}
	return resp, err
}

// isThisVoter reports whether a request is meant for this node and its metadata directory (KIP-853). A request that
// does not specify them matches.
func (h *WitnessServer) isThisVoter(version int16, id int32, directory model.UUID) bool {
	sameNode := version == 0 || id < 0 || model.NodeID(id) == h.NodeID
	return sameNode && (directory == model.ZeroUUID || directory == h.DirectoryID)
}

// epochResult returns the current leader and epoch, which every quorum response has, and FENCED_LEADER_EPOCH if the
// request's epoch is older.
func (h *WitnessServer) epochResult(requested int32) (leader, epoch int32, code int16) {
	id, current := h.Witness.Leader()
	if requested < int32(current) {
		code = kerr.FencedLeaderEpoch.Code
	}
	return int32(id), int32(current), code
}

// beginEpoch handles BeginQuorumEpoch, in which a new leader announces itself.
func (h *WitnessServer) beginEpoch(req *kmsg.BeginQuorumEpochRequest) (kmsg.Response, error) {
	err := h.check(req.ClusterID, len(req.Topics), func() int { return len(req.Topics[0].Partitions) })
	if err != nil {
		return nil, err
	}
	p := req.Topics[0].Partitions[0]
	err = h.Witness.Learn(model.NodeID(p.LeaderID), model.Epoch(p.LeaderEpoch))
	result := kmsg.NewBeginQuorumEpochResponseTopicPartition()
	result.LeaderID, result.LeaderEpoch, result.ErrorCode = h.epochResult(p.LeaderEpoch)
	resp := kmsg.NewPtrBeginQuorumEpochResponse()
	resp.Topics = []kmsg.BeginQuorumEpochResponseTopic{
		{Topic: model.MetadataTopic, Partitions: []kmsg.BeginQuorumEpochResponseTopicPartition{result}},
	}
	return resp, err
}

// endEpoch handles EndQuorumEpoch, in which a leader resigns. Unlike a Kafka voter, a witness starts no election then.
func (h *WitnessServer) endEpoch(req *kmsg.EndQuorumEpochRequest) (kmsg.Response, error) {
	err := h.check(req.ClusterID, len(req.Topics), func() int { return len(req.Topics[0].Partitions) })
	if err != nil {
		return nil, err
	}
	p := req.Topics[0].Partitions[0]
	err = h.Witness.Learn(model.NodeID(p.LeaderID), model.Epoch(p.LeaderEpoch))
	h.Witness.Resigned(model.Epoch(p.LeaderEpoch))
	result := kmsg.NewEndQuorumEpochResponseTopicPartition()
	result.LeaderID, result.LeaderEpoch, result.ErrorCode = h.epochResult(p.LeaderEpoch)
	resp := kmsg.NewPtrEndQuorumEpochResponse()
	resp.Topics = []kmsg.EndQuorumEpochResponseTopic{
		{Topic: model.MetadataTopic, Partitions: []kmsg.EndQuorumEpochResponseTopicPartition{result}},
	}
	return resp, err
}
