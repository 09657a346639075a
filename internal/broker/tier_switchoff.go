package broker

import "ottla.dev/ottla/internal/kafka/model"

// While a partition is tiered, each replica's local log has its own start. The leader may have the offsets from 500 on,
// and a follower that joined late only from 900 on. When tiering is switched off, the leader's local start becomes the
// log start offset. If the remote segments were deleted at once, electing that follower would lose offsets 500 to 899.
//
// So the remote segments stay until all replicas have the whole log. Meanwhile a replica that starts too late reads
// from the store when it leads, and is rebuilt when it follows:
//
//  1. The leader removes it from the ISR.
//  2. The leader responds to its fetch with OFFSET_OUT_OF_RANGE.
//  3. The follower restarts its log at the leader's start, copies the log and joins the ISR again.

// switchingOff reports whether a partition whose topic is not tiered may still have remote segments.
func (p *Partition) switchingOff() bool {
	if c := p.Chain(); c != nil {
		return len(c.Entries) > 0 && p.broker().tier.Load() != nil
	}
	// The list of remote segments (the chain) is not loaded yet. If the topic's config suggests that tiering was
	// switched off, assume that there are segments until the catalog has been checked.
	if !p.Topic.Settings().RemoteDelete || p.remote.noChain.Load() || model.InternalTopic(p.Topic.Name) {
		return false
	}
	_, hasCatalog := p.isrs.b.Image().Topic(model.TierTopic)
	return hasCatalog && p.broker().tier.Load() != nil
}

// WhollyLocal reports whether the topic is not tiered, and this replica's disk has the log from its start.
func (p *Partition) WhollyLocal() bool {
	local := p.Log().StartOffset()
	return !p.TieringEnabled() && p.StartOffset() >= local
}

// formerlyTiered reports whether the partition is known to have been tiered, and a follower can copy the whole log from
// this replica's disk.
func (p *Partition) formerlyTiered() bool { return p.Chain() != nil && p.WhollyLocal() }

// ReplicaStarts has the local start offsets of a partition's replicas, as far as the leader knows them.
type ReplicaStarts struct {
	Own model.Offset
	// Known means that all followers have reported their start. Lowest and Highest include Own.
	Known           bool
	Lowest, Highest model.Offset
}

// ReplicaStarts returns the local starts of the replicas.
func (p *Partition) ReplicaStarts() ReplicaStarts {
	starts := ReplicaStarts{Own: p.Log().StartOffset()}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.lead != nil {
		starts.Lowest, starts.Highest = p.lead.Starts(starts.Own)
		starts.Known = starts.Lowest != model.NoOffset
	}
	return starts
}

// EvictShortFollower starts to rebuild the next follower that lacks the beginning of the log, if there is
// one and the ISR can do without it. The leader of a formerly tiered partition calls it periodically.
func (p *Partition) EvictShortFollower() {
	start := p.StartOffset()
	p.mu.Lock()
	evicted := p.lead != nil && p.formerlyTiered() && p.lead.EvictShort(start)
	p.mu.Unlock()
	if evicted {
		p.isrs.enqueue(p)
	}
}

// mustRebuild reports whether the follower that sent a fetch must discard its log now, because that log begins above
// the partition's log start offset.
func (p *Partition) mustRebuild(r *Read, start model.Offset) bool {
	if r.Start <= start || !p.formerlyTiered() {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.lead != nil && p.lead.AllowRebuild(r.Replica)
}

// mayRebuild reports whether a follower that got OFFSET_OUT_OF_RANGE should restart at the leader's start.
func (p *Partition) mayRebuild(leaderStart model.Offset) bool {
	// A member of the ISR could be elected, so it must never empty its log.
	return leaderStart < p.Log().StartOffset() && !p.TieringEnabled() && !contains(p.Role().ISR, p.self)
}
