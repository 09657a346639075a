package divergence

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/broker/replication"
	"ottla.dev/ottla/internal/broker/rewind"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/succession"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/retry"
)

// This file is the leader's side of divergence.go. Say a follower reports that it has the offsets up to 599, and the
// leader's log ends at 300 after a restart. The leader stops its high watermark, so that it acknowledges nothing that
// the follower lacks, and asks the controller to elect the follower. After all replicas were down, the most complete
// log thus leads, although no election has waited for it.

const (
	tailOperation = "replica.tail"
	resignTimeout = 5 * time.Second // of one request to the controller
)

type (
	tailRequest struct {
		Partition model.TopicIDPartition `json:"partition"`
		Epoch     model.Epoch            `json:"epoch"`
		Replica   model.NodeID           `json:"replica"`
		Broker    model.BrokerEpoch      `json:"broker_epoch"`
		Start     model.Offset           `json:"start"` // of the follower's log
		Tail      replication.Tail       `json:"tail"`
	}
	tailResponse struct {
		Verdict replication.Verdict `json:"verdict"`
		Start   model.Offset        `json:"start"` // of the leader's log
	}
)

// Config is what a Resigner needs of the broker.
type Config struct {
	Preparer *replica.Preparer
	Rewinder *rewind.Rewinder
	Guard    *Guard
	Hosted   func(model.TopicIDPartition) (Replica, bool)
	// Eligible reports whether the controller would let a broker join an ISR.
	Eligible func(id model.NodeID, epoch model.BrokerEpoch) bool
	// EndEpoch sends a request to the controller. The result shows in the metadata.
	EndEpoch func(ctx context.Context, req succession.Request)
}

// Resigner ends the leader epochs in which this node should not lead.
type Resigner struct {
	replica.Env
	Config

	comparisons replica.Preparations // of election.go

	mu     sync.Mutex
	ending map[leadership]bool // the requests in progress
}

// NewResigner returns a broker's Resigner.
func NewResigner(env replica.Env, cfg Config) *Resigner {
	return &Resigner{Env: env, Config: cfg, ending: make(map[leadership]bool)}
}

// Serve adds the operation with which followers show their tails.
func (rs *Resigner) Serve(table *operation.Table) {
	operation.Handle(table, tailOperation, acl.ClusterAction, rs.serveTail)
}

// leadership identifies a leader epoch of a local replica.
type leadership struct {
	p     Replica
	epoch model.Epoch
}

// serveTail handles tailOperation. The follower keeps asking while the verdict is Yield.
func (rs *Resigner) serveTail(_ context.Context, _ operation.Caller, req tailRequest) (tailResponse, error) {
	p, ok := rs.Hosted(req.Partition)
	if !ok {
		return tailResponse{}, kerr.UnknownTopicID
	}
	role, err := p.Lead(req.Epoch)
	if err != nil {
		return tailResponse{}, err
	}
	// A leader that has lost records is about to be replaced, and must not make a follower truncate.
	if p.HistoryIncomplete() || !slices.Contains(role.Replicas, req.Replica) {
		return tailResponse{}, kerr.NotLeaderForPartition
	}

	resp := tailResponse{Verdict: replication.Yield, Start: p.StartOffset()}
	at := leadership{p, role.Epoch}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.ending[at] {
		return resp, nil
	}
	// The follower asks again once it is unfenced and has the leader's log start offset.
	ready := rs.Eligible(req.Replica, req.Broker) && !role.Offline(req.Replica) &&
		(req.Start >= resp.Start || resp.Start > req.Tail.From)
	resp.Verdict, err = p.Judge(role, req.Tail, ready)
	if resp.Verdict != replication.Yield || !ready {
		return resp, err
	}
	rs.resignLocked(at, req)
	return resp, nil
}

// resignLocked asks the controller to elect the replica that has shown a tail, unless a request is in progress.
func (rs *Resigner) resignLocked(at leadership, req tailRequest) {
	p := at.p
	switch {
	case rs.ending[at]:
	case req.Tail.Committed():
		why := fmt.Sprintf("it lacks committed records that broker %d has, and gives up the leadership", req.Replica)
		p.Log().Record(destructive.OlderDisk.Because(why), req.Tail.From, req.Tail.End, 0)
	default:
		rs.Logger.Info("handing the leadership to a replica with a longer log",
			"partition", p.Name().String(), "successor", req.Replica, "offset", req.Tail.From, "end", req.Tail.End)
	}
	rs.endLocked(at, succession.Request{
		Successor: req.Replica, SuccessorEpoch: req.Broker, LacksCommitted: req.Tail.Committed(),
	})
}

// AwaitsLaterEpoch reports whether the skips of a leader or of its follower show that a later epoch has been used under
// other metadata (storage.MarkOtherHistory). If so, it asks the controller for an epoch above that one.
func (rs *Resigner) AwaitsLaterEpoch(p Replica, r *replica.Role, skips []storage.Skip) bool {
	used := model.NoEpoch
	// A transaction coordinator learns of the other history from the controller's record of the new epoch.
	isUnknown := false
	for _, s := range skips {
		used = max(used, s.Epoch)
		isUnknown = isUnknown || p.Name().Topic == model.TxnTopic && !s.Accepted() &&
			s.Epoch >= succession.LastUnclean(rs.Cluster.IncomingImage(), p.ID())
	}
	if used <= r.Epoch && !isUnknown {
		return false
	}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	rs.endLocked(leadership{p, r.Epoch}, succession.Request{Successor: model.NoNode, Above: used})
	return true
}

// endLocked asks the controller in the background to end a leader epoch, unless a request is in progress.
func (rs *Resigner) endLocked(at leadership, req succession.Request) {
	if rs.ending[at] || rs.Ctx.Err() != nil {
		return
	}
	req.Partition = at.p.ID()
	req.Epoch = at.epoch
	rs.ending[at] = true
	rs.Tasks.Go(func() {
		rs.repeat(at, req)
		rs.mu.Lock()
		delete(rs.ending, at)
		rs.mu.Unlock()
	})
}

// repeat sends a request until the replica has a role of a later epoch.
func (rs *Resigner) repeat(at leadership, req succession.Request) {
	for range retry.Doubling(replica.MinBackoff, replica.MaxBackoff).Loop(rs.Ctx) {
		if role := at.p.Role(); role.Dead != nil || role.Epoch > at.epoch {
			break
		}
		ctx, cancel := context.WithTimeout(rs.Ctx, resignTimeout)
		rs.EndEpoch(ctx, req)
		cancel()
	}
}
