package broker

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/broker/replication"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/storage"
)

// Say a partition has two replicas, and only the last one to stop is eligible. Its disk goes back, and it is elected
// although the other replica is running and has more. It needs no follower to take writes, so a client could cause a
// conflict before the follower has shown its tail (tail.go).
//
// Such a leader therefore asks the running replicas for their tails before it leads. It waits for no replica that is
// down, and only briefly for one that does not respond.

const (
	compareOperation = "replica.compare"
	compareTimeout   = 250 * time.Millisecond
)

// compareRequest describes the log of an elected leader. The response is a tailRequest.
type compareRequest struct {
	Partition model.TopicIDPartition `json:"partition"`
	Start     model.Offset           `json:"start"`
	End       model.Offset           `json:"end"`
	LastEpoch model.Epoch            `json:"last_epoch"`
	Skips     []storage.Skip         `json:"skips"`
}

// errYielding keeps an elected replica from leading until the controller has elected its successor.
var errYielding = errors.New("a replica with a more complete log is taking over")

// awaitsComparison reports whether a new leader must first compare its log with the other replicas. If so, it starts
// that in the background, and the role is applied again afterwards. The caller holds Broker.applying.
func (y *yielder) awaitsComparison(p *Partition, r *Role) bool {
	others := y.comparable(p, r)
	if len(others) == 0 {
		return false
	}
	step := y.comparisons[p]
	if step == nil {
		step = new(preparation)
		y.comparisons[p] = step
	}
	y.preparer.prepare(p, step, r.Epoch, preparatoryWork{
		what: "compare its log with the other replicas",
		try:  func() error { return y.compare(leadership{p, r.Epoch}, others) },
	})
	return step.finished != r.Epoch
}

// comparable returns the running replicas that a leader must ask before it writes.
func (y *yielder) comparable(p *Partition, r *Role) []model.NodeID {
	writesAlone := r.Recovering || r.MinInsync(p.Topic.Settings()) == 1
	// The replicas of a standby's topic may have records that they have yet to rewind.
	if !r.unverified || !writesAlone || p.Topic.isMirror() || p.rewinds.order.Load() != nil {
		return nil
	}
	return slices.DeleteFunc(r.absent(), func(id model.NodeID) bool {
		m, ok := y.meta.incomingImage().Broker(id)
		return !ok || m.Fenced
	})
}

// compareAgain is for a leader that has waited for something since its election, and is about to write. Other replicas
// may have started meanwhile.
func (y *yielder) compareAgain(p *Partition, epoch model.Epoch) error {
	return y.compare(leadership{p, epoch}, y.comparable(p, p.Role()))
}

// compare returns errYielding if one of the other replicas should lead, and asks the controller for that.
func (y *yielder) compare(at leadership, others []model.NodeID) error {
	p := at.p
	own := replication.LeaderLog{End: p.Log().EndOffset(), High: p.High(), LastEpoch: lastRecordEpoch(p.Log())}
	own.Unverified = true
	req := compareRequest{Partition: p.id(), Start: p.StartOffset(), End: own.End, LastEpoch: own.LastEpoch}
	req.Skips = p.Log().Repair().Skips()
	ctx, cancel := context.WithTimeout(y.ctx, compareTimeout)
	defer cancel()
	var best *tailRequest
	for _, id := range others {
		// A replica that does not respond shows its tail later, when it fetches.
		got, err := operation.Call[tailRequest](ctx, y.peer(id), compareOperation, req)
		if err == nil && got.Tail.From < got.Tail.End && replication.Judge(got.Tail, own) == replication.Yield &&
			!p.lossAccepted(y.meta.incomingImage(), got.Tail.LastEpoch) &&
			(best == nil || got.Tail.End > best.Tail.End) {
			best = &got
		}
	}

	y.mu.Lock()
	defer y.mu.Unlock()
	if best != nil && !y.staying[at] {
		y.yieldLocked(at, *best)
	}
	if y.ending[at] {
		return errYielding
	}
	return nil
}

// serveCompare handles compareOperation.
func (g *tailGuard) serveCompare(_ context.Context, _ operation.Caller, req compareRequest) (tailRequest, error) {
	p := hostedReplica(g.meta, req.Partition)
	if p == nil || p.Log() == nil || p.Role().Dead != nil || p.Role().Leading {
		return tailRequest{}, kerr.ReplicaNotAvailable
	}
	log := p.Log()
	// This log has no tail if it ends in an earlier epoch than the leader's. EpochEnd would then return no epoch.
	// It has none either if an operator has given up what the leader lacks.
	from := log.EndOffset()
	if lastRecordEpoch(log) >= req.LastEpoch && !givesUpRecords(log.Repair().Skips(), req.Skips) {
		own, ownEnd := log.EpochEnd(req.LastEpoch)
		from = replication.TruncationOffset(req.LastEpoch, req.End, own, ownEnd, from)
	}
	tail := p.tailFrom(from)
	err := adoptStart(log, req.Start, tail)
	return tailRequest{Replica: p.self, Broker: g.host.Epoch(), Tail: tail}, err
}
