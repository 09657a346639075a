package broker

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/operation"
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

// skipComparisons is a replica's state of the comparisons. It is guarded by Partition.mu.
type skipComparisons struct {
	reported map[model.NodeID]*skipsRequest // on a leader, each follower's latest request

	matched  *skipsRequest // on a follower, the latest request that found no difference
	demanded bool          // the leader has responded with errSkipsDiffer since that request
}

// confirms reports whether the request, which may be nil, reported the given skips in a leader epoch.
func (req *skipsRequest) confirms(epoch model.Epoch, skips []storage.Skip) bool {
	return req != nil && req.Epoch == epoch && slices.Equal(req.Skips, skips)
}

// serveSkips records a follower's list for checkFollower, and responds with the leader's list.
func (rp *repairer) serveSkips(_ context.Context, _ operation.Caller, req skipsRequest) (skipsResponse, error) {
	p := hostedReplica(rp.meta, req.Partition)
	if p == nil {
		return skipsResponse{}, kerr.UnknownTopicID
	}
	role, err := p.Lead(req.Epoch)
	if err != nil {
		return skipsResponse{}, err
	}
	// A leader that has lost records must not make a follower truncate.
	if p.HistoryIncomplete() || !contains(role.Replicas, req.Replica) {
		return skipsResponse{}, kerr.NotLeaderForPartition
	}
	// The leader epoch is also a coordinator's epoch, which other partitions remember from its transaction markers.
	if rp.yielder.awaitsLaterEpoch(p, role, req.Skips) {
		return skipsResponse{}, kerr.NotLeaderForPartition
	}

	p.mu.Lock()
	if p.skips.reported == nil {
		p.skips.reported = make(map[model.NodeID]*skipsRequest)
	}
	p.skips.reported[req.Replica] = &req
	p.mu.Unlock()
	skips := p.Log().Repair().Skips()
	return skipsResponse{Skips: skips, Start: p.StartOffset(), LocalStart: p.Log().StartOffset()}, nil
}

// comparesSkips reports whether a broker supports the comparison. Apache Kafka and earlier releases do not.
func comparesSkips(img *image.Image, id model.NodeID) bool {
	m, ok := img.Broker(id)
	return ok && slices.ContainsFunc(m.Features, func(f image.FeatureRange) bool { return f.Name == feature.Skips })
}

// checkFollower returns an error if the leader must not serve a follower's fetch.
func (p *Partition) checkFollower(r *Read, role *Role) error {
	if r.Replica == role.Leader || !contains(role.Replicas, r.Replica) {
		return ErrNotLeader
	}
	skips := p.Log().Repair().Skips()
	if len(skips) == 0 || !comparesSkips(p.isrs.b.Image(), r.Replica) {
		return nil
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	reported := p.skips.reported[r.Replica]
	// The report must come from the follower's current broker epoch, because it may have restarted with another disk.
	if !reported.confirms(role.Epoch, skips) || reported.Broker != r.Broker {
		return errSkipsDiffer
	}
	return nil
}

// demandComparison handles errSkipsDiffer on a follower.
func (rp *repairer) demandComparison(p *Partition) {
	p.mu.Lock()
	p.skips.demanded = true
	p.mu.Unlock()
	rp.start(p)
}

// mustCompareSkips reports whether the replica is a follower that may not fetch before compareSkips.
func (p *Partition) mustCompareSkips() bool {
	role := p.Role()
	if role.Leader == model.NoNode || role.Leader == p.self {
		return false
	}
	skips := p.Log().Repair().Skips()
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.skips.demanded || (len(skips) > 0 && !p.skips.matched.confirms(role.Epoch, skips))
}

// compareSkips makes one attempt to compare the follower's skips with the leader's, and reports whether it succeeded.
// If the lists differed, the follower adopts the leader's, and a second attempt then shows the leader that they match.
func (r *repair) compareSkips() (progress bool, err error) {
	p := r.p
	part, ok := r.meta.current(p)
	if !ok || part.Leader == model.NoNode || part.Leader == p.self {
		return false, nil
	}
	log := p.Log()
	req := &skipsRequest{
		Partition: p.id(),
		Replica:   p.self,
		Broker:    r.host.Epoch(),
		Epoch:     part.LeaderEpoch,
		Skips:     log.Repair().Skips(),
	}
	if comparesSkips(r.meta.Image(), part.Leader) {
		leader, err := operation.Call[skipsResponse](r.ctx, r.host.Peer(part.Leader), skipsOperation, req)
		if err != nil {
			return false, err
		}
		if !slices.Equal(leader.Skips, req.Skips) {
			return r.withSlot(func() (bool, error) { return r.adoptSkips(log, part, leader) })
		}
	}

	// The lists match, or the leader cannot compare them. Applying the role again starts the fetcher.
	p.mu.Lock()
	p.skips.matched = req
	p.skips.demanded = false
	p.mu.Unlock()
	r.logs.reapplyRole(p)
	return true, nil
}

// adoptSkips truncates the log where it may differ from the leader's, and then takes the leader's skips.
func (r *repair) adoptSkips(log *storage.Log, part *image.Partition, leader skipsResponse) (progress bool, err error) {
	own := log.Repair().Skips()
	start := max(log.StartOffset(), leader.Start)
	from, differs := storage.FirstDifference(own, leader.Skips, start, log.EndOffset())
	plan := refillPlan{
		from:    from,
		exempt:  []storage.Hole{{To: leader.LocalStart}}, // the leader cannot serve the offsets below its local log
		guarded: !givesUpRecords(own, leader.Skips),
		why:     "truncating a replica to refill it from the leader, because only one of them has accepted a loss",
	}
	if log.EndOffset() > 0 &&
		(storage.HasOtherHistory(own, leader.Skips) || storage.HasOtherHistory(leader.Skips, own)) {
		differs = true
		plan.from = start
		plan.whole = &leader
		plan.why = "copying the leader's log again, because one of the two logs may have another history"
	}
	if differs {
		if err := r.refill(log, part, plan); err != nil {
			return false, err
		}
	}
	// Adopt the list only after the truncation. A crash in between then repeats the comparison.
	if err := log.Repair().AdoptSkips(part.LeaderEpoch, leader.Skips); err != nil {
		return false, err
	}
	r.logs.reapplyRole(r.p)
	return true, nil
}

// givesUpRecords reports whether two lists of skips differ by one that makes a follower give up the records which its
// leader lacks: the leader's accepted loss, or the mark of another history (storage.MarkOtherHistory) on the follower's
// log alone.
func givesUpRecords(own, leaders []storage.Skip) bool {
	accepted := func(s storage.Skip) bool { return s.Accepted() && !slices.Contains(own, s) }
	return slices.ContainsFunc(leaders, accepted) ||
		storage.HasOtherHistory(own, leaders) && !storage.HasOtherHistory(leaders, own)
}

// addSkip records that the log is about to change in [from, to) in a way that other replicas cannot see.
func (p *Partition) addSkip(log *storage.Log, from, to model.Offset) error {
	defer p.notifyWatchers() // followers must compare their skips again
	return log.Repair().AddSkip(storage.Skip{From: from, To: to, Node: p.self, Epoch: p.Role().Epoch})
}

// noteCopy must be called before a repair copies the batches in [from, to) from a source whose skips were not compared.
// The source may have accepted a loss that this log does not list, or may have records that this log lists as skipped.
// In either case noteCopy adds a skip, so that the next comparison finds the range.
func (p *Partition) noteCopy(log *storage.Log, data []byte, from, to model.Offset) error {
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
	return p.addSkip(log, from, end)
}
