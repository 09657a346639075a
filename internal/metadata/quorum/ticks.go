package quorum

import (
	"time"

	"go.etcd.io/raft/v3"

	"ottla.dev/ottla/internal/kafka/model"
)

// Raft measures time in ticks, and a time.Ticker drops ticks while the process or the loop goroutine is paused. Say the
// leader's virtual machine is frozen for a minute, and the other voters elect a new leader. When the old leader wakes
// up, Raft has seen almost no time pass, and would let it lead for up to two more election timeouts. It would meanwhile
// confirm to brokers that their stale metadata is current (link.Lease).
//
// The loop therefore delivers a leader's missed ticks before anything else, which makes it step down. Quorum.Status may
// be called before the loop runs again, so it checks the clock itself, and reports no leader once the leader's last
// tick is two election timeouts old.

// checkQuorumTicks is the number of ticks within which a leader that hears from no majority steps down.
const checkQuorumTicks = 2 * electionTicks

// tick advances Raft's clock by one interval.
func (q *Quorum) tick() {
	q.core.ticked = q.core.ticked.Add(q.tickInterval())
	q.core.node.Tick()
}

// makeUpTicks gives a leader the ticks that it has missed. It must precede the handling of messages and requests.
func (q *Quorum) makeUpTicks() {
	c := &q.core
	// Only a leader that other voters could have replaced needs its missed ticks.
	if c.leading == nil || len(c.voters) < 2 {
		c.ticked = time.Now()
		return
	}
	missed := int(time.Since(c.ticked)/q.tickInterval()) - 1 // the ticker's channel still holds one tick
	for ; missed > 0 && c.node.BasicStatus().RaftState == raft.StateLeader; missed-- {
		q.tick()
	}
}

// leadsUntil returns the time after which this node must no longer be reported as the leader, unless the loop has
// ticked again. It returns the zero time on a follower and on a sole voter.
func (q *Quorum) leadsUntil() time.Time {
	if c := &q.core; c.leading != nil && len(c.voters) > 1 {
		return c.ticked.Add(checkQuorumTicks * q.tickInterval())
	}
	return time.Time{}
}

// expireLeadership corrects the status of a leader that will step down as soon as its loop runs.
func (s *Status) expireLeadership() {
	if !s.leadsUntil.IsZero() && time.Now().After(s.leadsUntil) {
		s.Leader = model.NoNode
		s.Active = false
		s.Progress = nil
	}
}
