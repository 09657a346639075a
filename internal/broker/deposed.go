package broker

import (
	"fmt"
	"time"
)

// A leader that loses contact with the other nodes does not learn that it has been replaced. Its
// producers time out and look up the leader again, but its consumers would get empty responses until
// their metadata expires, five minutes by default. A leader that hears neither from the controller
// nor from an in-sync follower therefore rejects the fetches for which it has no records. If it was
// not replaced, its consumers only repeat them: without followers, no records can become visible.
// The same applies to a leader that has its followers, but whose lease has expired.

// deposedAfter is how long the controller and the followers must be silent.
const deposedAfter = 10 * time.Second

// errCutOff is the error of a write after the broker's lease has expired.
var errCutOff = fmt.Errorf("%w: it is cut off from the controllers, so its metadata may be outdated", ErrNotLeader)

// CutOff reports whether the broker rejects all writes, because a controller that it cannot reach may have replaced
// its topics or their leaders.
func (b *Broker) CutOff() bool { return b.cfg.CutOff != nil && b.cfg.CutOff() }

// markDeposed records whether this node has probably been replaced as the partition's leader.
func (b *Broker) markDeposed(p *Partition, now time.Time) {
	var deposed *Role
	if heard := b.probes.controllerHeard.Load(); heard != nil && now.Sub(*heard) >= deposedAfter {
		p.mu.Lock()
		p.hearWatchersLocked()
		if p.lead != nil && (b.CutOff() || p.lead.ISRSilent(now.Add(-deposedAfter))) {
			deposed = p.role.Load()
		}
		p.mu.Unlock()
	}
	p.deposed.Store(deposed)
}

// ProbablyDeposed reports whether this node leads the partition only according to metadata that is
// probably outdated.
func (p *Partition) ProbablyDeposed() bool {
	role := p.deposed.Load()
	return role != nil && role == p.role.Load()
}
