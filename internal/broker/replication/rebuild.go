package replication

import (
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
)

// The replicas of a tiered partition can have different local logs: say the leader's starts at offset 0, and that of a
// follower that joined late starts at 500. When tiering is switched off, the remote segments are to be deleted, and an
// election of that follower would then lose offsets 0 to 499.
//
// A log cannot grow at its start, so the follower must be rebuilt: it discards its log and copies the leader's again.
// That is safe only outside the ISR. The leader therefore removes such followers from the ISR one at a time
// (EvictShort), and then lets each start over (AllowRebuild).

// EvictShort selects one follower whose log starts above start, which the next Propose then removes from the ISR. It
// reports whether a follower is selected.
func (p *Leader) EvictShort(start model.Offset) bool {
	inSync := len(p.state.ISR)
	// Wait until all replicas are in sync, including the follower that was rebuilt last. The remaining members must
	// also suffice for acks=all writes.
	if inSync < len(p.state.Replicas) || inSync <= p.state.MinISR || p.proposed != nil {
		return false
	}
	// A follower that an earlier call has selected comes first, so that no proposal removes two.
	next := slices.IndexFunc(p.followers, func(f follower) bool { return f.evicted })
	if next < 0 {
		next = slices.IndexFunc(p.followers, func(f follower) bool { return f.start > start })
	}
	if next < 0 {
		return false
	}
	p.followers[next].evicted = true
	return true
}

// AllowRebuild reports whether a follower may discard its log now, and if so forgets the follower's progress.
func (p *Leader) AllowRebuild(id model.NodeID) bool {
	f := p.follower(id)
	// The controller must be unable to elect the follower. So the follower must be in neither the ISR nor a proposed
	// ISR, and must not be an eligible leader replica. Such replicas exist only while the ISR is too small (KIP-966).
	if f == nil || f.member || !p.EnoughISR() {
		return false
	}
	*f = newFollower(id)
	return true
}

// Starts returns the lowest and the highest log start offset of all replicas. own is the leader's. lowest is NoOffset
// until every follower has reported its log start offset in a fetch.
func (p *Leader) Starts(own model.Offset) (lowest, highest model.Offset) {
	lowest = own
	highest = own
	for i := range p.followers {
		lowest = min(lowest, p.followers[i].start)
		highest = max(highest, p.followers[i].start)
	}
	return lowest, highest
}
