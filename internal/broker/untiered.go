package broker

import "ottla.dev/ottla/internal/kafka/model"

// While a partition is tiered, each replica has its own local start, and one that joined late has only
// the tail of the log. When tiering is switched off, the leader's local start becomes the log start
// offset. A replica that starts above it reads from the store when it leads, and is rebuilt when it follows:
//
//  1. The leader removes it from the ISR.
//  2. The leader responds to its fetch with OFFSET_OUT_OF_RANGE.
//  3. The follower restarts its log at the leader's start, copies the log and joins the ISR again.

// switchingOff reports whether a partition whose topic is not tiered may still have remote segments.
func (p *Partition) switchingOff() bool {
	if c := p.Chain(); c != nil {
		return len(c.Entries) > 0 && p.isrs.b.tiering.tier.Load() != nil
	}
	if !p.Topic.Settings().RemoteDelete || p.remote.noChain.Load() || model.InternalTopic(p.Topic.Name) {
		return false
	}
	_, hasCatalog := p.isrs.b.Image().Topic(model.TierTopic)
	return hasCatalog && p.isrs.b.tiering.tier.Load() != nil
}

// WhollyLocal reports whether the topic is not tiered, and this replica's disk has the log from its start.
func (p *Partition) WhollyLocal() bool {
	local := p.Log().StartOffset()
	return !p.TieringEnabled() && p.StartOffset() >= local
}

// formerlyTiered reports whether the partition is known to have been tiered, and a follower can copy all of it
// from this replica.
func (p *Partition) formerlyTiered() bool { return p.Chain() != nil && p.WhollyLocal() }

// ReplicaStarts is what a leader knows of the local starts of a partition's replicas.
type ReplicaStarts struct {
	Own model.Offset
	// Known means that all followers have reported theirs. Lowest and Highest include Own.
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

// mustRebuild reports whether the follower that sent a fetch must discard its log, which starts above the
// log start offset start.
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
	return leaderStart < p.Log().StartOffset() && !p.TieringEnabled() && !contains(p.Role().ISR, p.self)
}
