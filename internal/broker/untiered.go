package broker

import "ottla.dev/ottla/internal/kafka/model"

// While a partition is tiered, each replica has its own local start, and one that joined late has only
// the tail of the log. When tiering is switched off, the leader's local start becomes the log start
// offset. A follower that starts above it would raise that offset when it leads, so it is rebuilt:
//
//  1. The leader removes it from the ISR.
//  2. The leader responds to its fetch with OFFSET_OUT_OF_RANGE.
//  3. The follower restarts its log at the leader's start, copies the log and joins the ISR again.

// formerlyTiered reports whether the partition is known to have been tiered, and is not now.
func (p *Partition) formerlyTiered() bool { return p.Chain() != nil && !p.Tiered() }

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
	return leaderStart < p.Log().StartOffset() && !p.Tiered() && !contains(p.Role().ISR, p.self)
}
