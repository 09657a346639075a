package divergence

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/broker/replication"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/storage"
)

// Say a partition has two replicas, and only the last one to stop is eligible. Its disk goes back, and it is elected
// although the other replica is running and has more. It needs no follower to take writes, so a client could cause a
// conflict before the follower has shown its tail (divergence.go).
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

// errResigning keeps an elected replica from leading until the controller has elected its successor.
var errResigning = errors.New("a replica with a more complete log is taking over")

// AwaitsComparison reports whether a new leader must first compare its log with the other replicas. If so, it starts
// that in the background, and the role is applied again afterwards. The caller holds Preparer.Applying.
func (rs *Resigner) AwaitsComparison(p Replica, r *replica.Role) bool {
	others := rs.toAsk(p, r)
	if len(others) == 0 {
		return false
	}
	rs.Preparer.Prepare(p, &rs.comparisons, r.Epoch, replica.Work{
		What: "compare its log with the other replicas",
		Try:  func() error { return rs.compare(leadership{p, r.Epoch}, others) },
	})
	return !rs.comparisons.Finished(p, r.Epoch)
}

// toAsk returns the running replicas that a leader must ask before it writes.
func (rs *Resigner) toAsk(p Replica, r *replica.Role) []model.NodeID {
	writesAlone := r.Recovering || p.MinInsync(r) == 1
	// The replicas of a standby's topic may have records that they have yet to rewind.
	if !r.Unverified || !writesAlone || p.IsMirror() || rs.Rewinder.Pending(p) {
		return nil
	}
	return slices.DeleteFunc(r.Absent(), func(id model.NodeID) bool {
		m, ok := rs.Cluster.IncomingImage().Broker(id)
		return !ok || m.Fenced
	})
}

// CompareAgain is for a leader that has waited for something since its election, and is about to write. Other replicas
// may have started meanwhile. It returns an error if one of them is taking over.
func (rs *Resigner) CompareAgain(tp model.TopicIDPartition, epoch model.Epoch) error {
	p, ok := rs.Hosted(tp)
	if !ok {
		return nil
	}
	return rs.compare(leadership{p, epoch}, rs.toAsk(p, p.Role()))
}

// compare returns errResigning if one of the other replicas should lead, and asks the controller for that.
func (rs *Resigner) compare(at leadership, others []model.NodeID) error {
	p := at.p
	own := replication.LeaderLog{End: p.Log().EndOffset(), High: p.High(), LastEpoch: replica.LastRecordEpoch(p.Log())}
	own.Unverified = true
	req := compareRequest{Partition: p.ID(), Start: p.StartOffset(), End: own.End, LastEpoch: own.LastEpoch}
	req.Skips = p.Log().Repair().Skips()
	ctx, cancel := context.WithTimeout(rs.Ctx, compareTimeout)
	defer cancel()
	var best *tailRequest
	for _, id := range others {
		// A replica that does not respond shows its tail later, when it fetches.
		got, err := operation.Call[tailRequest](ctx, rs.Cluster.Peer(id), compareOperation, req)
		if err == nil && got.Tail.From < got.Tail.End && replication.Judge(got.Tail, own) == replication.Yield &&
			!rs.Guard.LossAccepted(p, rs.Cluster.IncomingImage(), got.Tail.LastEpoch) &&
			(best == nil || got.Tail.End > best.Tail.End) {
			best = &got
		}
	}

	rs.mu.Lock()
	defer rs.mu.Unlock()
	if best != nil {
		rs.resignLocked(at, *best)
	}
	if rs.ending[at] {
		return errResigning
	}
	return nil
}

// Serve adds the operation with which an elected leader asks for this broker's tails.
func (g *Guard) Serve(table *operation.Table) {
	operation.Handle(table, compareOperation, acl.ClusterAction, g.serveCompare)
}

// serveCompare handles compareOperation.
func (g *Guard) serveCompare(_ context.Context, _ operation.Caller, req compareRequest) (tailRequest, error) {
	p, ok := g.hosted(req.Partition)
	if !ok || p.Log() == nil || p.Role().Dead != nil || p.Role().Leading {
		return tailRequest{}, kerr.ReplicaNotAvailable
	}
	log := p.Log()
	// This log has no tail if it ends in an earlier epoch than the leader's. EpochEnd would then return no epoch.
	// It has none either if an operator has given up what the leader lacks.
	from := log.EndOffset()
	if replica.LastRecordEpoch(log) >= req.LastEpoch && !GivesUpRecords(log.Repair().Skips(), req.Skips) {
		own, ownEnd := log.EpochEnd(req.LastEpoch)
		from = replication.TruncationOffset(req.LastEpoch, req.End, own, ownEnd, from)
	}
	tail := TailFrom(p, from)
	err := adoptStart(log, req.Start, tail)
	return tailRequest{Replica: p.Self(), Broker: g.Cluster.Epoch(), Tail: tail}, err
}
