package link

import (
	"context"
	"errors"
	"math"
	"net"
	"slices"
	"sync"
	"syscall"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/wire"
)

// Cluster lets a broker whose heartbeats fail find out whether it is cut off or the controllers are down.
type Cluster struct {
	ID model.ClusterID
	// OnlyVoter reports whether this node is the whole quorum, so that it cannot be cut off from it.
	OnlyVoter func() bool
	// Voters returns the addresses of the voters, and Brokers those of the other unfenced brokers.
	Voters, Brokers       func() []string
	DialVoter, DialBroker Dial
}

// A survey holds what the other nodes have reported.
type probeResult struct {
	voters  []voterState
	brokers []brokerView
}

// voterState is zero for a voter that is silent or follows a leader.
type voterState struct {
	outOfQuorum bool // it is stopped, or knows no leader that can commit
	active      bool
	committed   model.Offset // the high watermark, if active
}

// A brokerView is the state of this broker in the metadata of another.
type brokerView int8

const (
	noView brokerView = iota
	seesUnfenced
	seesFenced
)

// IsStopped reports whether the error of a connection attempt shows that a node is not running: its port refuses
// connections, or its name does not exist, like that of a stopped Kubernetes pod.
func IsStopped(err error) bool {
	lookup, isLookup := errors.AsType[*net.DNSError](err)
	return errors.Is(err, syscall.ECONNREFUSED) || isLookup && lookup.IsNotFound
}

// survey queries all nodes at once, on new connections, with requests that Apache Kafka also serves.
func (c Cluster) probe(ctx context.Context, self model.NodeID) probeResult {
	voters := c.Voters()
	brokers := c.Brokers()
	s := probeResult{voters: make([]voterState, len(voters)), brokers: make([]brokerView, len(brokers))}
	var wg sync.WaitGroup
	for i, addr := range voters {
		wg.Go(func() { s.voters[i] = c.askVoter(ctx, addr) })
	}
	for i, addr := range brokers {
		wg.Go(func() { s.brokers[i] = c.askBroker(ctx, addr, self) })
	}
	wg.Wait()
	return s
}

// askVoter uses Fetch, which a controller serves even while its disk blocks all other requests.
func (c Cluster) askVoter(ctx context.Context, addr string) voterState {
	conn, err := wire.Dial(ctx, c.DialVoter, addr, clientConfig(nil))
	if err != nil {
		return voterState{outOfQuorum: IsStopped(err)}
	}
	defer conn.Close()
	p, ok := c.fetchNothing(ctx, conn, 0)
	if ok && p.ErrorCode == kerr.FencedLeaderEpoch.Code {
		p, ok = c.fetchNothing(ctx, conn, p.CurrentLeader.LeaderEpoch)
	}
	switch {
	case !ok:
		return voterState{}
	case p.ErrorCode != 0:
		return voterState{outOfQuorum: model.NodeID(p.CurrentLeader.LeaderID) == model.NoNode}
	case p.HighWatermark < 0: // a leader that has committed nothing in its term
		return voterState{outOfQuorum: true}
	}
	return voterState{active: true, committed: model.Offset(p.HighWatermark)}
}

// surveyOffset is beyond the end of any metadata log.
const probeOffset = math.MaxInt64

// IsSurvey reports whether a Fetch only queries a voter's state. Its sender takes a closed connection for a voter
// that may belong to a working quorum.
func IsSurvey(req *kmsg.FetchRequest) bool {
	return len(req.Topics) == 1 && len(req.Topics[0].Partitions) == 1 &&
		req.Topics[0].Partitions[0].FetchOffset == probeOffset
}

// fetchNothing fetches beyond the end of the metadata log, for the leader and the high watermark in the response.
func (c Cluster) fetchNothing(
	ctx context.Context, conn *wire.Client, epoch int32,
) (result kmsg.FetchResponseTopicPartition, ok bool) {
	p := kmsg.NewFetchRequestTopicPartition()
	p.CurrentLeaderEpoch = epoch
	p.LastFetchedEpoch = epoch
	p.FetchOffset = probeOffset
	req := kmsg.NewPtrFetchRequest()
	req.SetVersion(17)
	req.ClusterID = new(c.ID.String())
	req.ReplicaID = int32(model.NoNode)
	req.Topics = []kmsg.FetchRequestTopic{{TopicID: model.OneUUID, Partitions: []kmsg.FetchRequestTopicPartition{p}}}
	resp, err := conn.Do(ctx, req)
	if err != nil {
		return result, false
	}
	topics := resp.(*kmsg.FetchResponse).Topics
	if len(topics) != 1 || len(topics[0].Partitions) != 1 {
		return result, false
	}
	return topics[0].Partitions[0], true
}

func (c Cluster) askBroker(ctx context.Context, addr string, self model.NodeID) brokerView {
	conn, err := wire.Dial(ctx, c.DialBroker, addr, clientConfig(nil))
	if err != nil {
		return noView
	}
	defer conn.Close()
	resp, err := conn.Do(ctx, kmsg.NewPtrDescribeClusterRequest()) // version 0 omits fenced brokers
	if err != nil {
		return noView
	}
	cluster := resp.(*kmsg.DescribeClusterResponse)
	isSelf := func(b kmsg.DescribeClusterResponseBroker) bool { return model.NodeID(b.NodeID) == self }
	switch {
	case cluster.ErrorCode != 0 || cluster.ClusterID != c.ID.String():
		return noView
	case slices.ContainsFunc(cluster.Brokers, isSelf):
		return seesUnfenced
	}
	return seesFenced
}
