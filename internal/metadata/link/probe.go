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

// A broker's heartbeats fail both when the controllers are stopped and when a network partition hides them. In the
// first case it may go on accepting writes. In the second, the controller may already have given its partitions to
// other brokers. This file collects the evidence that tells the cases apart: it asks each voter whether it has a
// leader, and each other broker whether it has seen this broker fenced. renew.go draws the conclusion.

// Cluster lets a broker whose heartbeats fail find out whether it is cut off or the controllers are down.
type Cluster struct {
	ID model.ClusterID
	// OnlyVoter reports whether this node is the whole quorum, so that it cannot be cut off from it.
	OnlyVoter func() bool
	// Voters returns the addresses of the voters. Brokers returns the addresses of the other unfenced brokers.
	Voters, Brokers       func() []string
	DialVoter, DialBroker Dial
}

// A probeResult holds the responses of the other nodes.
type probeResult struct {
	voters  []voterState
	brokers []brokerView
}

// voterState is the result of probing one voter. It is zero for a voter that is silent or follows a leader, since
// either may be part of a working quorum.
type voterState struct {
	outOfQuorum bool // it is stopped, or knows no leader that can commit
	active      bool
	committed   model.Offset // the high watermark, if active
}

// A brokerView is the state of this broker in another broker's metadata.
type brokerView int8

const (
	noView brokerView = iota // the other broker gave no usable response
	seesUnfenced
	seesFenced
)

// IsStopped reports whether the error of a connection attempt shows that a node is not running: its port refuses
// connections, or its DNS name does not exist, as for a stopped Kubernetes pod. A timeout shows nothing.
func IsStopped(err error) bool {
	lookup, isLookup := errors.AsType[*net.DNSError](err)
	return errors.Is(err, syscall.ECONNREFUSED) || isLookup && lookup.IsNotFound
}

// probe queries all nodes at once, on new connections, with requests that Apache Kafka also serves.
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

// askVoter returns the state of one voter. It uses Fetch, which a controller serves even while its disk blocks all
// other requests.
func (c Cluster) askVoter(ctx context.Context, addr string) voterState {
	conn, err := wire.Dial(ctx, c.DialVoter, addr, clientConfig(nil))
	if err != nil {
		return voterState{outOfQuorum: IsStopped(err)}
	}
	defer conn.Close()
	// A Fetch must have the current epoch. The rejection of epoch 0 supplies it for a second attempt.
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

// probeOffset is beyond the end of any metadata log.
const probeOffset = math.MaxInt64

// IsProbe reports whether a Fetch is such a probe of a voter's state. A controller should respond to it even if it
// serves no metadata, because the sender takes a closed connection for a voter that may belong to a working quorum.
func IsProbe(req *kmsg.FetchRequest) bool {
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

// askBroker returns whether the broker at addr lists the broker self as unfenced.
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
