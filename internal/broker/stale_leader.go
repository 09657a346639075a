package broker

import (
	"fmt"
	"time"

	"ottla.dev/ottla/internal/broker/replica"
)

// A leader that loses contact with the other nodes does not learn that it has been replaced (deposed). Its producers
// time out and look up the leader again, but its consumers would get empty responses until their metadata expires, five
// minutes by default.
//
// A leader that hears neither from the controller nor from an in-sync follower therefore rejects the fetches for which
// it has no records, which makes the consumers refresh their metadata. A wrong guess only costs them a retry, because
// no new record can become visible without the followers. The same applies to a leader that still has its followers,
// but whose lease to accept writes has expired. WatchWrites updates the guess periodically, and Partition.Read acts on
// it.

// deposedAfter is how long the controller and the followers must be silent.
const deposedAfter = 10 * time.Second

// errCutOff is the error of a write after the broker's lease has expired.
var errCutOff = fmt.Errorf("%w: it is cut off from the controllers, so its metadata may be outdated", ErrNotLeader)

// CutOff reports whether the broker rejects all writes, because a controller that it cannot reach may have replaced
// its topics or their leaders.
func (b *Broker) CutOff() bool { return b.cfg.CutOff != nil && b.cfg.CutOff() }

// markDeposed records whether this node has probably been replaced as the partition's leader.
func (b *Broker) markDeposed(p *Partition, now time.Time) {
	var deposed *replica.Role
	if heard := b.probes.controllerHeard.Load(); heard != nil && now.Sub(*heard) >= deposedAfter {
		p.mu.Lock()
		// A follower's fetch pipeline does not visit idle partitions, so first collect the times of its requests.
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
	// The guess holds only for the role that it was made in. A new role means that metadata is arriving again.
	return role != nil && role == p.role.Load()
}
