package broker

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/broker/replication"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/retry"
)

// A leader cannot change its ISR by itself. If it stopped waiting for a slow follower while the controller still listed
// that follower, the controller could elect a replica that lacks acknowledged records. So the leader proposes each
// change, and until the metadata shows the result it waits for the members of both the old and the new set, the maximal
// ISR. replication.Leader decides what to propose, and this file sends it.

// recovering is LeaderRecoveryState 1 (KIP-704).
const recovering = 1

// isrs sends ISR changes to the controller (AlterPartition, KIP-497) for all partitions that this
// node leads. An accepted change takes effect when it arrives as metadata, so the response matters
// only if it is a rejection.
//
// It runs a goroutine only while changes are pending.
type isrs struct {
	b   *Broker
	lag time.Duration // replica.lag.time.max.ms

	mu      sync.Mutex
	pending map[*Partition]struct{}
	running bool
}

// enqueue schedules an AlterPartition for the partitions: to send their proposed ISR, or to report
// that an uncleanly elected leader has recovered.
func (i *isrs) enqueue(parts ...*Partition) {
	i.mu.Lock()
	defer i.mu.Unlock()
	for _, p := range parts {
		i.pending[p] = struct{}{}
	}
	if !i.running && len(i.pending) > 0 && i.b.ctx.Err() == nil {
		i.running = true
		i.b.tasks.Go(i.run)
	}
}

// eligible reports whether a broker may join an ISR: it is neither fenced nor shutting down, and
// its broker epoch matches the metadata.
func (i *isrs) eligible(id model.NodeID, epoch model.BrokerEpoch) bool {
	m, ok := i.b.Image().Broker(id)
	return ok && !m.Fenced && !m.InControlledShutdown && (epoch == -1 || epoch == m.Epoch)
}

// live reports whether a broker is registered and unfenced.
func (i *isrs) live(id model.NodeID) bool {
	m, ok := i.b.Image().Broker(id)
	return ok && !m.Fenced
}

// run sends pending changes until there are none.
func (i *isrs) run() {
	backoff := retry.Backoff{First: replica.MinBackoff, Max: replica.MaxBackoff}
	for {
		i.mu.Lock()
		if len(i.pending) == 0 || i.b.ctx.Err() != nil {
			i.running = false
			i.mu.Unlock()
			return
		}
		// Changes that arrive during this request share the next one.
		parts := i.pending
		i.pending = make(map[*Partition]struct{})
		i.mu.Unlock()
		if i.send(parts) {
			backoff.Reset()
			continue
		}
		_ = backoff.Wait(i.b.ctx)
	}
}

// send sends one request for all parts. If some must be retried later, it queues them again and
// returns false.
func (i *isrs) send(parts map[*Partition]struct{}) bool {
	req, requested, versions := i.request(parts)
	if len(requested) == 0 {
		return true
	}
	ctx, cancel := context.WithTimeout(i.b.ctx, replica.ControllerTimeout)
	defer cancel()
	resp, err := i.b.cfg.Controller.Do(ctx, req)
	if err == nil {
		err = kerr.ErrorForCode(resp.(*kmsg.AlterPartitionResponse).ErrorCode)
	}
	if err != nil {
		// The controller may have committed the changes, so the proposals stay in effect and are sent again.
		i.b.cfg.Log.Debug("AlterPartition request failed; retrying", "error", err)
		i.b.events.unaltered.Add(1)
		for _, p := range requested {
			i.enqueue(p)
		}
		return false
	}
	complete := true
	for _, t := range resp.(*kmsg.AlterPartitionResponse).Topics {
		for _, rp := range t.Partitions {
			p := requested[model.TopicIDPartition{ID: t.TopidID, Partition: rp.Partition}]
			if p == nil {
				continue
			}
			switch err := kerr.ErrorForCode(rp.ErrorCode); err {
			case nil:
				if rp.PartitionEpoch == versions[p] { // nothing changed, so no metadata update will follow
					p.proposalRejected()
				}
			case kerr.InvalidUpdateVersion, kerr.FencedLeaderEpoch, kerr.NewLeaderElected, kerr.UnknownTopicID,
				kerr.UnknownTopicOrPartition, kerr.InvalidRequest:
				// A metadata update will resolve the pending ISR change, or already has. Until then
				// the maximal ISR stays in effect. With NEW_LEADER_ELECTED the change was
				// committed, and the new leader has only the records it has fetched: reverting to
				// the old ISR here would acknowledge records that the new leader lacks.
				i.b.cfg.Log.Info("ISR change rejected by the controller", "partition", p.Name().String(), "error", err)
				i.b.events.unaltered.Add(1)
			case kerr.IneligibleReplica: // the change was definitely not committed
				i.b.events.unaltered.Add(1)
				i.b.cfg.Log.Info("ISR change rejected by the controller", "partition", p.Name().String(), "error", err)
				p.proposalRejected()
			default:
				i.enqueue(p)
				complete = false
			}
		}
	}
	return complete
}

