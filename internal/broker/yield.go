package broker

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/broker/replication"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/succession"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/retry"
)

// This file is the leader's side of tail.go. Say a follower reports that it has the offsets up to 599, and the leader's
// log ends at 300 after a restart. The leader stops its high watermark, so that it acknowledges nothing that the
// follower lacks, and asks the controller to elect the follower. After all replicas were down, the most complete log
// thus leads, although no election has waited for it.

const (
	tailOperation = "replica.tail"
	yieldTimeout  = 5 * time.Second // of one request to the controller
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

// yielder ends the leader epochs in which this node should not lead.
type yielder struct {
	env

	meta          metadataView
	eligible      func(id model.NodeID, epoch model.BrokerEpoch) bool
	askController func(ctx context.Context, tag uint32, request, response any) error
	peer          func(node model.NodeID) kmsg.Requestor
	preparer      *replica.Preparer

	comparisons replica.Preparations

	mu     sync.Mutex
	ending map[leadership]bool // the requests in progress
	// staying holds the epochs that the controller could not end, because it was rolled back to release 1.1.
	staying map[leadership]bool
}

// leadership identifies a leader epoch of a local replica.
type leadership struct {
	p     *Partition
	epoch model.Epoch
}

// serveTail handles tailOperation. The follower keeps asking while the verdict is Yield.
func (y *yielder) serveTail(_ context.Context, _ operation.Caller, req tailRequest) (tailResponse, error) {
	p := hostedReplica(y.meta, req.Partition)
	if p == nil {
		return tailResponse{}, kerr.UnknownTopicID
	}
	role, err := p.Lead(req.Epoch)
	if err != nil {
		return tailResponse{}, err
	}
	// A leader that has lost records is about to be replaced, and must not make a follower truncate.
	if p.HistoryIncomplete() || !contains(role.Replicas, req.Replica) {
		return tailResponse{}, kerr.NotLeaderForPartition
	}

	resp := tailResponse{Verdict: replication.Yield, Start: p.StartOffset()}
	at := leadership{p, role.Epoch}
	y.mu.Lock()
	defer y.mu.Unlock()
	if y.ending[at] {
		return resp, nil
	}
	req.Tail.CannotLead = req.Tail.CannotLead || y.staying[at]
	// The follower asks again once it is unfenced and has the leader's log start offset.
	ready := y.eligible(req.Replica, req.Broker) && !role.Offline(req.Replica) &&
		(req.Start >= resp.Start || resp.Start > req.Tail.From)
	if resp.Verdict, err = p.judge(role, req.Tail, ready); resp.Verdict != replication.Yield || !ready {
		return resp, err
	}
	y.yieldLocked(at, req)
	return resp, nil
}

// yieldLocked asks the controller to elect the replica that has shown a tail, unless a request is in progress.
func (y *yielder) yieldLocked(at leadership, req tailRequest) {
	p := at.p
	switch {
	case y.ending[at]:
	case req.Tail.Committed():
		why := fmt.Sprintf("it lacks committed records that broker %d has, and gives up the leadership", req.Replica)
		p.Log().Record(destructive.OlderDisk.Because(why), req.Tail.From, req.Tail.End, 0)
	default:
		y.logger.Info("handing the leadership to a replica with a longer log",
			"partition", p.Name().String(), "successor", req.Replica, "offset", req.Tail.From, "end", req.Tail.End)
	}
	y.endLocked(at, succession.Request{
		Successor: req.Replica, SuccessorEpoch: req.Broker, LacksCommitted: req.Tail.Committed(),
	})
}

// judge returns the verdict on a follower's tail. If the leader must yield and the follower is ready, it also stops the
// high watermark for the rest of the epoch. Both happen under the lock, so that no write is acknowledged in between.
func (p *Partition) judge(role *replica.Role, tail replication.Tail, ready bool) (replication.Verdict, error) {
	log := p.Log()
	own := replication.LeaderLog{End: log.EndOffset(), LastEpoch: replica.LastRecordEpoch(log), Unverified: role.Unverified}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.lead == nil || p.Role().Epoch != role.Epoch || p.lead.High() > own.End { // own is outdated
		return "", ErrNotLeader
	}
	own.High = p.lead.High()
	verdict := replication.Judge(tail, own)
	if verdict == replication.Yield && ready {
		p.lead.Pause()
	}
	return verdict, nil
}

// awaitsLaterEpoch reports whether the skips of a leader or of its follower show that a later epoch has been used under
// other metadata (storage.MarkOtherHistory). If so, it asks the controller for an epoch above that one.
func (y *yielder) awaitsLaterEpoch(p *Partition, r *replica.Role, skips []storage.Skip) bool {
	used := model.NoEpoch
	// A transaction coordinator learns of the other history from the controller's record of the new epoch.
	isUnknown := false
	for _, s := range skips {
		used = max(used, s.Epoch)
		isUnknown = isUnknown || p.Topic.Name == model.TxnTopic && !s.Accepted() &&
			s.Epoch >= succession.LastUnclean(y.meta.incomingImage(), p.id())
	}
	if used <= r.Epoch && !isUnknown {
		return false
	}
	y.mu.Lock()
	defer y.mu.Unlock()
	y.endLocked(leadership{p, r.Epoch}, succession.Request{Successor: model.NoNode, Above: used})
	return true
}

// endLocked asks the controller in the background to end a leader epoch, unless a request is in progress.
func (y *yielder) endLocked(at leadership, req succession.Request) {
	if y.ending[at] || y.ctx.Err() != nil {
		return
	}
	req.Partition = at.p.id()
	req.Epoch = at.epoch
	y.ending[at] = true
	y.tasks.Go(func() {
		err := y.repeat(at, req)
		y.mu.Lock()
		delete(y.ending, at)
		if err != nil {
			y.staying[at] = true
		}
		y.mu.Unlock()
		if err != nil {
			at.p.stayLeader(at.epoch)
		}
	})
}

// repeat sends a request until the replica has a role of a later epoch. It returns ErrOldController if the
// replica must go on leading instead of a successor.
func (y *yielder) repeat(at leadership, req succession.Request) error {
	backoff := retry.Backoff{First: replica.MinBackoff, Max: replica.MaxBackoff}
	for role := at.p.Role(); role.Dead == nil && role.Epoch <= at.epoch; role = at.p.Role() {
		ctx, cancel := context.WithTimeout(y.ctx, yieldTimeout)
		err := y.askController(ctx, succession.RequestTag, req, &struct{}{})
		cancel()
		if errors.Is(err, ErrOldController) && req.Successor != model.NoNode {
			return err
		}
		if backoff.Wait(y.ctx) != nil {
			break
		}
	}
	return nil
}

// stayLeader lets the high watermark move again after judge has stopped it.
func (p *Partition) stayLeader(epoch model.Epoch) {
	p.mu.Lock()
	if p.lead == nil || p.Role().Epoch != epoch {
		p.mu.Unlock()
		return
	}
	p.wakeAndUnlock(p.lead.Resume())
}
