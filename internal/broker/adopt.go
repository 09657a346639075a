package broker

import (
	"context"
	"time"

	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// A leader that was elected uncleanly, or whose disk has lost data, may have less than the object store.
// If it accepted writes, they would take the offsets of uploaded records, and those would be dropped. So
// such a replica first compares its log with the chain, and continues at the chain's end if that is later.

// Chains reads the committed chains of partitions. Package tier implements it.
type Chains interface {
	Get(ctx context.Context, ids ...model.TopicIDPartition) (map[model.TopicIDPartition]chain.Chain, error)
}

// SetChains gives the broker the catalog of remote segments. It must be called before Load.
func (b *Broker) SetChains(c Chains) { b.tiering.chains = c }

// awaitsChain reports whether a replica must not start to lead in a role yet. It then starts the
// comparison, which applies the role again. The caller holds b.applying.
func (b *Broker) awaitsChain(p *Partition, r *Role, handover *mirror.Handover) bool {
	if b.tiering.chains == nil || !p.TieringEnabled() || r.Epoch == 0 || p.remote.comparison.finished == r.Epoch {
		return false
	}
	// Nothing shows whether an only replica has lost the end of its log while it was down.
	returnsAlone := len(r.Replicas) == 1 && !p.Role().Leading
	mayHaveRestarted := p.rewinds.order.Load() != nil && p.Log().StartOffset() == p.Log().EndOffset()
	mayHaveLost := r.Recovering || returnsAlone || mayHaveRestarted || p.Log().EndOffset() == 0
	if !mayHaveLost && !p.showsLostMarker(handover) {
		return false
	}
	began := time.Now()
	b.preparer.prepare(p, &p.remote.comparison, r.Epoch, preparatoryWork{
		what: "compare its log with its remote segments",
		try:  func() error { return b.continueChain(p, r.Epoch, began) },
	})
	return true
}

// showsLostMarker reports whether an earlier leader epoch has left a transaction open that seems to be uploaded.
func (p *Partition) showsLostMarker(handover *mirror.Handover) bool {
	unstable, hasOpenTxn := p.Log().UnstableOffset()
	if !hasOpenTxn {
		return false
	}
	uploaded := p.Log().StartOffset() // a crash may have followed continueChain
	if c := p.Chain(); c != nil && handover != nil && unstable < handover.End {
		uploaded = max(uploaded, c.End) // as a mirror, it has waited for the source's marker
	}
	return max(unstable, p.StartOffset()) < uploaded
}

// continueChain restarts the log at the end of its chain, if it ends before that. The transactions that are open there
// are then open in the log, so they get their markers before it leads.
func (b *Broker) continueChain(p *Partition, epoch model.Epoch, began time.Time) error {
	stored, err := b.tiering.loadChain(p)
	if err != nil {
		return err
	}
	p.SetChain(stored) // for chainOfLostMarkers
	c := p.Rewound(stored, 0)
	if c.End < stored.End && p.Topic.isMirror() { // the source may end the transactions that are open there differently
		c = c.Cut(c.Start, 0)
	}
	if c.End <= p.Log().EndOffset() {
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
