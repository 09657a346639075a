package broker

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/text/finding"
)

// Brokers 1 and 2 may both reach the controller, but not each other. Neither is fenced, yet replication and transaction
// markers between them hang. The controller can move the partitions away from one of them, if it is told.
//
// An overdue request alone proves nothing, since the other broker may only be busy with it. That broker is therefore
// probed with ApiVersions on new connections, and reported in heartbeats as unreachable while the probes time out. See
// docs/internals/replication.md.
const (
	overdueAfter = 3 * time.Second
	probeTimeout = 3 * time.Second
	// unreachableAfter is the number of consecutive probes that must time out.
	unreachableAfter = 2
)

// probes holds the state of this broker's links to other nodes.
type probes struct {
	// cutOff is set while the controller keeps this broker out of the ISRs that can do without it.
	cutOff atomic.Bool
	// controllerHeard is the time of the last heartbeat response; nil before the first.
	controllerHeard atomic.Pointer[time.Time]

	mu       sync.Mutex
	timeouts map[model.NodeID]int // for each broker that is being probed, how often it has timed out
}

// UnreachableBrokers returns the unfenced brokers that do not respond to this broker. Package link calls it for each
// heartbeat, which also drives the search for overdue fetches.
func (b *Broker) UnreachableBrokers() controller.Unreachable {
	for _, leader := range b.fetchers.overdue(time.Now()) {
		b.suspect(leader)
	}
	return b.probes.unreachable()
}

// HeartbeatAnswered records a heartbeat response. Of the two brokers at a broken link, the controller chooses one to
// give up its partitions, and cutOff is set if it has chosen this broker. This broker's fetches then tell the leaders
// not to wait for it.
func (b *Broker) HeartbeatAnswered(cutOff bool) {
	b.probes.controllerHeard.Store(new(time.Now()))
	if was := b.probes.cutOff.Swap(cutOff); cutOff && !was {
		b.cfg.Log.Warn("a link to another broker is broken; handing over the partitions that other in-sync " +
			"replicas can take")
	}
}

// LinkConditions returns a health condition for each broker that does not respond to this broker.
func (b *Broker) LinkConditions() (found []finding.Finding) {
	for _, id := range b.probes.unreachable() {
		what := fmt.Sprintf("broker %d does not respond to this broker, although it is not fenced", id)
		found = append(found, condition.New(condition.BrokerUnreachable, what))
	}
	return found
}

func (p *probes) unreachable() (ids controller.Unreachable) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, n := range p.timeouts {
		if n >= unreachableAfter {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// suspect starts to probe a broker, unless that is already being done.
func (b *Broker) suspect(id model.NodeID) {
	p := &b.probes
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, probing := p.timeouts[id]; probing || b.cfg.Dial == nil || b.ctx.Err() != nil {
		return
	}
	if p.timeouts == nil {
		p.timeouts = make(map[model.NodeID]int)
	}
	p.timeouts[id] = 0
	go b.probeUntilReachable(id) // ends with b.ctx
}

// probeUntilReachable probes a broker until it responds or is fenced.
func (b *Broker) probeUntilReachable(id model.NodeID) {
	p := &b.probes
	timeouts := 0
	// The loop needs no pause, because each failed probe has taken probeTimeout.
	for b.peers.serves(id) && b.probeTimesOut(id) {
		timeouts++
		if timeouts == unreachableAfter {
			b.cfg.Log.Warn("another broker is unreachable; check the network between the two in both directions",
				"broker", id)
		}
		p.mu.Lock()
		p.timeouts[id] = timeouts
		p.mu.Unlock()
	}
	if timeouts >= unreachableAfter && b.peers.serves(id) && b.ctx.Err() == nil {
		b.cfg.Log.Info("another broker is reachable again", "broker", id)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.timeouts, id)
}

// probeTimesOut reports whether a broker stays silent. Any other error, such as a refused connection
// or a failed authentication, shows that the link carries packets.
func (b *Broker) probeTimesOut(id model.NodeID) bool {
	addr, err := b.peers.address(id)
	if err != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(b.ctx, probeTimeout)
	defer cancel()
	// Dial includes the ApiVersions exchange.
	c, err := wire.Dial(ctx, b.cfg.Dial, addr, wire.ClientConfig{
		ClientID:   "ottla-probe",
		Negotiator: b.peers.negotiator,
	})
	if err == nil {
		c.Close()
		return false
	}
	// The dialer's own deadline may expire just before the context reports it.
	deadline, _ := ctx.Deadline()
	return !time.Now().Before(deadline) && b.ctx.Err() == nil
}

// requestWatch finds a fetcher's overdue requests without a clock reading for each request. It is
// guarded by fetcher.mu.
type requestWatch struct {
	begun  uint64    // the number of requests, pauses and responses of a pipeline so far
	seen   uint64    // the value of begun at seenAt
	seenAt time.Time // when overdue first saw that value
}

// overdue returns the leaders from which a fetcher has been waiting for a response for too long.
func (fs *fetchers) overdue(now time.Time) (leaders []model.NodeID) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	for _, f := range fs.byLeader {
		if f.overdue(now) {
			leaders = append(leaders, f.leader)
		}
	}
	return leaders
}

func (f *fetcher) overdue(now time.Time) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	w := &f.watch
	// Restart the clock if nothing is in flight, or the fetcher has made progress since the last call.
	if f.cancel == nil || w.seen != w.begun {
		w.seen = w.begun
		w.seenAt = now
	}
	if now.Sub(w.seenAt) < overdueAfter {
		return false
	}
	w.seenAt = now // a long poll causes one probe per overdueAfter
	return true
}