// request builds one request from the partitions' proposals. It also returns the partitions
// included and the partition epochs that the proposals are based on.
func (i *isrs) request(parts map[*Partition]struct{}) (
	*kmsg.AlterPartitionRequest, map[model.TopicIDPartition]*Partition, map[*Partition]int32,
) {
	b := i.b
	req := kmsg.NewPtrAlterPartitionRequest()
	req.SetVersion(3)
	req.BrokerID = int32(b.cfg.NodeID)
	req.BrokerEpoch = int64(b.Epoch())
	topics := make(map[model.UUID]int)
	requested := make(map[model.TopicIDPartition]*Partition)
	versions := make(map[*Partition]int32)
	for p := range parts {
		prop, role, ok := p.propose()
		if !ok {
			continue
		}
		at, ok := topics[p.Topic.ID]
		if !ok {
			at = len(req.Topics)
			topics[p.Topic.ID] = at
			t := kmsg.NewAlterPartitionRequestTopic()
			t.TopicID = p.Topic.ID
			req.Topics = append(req.Topics, t)
		}
		rp := kmsg.NewAlterPartitionRequestTopicPartition()
		rp.Partition = p.Index
		rp.LeaderEpoch = int32(role.Epoch)
		rp.PartitionEpoch = prop.Version
		for _, m := range prop.ISR {
			member := kmsg.NewAlterPartitionRequestTopicPartitionNewEpochISR()
			member.BrokerID = int32(m.ID)
			member.BrokerEpoch = int64(m.Broker)
			if m.ID == b.cfg.NodeID {
				member.BrokerEpoch = int64(b.Epoch())
			}
			rp.NewEpochISR = append(rp.NewEpochISR, member)
		}
		req.Topics[at].Partitions = append(req.Topics[at].Partitions, rp)
		requested[p.id()] = p
		versions[p] = prop.Version
	}
	return req, requested, versions
}

// propose returns the ISR to request from the controller, and whether a request is needed.
func (p *Partition) propose() (replication.Proposal, *replica.Role, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	role := p.role.Load()
	if p.lead == nil {
		return replication.Proposal{}, role, false
	}
	prop, ok := p.lead.Propose(time.Now())
	// An uncleanly elected leader sends a request even with an unchanged ISR, to report that it has recovered.
	return prop, role, ok || role.Recovering
}

// proposalRejected discards a proposed ISR that the controller did not commit.
func (p *Partition) proposalRejected() {
	p.mu.Lock()
	if p.lead == nil {
		p.mu.Unlock()
		return
	}
	p.wakeAndUnlock(p.lead.Rejected(time.Now()))
}

// WatchFollowers periodically checks for lagging followers and proposes to remove them from their
// ISRs, until ctx ends.
func (b *Broker) WatchFollowers(ctx context.Context) error {
	every := max(b.isrs.lag/2, minInterval)
	for retry.Sleep(ctx, every) == nil {
		var lagging []*Partition
		for _, f := range b.cfg.LogDirs {
			for p := range b.hosted(f) {
				if p.lagging() {
					lagging = append(lagging, p)
				}
			}
		}
		b.isrs.enqueue(lagging...)
	}
	return nil
}

// CatchingUp returns the number of local replicas that are not in their ISR, and one of them as an example. It ignores
// partitions without a leader and replicas that a reassignment is adding.
func (b *Broker) CatchingUp() (n int, one model.TopicPartition) {
	for p := range b.partitions {
		part, ok := b.current(p)
		if ok && p.Log() != nil && part.Leader >= 0 && !slices.Contains(part.ISR, b.cfg.NodeID) &&
			!slices.Contains(part.Adding, b.cfg.NodeID) {
			n = n + 1
			one = p.Name()
		}
	}
	return n, one
}

// lagging reports whether this node leads the partition, and a follower should leave the ISR.
func (p *Partition) lagging() bool {
	if r := p.role.Load(); !r.Leading || len(r.Replicas) < 2 {
		return false
	}
	// A stalled leader may be why its followers lag. Removing them would leave none to take over.
	if p.writable() != nil {
		return false
	}
	p.mu.Lock()
	if p.lead == nil {
		p.mu.Unlock()
		return false
	}
	lagging, moved := p.lead.Lagging(time.Now())
	p.wakeAndUnlock(moved)
	return lagging
}
