package tiered

import (
	"time"

	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/broker/rewind"
	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/storage/format"
)

// Say offsets 0 to 999 of a tiered partition are in the object store, and an unclean election or a disk failure leaves
// a leader whose log ends at 600. If that leader accepted writes, they would get offsets from 600 on, and the uploaded
// records with the same offsets would be dropped.
//
// A replica that may have lost records therefore compares its log with the partition's chain, the committed list of its
// remote segments, before it leads. If the chain ends later, the log restarts at the chain's end: 1000 in the example.
// The broker starts the comparison while it applies a new role.

// Replica is what the comparison needs of a replica.
type Replica interface {
	replica.Replica

	// Chain returns the committed chain as it was last loaded, or nil. It must not be modified.
	Chain() *chain.Chain
	// SetChain publishes a committed chain, unless a later version is known.
	SetChain(c chain.Chain)
	// RestartWith restarts the log above its end, at an offset below which all records are committed.
	RestartWith(epoch model.Epoch, start model.Offset, producers []format.ProducerEntry) error
}

// Comparer compares the logs of newly elected leaders with their chains.
type Comparer struct {
	replica.Env

	Store    *Store
	Preparer *replica.Preparer
	Rewinder *rewind.Rewinder
	// TxnsAtEnd returns the state of the producers whose transactions are open at the end of a chain. began is the time
	// of the first attempt.
	TxnsAtEnd func(p replica.Replica, c chain.Chain, began time.Time) ([]format.ProducerEntry, error)

	comparisons replica.Preparations
}

// Compared reports whether a replica has compared its log with the chain in a leader epoch. The caller holds
// Preparer.Applying.
func (c *Comparer) Compared(p replica.Replica, epoch model.Epoch) bool {
	return epoch > 0 && c.comparisons.Finished(p, epoch)
}

// AwaitsChain reports whether a newly elected leader must first compare its log with the chain. If so, it starts the
// comparison in the background, and the role is applied again when that has succeeded. handover is nil unless the
// partition was promoted from a standby's mirror. The caller holds Preparer.Applying.
func (c *Comparer) AwaitsChain(p Replica, r *replica.Role, handover *mirror.Handover) bool {
	// In epoch 0 there has been no earlier leader that could have uploaded anything.
	if c.Store.Chains == nil || !p.Config().RemoteStorage || r.Epoch == 0 || c.comparisons.Finished(p, r.Epoch) {
		return false
	}
	// Most leaders have a complete log and need not wait for the catalog. A partition's only replica is always checked
	// when it returns, because no other replica can show whether it lost the end of its log while it was down.
	returnsAlone := len(r.Replicas) == 1 && !p.Role().Leading
	// A standby's rewind order may have emptied the log (package rewind).
	mayHaveRestarted := c.Rewinder.Pending(p) && p.Log().StartOffset() == p.Log().EndOffset()
	mayHaveLost := r.Recovering || returnsAlone || mayHaveRestarted || p.Log().EndOffset() == 0
	if !mayHaveLost && !showsLostMarker(p, handover) {
		return false
	}
	began := time.Now()
	c.Preparer.Prepare(p, &c.comparisons, r.Epoch, replica.Work{
		What: "compare its log with its remote segments",
		Try:  func() error { return c.continueChain(p, r.Epoch, began) },
	})
	return true
}

// showsLostMarker reports whether the log has an open transaction that begins among the uploaded offsets. A segment is
// uploaded only after its transactions have ended, so the log has probably lost that transaction's marker.
func showsLostMarker(p Replica, handover *mirror.Handover) bool {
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
// transactions that are open at the chain's end, so that package txnrecovery writes their markers before the replica
// leads.
func (c *Comparer) continueChain(p Replica, epoch model.Epoch, began time.Time) error {
	stored, err := c.Store.LoadChain(p.ID())
	if err != nil {
		return err
	}
	p.SetChain(stored) // for the recovery of lost markers
	// Ignore the remote segments that a pending rewind order is about to remove.
	remote := c.Rewinder.Rewound(p, stored, 0)
	// A rewound mirror does not continue after the rest of its chain. The source cluster may end the transactions that
	// are open there with other outcomes than the store has recorded.
	if remote.End < stored.End && p.IsMirror() {
		remote = remote.Cut(remote.Start, 0)
	}
	// A complete log with records from after the chain's last commit has diverged from it, and an operator has chosen
	// this side of the conflict (package divergence).
	log := p.Log()
	diverged := replica.LastRecordEpoch(log) > stored.LeaderEpoch && log.Loss() == nil && len(log.Repair().Skips()) == 0
	if remote.End <= log.EndOffset() || diverged {
		return nil
	}
	open, err := c.TxnsAtEnd(p, remote, began)
	if err != nil {
		return err
	}
	c.Logger.Warn("the log ends before the records in the object store; continuing after those",
		"partition", p.Name().String(), "end", p.Log().EndOffset(), "remote_end", remote.End)
	return p.RestartWith(epoch, remote.End, open)
}
