package broker

import (
	"context"
	"time"

	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// Say offsets 0 to 999 of a tiered partition are in the object store, and an unclean election or a disk failure leaves
// a leader whose log ends at 600. If that leader accepted writes, they would get offsets from 600 on, and the uploaded
// records with the same offsets would be dropped.
//
// A replica that may have lost records therefore compares its log with the partition's chain, the committed list of its
// remote segments, before it leads. If the chain ends later, the log restarts at the chain's end: 1000 in the example.
// Broker.mayFence starts the comparison while it applies a new role.

// Chains reads the committed chains of partitions. Package tier implements it.
type Chains interface {
	Get(ctx context.Context, ids ...model.TopicIDPartition) (map[model.TopicIDPartition]chain.Chain, error)
}

// SetChains gives the broker the catalog of remote segments. It must be called before Load.
func (b *Broker) SetChains(c Chains) { b.tiering.chains = c }

// awaitsChain reports whether a newly elected leader must first compare its log with the chain. If so, it starts the
// comparison in the background, and the role is applied again when that has succeeded. handover is nil unless the
// partition was promoted from a standby's mirror. The caller holds b.applying.
func (b *Broker) awaitsChain(p *Partition, r *replica.Role, handover *mirror.Handover) bool {
	// In epoch 0 there has been no earlier leader that could have uploaded anything.
	if b.tiering.chains == nil || !p.TieringEnabled() || r.Epoch == 0 || b.tiering.comparisons.Finished(asReplica{p}, r.Epoch) {
		return false
	}
	// Most leaders have a complete log and need not wait for the catalog. A partition's only replica is always checked
	// when it returns, because no other replica can show whether it lost the end of its log while it was down.
	returnsAlone := len(r.Replicas) == 1 && !p.Role().Leading
	// A standby's rewind order may have emptied the log (package rewind).
	mayHaveRestarted := b.rewinder.Pending(asReplica{p}) && p.Log().StartOffset() == p.Log().EndOffset()
	mayHaveLost := r.Recovering || returnsAlone || mayHaveRestarted || p.Log().EndOffset() == 0
	if !mayHaveLost && !p.showsLostMarker(handover) {
		return false
	}
	began := time.Now()
	b.preparer.Prepare(asReplica{p}, &b.tiering.comparisons, r.Epoch, replica.Work{
		What: "compare its log with its remote segments",
		Try:  func() error { return b.continueChain(p, r.Epoch, began) },
	})
	return true
}

// showsLostMarker reports whether the log has an open transaction that begins among the uploaded offsets. A segment is
// uploaded only after its transactions have ended, so the log has probably lost that transaction's marker.
func (p *Partition) showsLostMarker(handover *mirror.Handover) bool {
	unstable, hasOpenTxn := p.Log().UnstableOffset()
	if !hasOpenTxn {
		return false
	}
	// Offsets below the local start are in the store. A transaction is open there if the node crashed after
	// continueChain, before it had written the markers.
	uploaded := p.Log().StartOffset()
	if c := p.Chain(); c != nil && handover != nil && unstable < handover.End {
		// While the partition was a mirror, it left such a transaction open for the source cluster's marker, which will
		// no longer come.
		uploaded = max(uploaded, c.End)
	}
	return max(unstable, p.StartOffset()) < uploaded
}

// continueChain restarts the log at the end of its chain, if the log ends earlier. The restarted log inherits the
// transactions that are open at the chain's end, so that txntier.go writes their markers before the replica leads.
func (b *Broker) continueChain(p *Partition, epoch model.Epoch, began time.Time) error {
	stored, err := b.tiering.loadChain(p)
	if err != nil {
		return err
	}
	p.SetChain(stored) // for chainOfLostMarkers
	// Ignore the remote segments that a pending rewind order is about to remove.
	c := p.Rewound(stored, 0)
	// A rewound mirror does not continue after the rest of its chain. The source cluster may end the transactions that
	// are open there with other outcomes than the store has recorded.
	if c.End < stored.End && p.Topic.isMirror() {
		c = c.Cut(c.Start, 0)
	}
	// A complete log with records from after the chain's last commit has diverged from it, and an operator has chosen
	// this side of the conflict (tail.go).
	log := p.Log()
	diverged := replica.LastRecordEpoch(log) > stored.LeaderEpoch && log.Loss() == nil && len(log.Repair().Skips()) == 0
	if c.End <= log.EndOffset() || diverged {
		return nil
	}
	open, err := b.txnRecovery.txnsAtEnd(p, c, began)
	if err != nil {
		return err
	}
	b.cfg.Log.Warn("the log ends before the records in the object store; continuing after those",
		"partition", p.Name().String(), "end", p.Log().EndOffset(), "remote_end", c.End)
	return p.restartWith(epoch, c.End, open)
}
