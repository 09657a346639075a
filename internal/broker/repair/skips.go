package repair

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/broker/divergence"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/storage"
)

// Say replica A loses offsets 100 to 199 while B is down, and an operator accepts the loss. B returns and still has the
// records. Both logs have the same end and the same leader epochs, so Kafka's check for divergence finds nothing, and
// the records would come and go with each election.
//
// Each log therefore lists the ranges that an accepted loss has changed, its skips (storage.Skip). If the leader or a
// follower has any, the two compare their lists in each leader epoch before the follower may fetch. The follower
// truncates its log at the first difference to fetch the rest again, and adopts the leader's list.
//
// Partitions that never had a loss accepted send no request for this.

const skipsOperation = "replica.skips"

type (
	skipsRequest struct {
		Partition model.TopicIDPartition `json:"partition"`
		Replica   model.NodeID           `json:"replica"`
		Broker    model.BrokerEpoch      `json:"broker_epoch"`
		Epoch     model.Epoch            `json:"epoch"`
		Skips     []storage.Skip         `json:"skips"`
	}
	skipsResponse struct {
		Skips      []storage.Skip `json:"skips"`
		Start      model.Offset   `json:"start"`
		LocalStart model.Offset   `json:"local_start"` // above Start if the partition is tiered
	}
)

// errSkipsDiffer is the leader's response to the fetch of a follower that has not reported the same skips.
var errSkipsDiffer = fmt.Errorf("%w: the follower must compare its skipped offsets first", kerr.IneligibleReplica)

// comparison is a follower's state of the comparisons.
type comparison struct {
	mu       sync.Mutex
	matched  *skipsRequest // the latest request that found no difference
	demanded bool          // the leader has responded with errSkipsDiffer since that request
}

// reports has the latest request of each follower, for the replicas that have led. It is no replica.Table, because a
// leader with skips reads it for every fetch.
type reports struct {
	mu     sync.RWMutex
	latest map[Replica][]*skipsRequest
}

func (rs *reports) add(p Replica, req *skipsRequest) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if p.Role().Dead != nil { // Forget may have been called already
		return
	}
	others := slices.DeleteFunc(rs.latest[p], func(old *skipsRequest) bool { return old.Replica == req.Replica })
	rs.latest[p] = append(others, req)
}

// Forget drops the followers' reports to a replica that has been stopped.
func (rp *Repairer) Forget(p Replica) {
	rp.reports.mu.Lock()
	defer rp.reports.mu.Unlock()
	delete(rp.reports.latest, p)
}

// Serve adds the operation with which followers compare their skips.
func (rp *Repairer) Serve(table *operation.Table) {
	operation.Handle(table, skipsOperation, acl.ClusterAction, rp.serveSkips)
}

// confirms reports whether the request, which may be nil, reported the given skips in a leader epoch.
func (req *skipsRequest) confirms(epoch model.Epoch, skips []storage.Skip) bool {
	return req != nil && req.Epoch == epoch && slices.Equal(req.Skips, skips)
}

// serveSkips records a follower's list for CheckFollower, and responds with the leader's list.
func (rp *Repairer) serveSkips(_ context.Context, _ operation.Caller, req skipsRequest) (skipsResponse, error) {
	p, ok := rp.Hosted(req.Partition)
	if !ok {
		return skipsResponse{}, kerr.UnknownTopicID
	}
	role, err := p.Lead(req.Epoch)
	if err != nil {
		return skipsResponse{}, err
	}
	// A leader that has lost records must not make a follower truncate.
	if p.HistoryIncomplete() || !slices.Contains(role.Replicas, req.Replica) {
		return skipsResponse{}, kerr.NotLeaderForPartition
	}
	// The leader epoch is also a coordinator's epoch, which other partitions remember from its transaction markers.
	if rp.Resigner.AwaitsLaterEpoch(p, role, req.Skips) {
		return skipsResponse{}, kerr.NotLeaderForPartition
	}

	rp.reports.add(p, &req)
	skips := p.Log().Repair().Skips()
	return skipsResponse{Skips: skips, Start: p.StartOffset(), LocalStart: p.Log().StartOffset()}, nil
}

// comparesSkips reports whether a broker supports the comparison. Apache Kafka does not.
func comparesSkips(img *image.Image, id model.NodeID) bool {
	return img.BrokerHas(id, feature.Skips)
}

// CheckFollower returns an error unless a follower has reported the same skips as its leader has in an epoch. The
// leader's list must not be empty.
func (rp *Repairer) CheckFollower(
	p Replica, epoch model.Epoch, skips []storage.Skip, follower model.NodeID, broker model.BrokerEpoch,
) error {
	if !comparesSkips(rp.Cluster.Image(), follower) {
		return nil
	}
	rp.reports.mu.RLock()
	defer rp.reports.mu.RUnlock()
	for _, reported := range rp.reports.latest[p] {
		// The report must come from the follower's current broker epoch, because it may have restarted with another
		// disk.
		if reported.Replica == follower && reported.Broker == broker && reported.confirms(epoch, skips) {
			return nil
		}
	}
	return errSkipsDiffer
}

// DemandComparison handles errSkipsDiffer on a follower.
func (rp *Repairer) DemandComparison(p Replica) {
	c := &rp.states.Of(p).comparison
	c.mu.Lock()
	c.demanded = true
	c.mu.Unlock()
	rp.Start(p)
}

// MustCompareSkips reports whether the replica is a follower that may not fetch before compareSkips.
func (rp *Repairer) MustCompareSkips(p Replica) bool {
	role := p.Role()
	if role.Leader == model.NoNode || role.Leader == p.Self() {
		return false
	}
	skips := p.Log().Repair().Skips()
	s := rp.states.Find(p)
	if s == nil { // the replica has never compared its skips
		return len(skips) > 0
	}
	c := &s.comparison
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.demanded || (len(skips) > 0 && !c.matched.confirms(role.Epoch, skips))
}

// compareSkips makes one attempt to compare the follower's skips with the leader's, and reports whether it succeeded.
// If the lists differed, the follower adopts the leader's, and a second attempt then shows the leader that they match.
func (r *job) compareSkips() (progress bool, err error) {
	p := r.p
	part, ok := p.Assignment()
	if !ok || part.Leader == model.NoNode || part.Leader == p.Self() {
		return false, nil
	}
	log := p.Log()
	req := &skipsRequest{
		Partition: p.ID(),
		Replica:   p.Self(),
		Broker:    r.Cluster.Epoch(),
		Epoch:     part.LeaderEpoch,
		Skips:     log.Repair().Skips(),
	}
	if comparesSkips(r.Cluster.Image(), part.Leader) {
		leader, err := operation.Call[skipsResponse](r.Ctx, r.Cluster.Peer(part.Leader), skipsOperation, req)
		if err != nil {
			return false, err
		}
		if !slices.Equal(leader.Skips, req.Skips) {
			return r.withSlot(func() (bool, error) { return r.adoptSkips(log, part, leader) })
		}
	}

	// The lists match, or the leader cannot compare them. Applying the role again starts the fetcher.
	c := &r.state.comparison
	c.mu.Lock()
	c.matched = req
	c.demanded = false
	c.mu.Unlock()
	p.ReapplyRole()
	return true, nil
}

// adoptSkips truncates the log where it may differ from the leader's, and then takes the leader's skips.
func (r *job) adoptSkips(log *storage.Log, part *image.Partition, leader skipsResponse) (progress bool, err error) {
	own := log.Repair().Skips()
	start := max(log.StartOffset(), leader.Start)
	from, differs := storage.FirstDifference(own, leader.Skips, start, log.EndOffset())
	plan := refillPlan{
		from:    from,
		exempt:  []storage.Hole{{To: leader.LocalStart}}, // the leader cannot serve the offsets below its local log
		guarded: !divergence.GivesUpRecords(own, leader.Skips),
		why:     "truncating a replica to refill it from the leader, because only one of them has accepted a loss",
	}
	if log.EndOffset() > 0 &&
		(storage.HasOtherHistory(own, leader.Skips) || storage.HasOtherHistory(leader.Skips, own)) {
		plan.from = start
		plan.why = "copying the leader's log again, because one of the two logs may have another history"
		err = r.refillWhole(log, part, plan, leader)
	} else if differs {
		err = r.refill(log, part, plan)
	}
	if err != nil {
		return false, err
	}
	// Adopt the list only after the truncation. A crash in between then repeats the comparison.
	if err := log.Repair().AdoptSkips(part.LeaderEpoch, leader.Skips); err != nil {
		return false, err
	}
	r.p.ReapplyRole()
	return true, nil
}

// noteCopy must be called before a repair copies the batches in [from, to) from a source whose skips were not compared.
// The source may have accepted a loss that this log does not list, or may have records that this log lists as skipped.
// In either case noteCopy adds a skip, so that the next comparison finds the range.
func noteCopy(p Replica, log *storage.Log, data []byte, from, to model.Offset) error {
	end := from
	placeholders := false
	for b, err := range batch.All(data) {
		if err != nil || end >= to {
			break
		}
		placeholders = placeholders || storage.IsPlaceholder(b)
		end = min(b.NextOffset(), to)
	}
	listed := slices.ContainsFunc(log.Repair().Skips(), func(s storage.Skip) bool { return s.Overlaps(from, end) })
	if !placeholders && !listed {
		return nil
	}
	return p.AddSkip(log, from, end)
}
