package broker

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"ottla.dev/ottla/internal/coord/txn"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
)

// An uncleanly elected leader may have a transaction's records without their marker. They would hold back the last
// stable offset for ever, or share the outcome of the producer's next transaction. Such a replica therefore writes
// the markers before it leads. The metadata calls the partition recovering until then, so a crash or another
// election repeats the work. The same applies after an accepted loss.
// See docs/internals/transactions.md.

// outcomeGrace is how long a partition with unclean.leader.election.enable waits for the transaction coordinators, and
// for the object store.
const outcomeGrace = 5 * time.Second

// txnRecovery writes the transaction markers that a log has lost. A marker may be missing at the end of the log (this
// file), after records that are in the object store (txntier.go), or within lost offsets (txnholes.go).
type txnRecovery struct {
	env

	meta     metadataView
	logs     logOwner
	preparer *preparer
	tiering  *tiering

	outcomes outcomeQueries
}

// openTxn is a transaction that has records in a log, and may have lost its marker.
type openTxn struct {
	by               model.Producer
	first            model.Offset
	coordinatorEpoch int32 // of the producer's previous marker, or -1
}

// marker returns a marker that changes no epoch, so that it fences neither the producer nor its coordinator.
func (t openTxn) marker(commit bool, timestamp int64) batch.Batch {
	return batch.EndTxnMarker(t.by, commit, max(t.coordinatorEpoch, 0), timestamp)
}

// awaitsOutcomes reports whether a replica must not start to lead in a role yet. It then starts to end the log's
// open transactions, which applies the role again. The caller holds b.applying, and has fenced the log.
func (tr *txnRecovery) awaitsOutcomes(p *Partition, r *Role) bool {
	switch {
	case p.txns.finished == r.Epoch, !r.Recovering && !p.justAcceptedLoss():
		return false
	case p.txns.started == r.Epoch || tr.ctx.Err() != nil:
		return true
	}
	if r.Recovering {
		tr.logger.Warn("unclean leader election: any records from this replica's end offset on are lost",
			"partition", p.Name().String(), "end_offset", p.Log().EndOffset())
	}
	if _, open := p.Log().UnstableOffset(); !open || p.Topic.isMirror() { // a mirror gets its markers from the source
		return false
	}
	began := time.Now()
	tr.preparer.prepare(p, &p.txns, r.Epoch, preparatoryWork{
		what:     "resolve its open transactions",
		maxPause: maxBackoff / 4, // coordinators are often still loading
		try: func() error {
			overdue := time.Since(began) >= outcomeGrace
			return tr.endOpenTxns(p, r.Epoch, overdue && p.Topic.Settings().UncleanElection)
		},
	})
	return true
}

// justAcceptedLoss reports whether the log has had no append since a loss was accepted.
func (p *Partition) justAcceptedLoss() bool {
	return slices.ContainsFunc(p.Log().Repair().Skips(), func(s storage.Skip) bool { return p.unwrittenSince(s.Epoch) })
}

// unwrittenSince reports whether the log's last batch is from before a leader epoch.
func (p *Partition) unwrittenSince(epoch model.Epoch) bool {
	log := p.Log()
	last, ok := log.EpochOf(log.EndOffset() - 1)
	return ok && last < epoch
}

// endOpenTxns durably ends the log's open transactions, except those that are open at their coordinators too. With
// force, it does not wait for a coordinator that is unavailable.
func (tr *txnRecovery) endOpenTxns(p *Partition, epoch model.Epoch, force bool) error {
	open := p.openTxns()
	var txns []txn.Doubt
	for _, t := range open {
		txns = append(txns, txn.Doubt{Partition: p.Name(), ProducerID: t.by.ID, Epoch: t.by.Epoch})
	}
	found, err := tr.outcomes.askOutcomes(p, txns)
	if err != nil && (!force || tr.ctx.Err() != nil) { // a shutdown says nothing about the coordinators
		return coordinatorNeeded(err)
	}
	return tr.writeLostMarkers(p, epoch, open, found)
}

// openTxns waits for the log's writer.
func (p *Partition) openTxns() (open []openTxn) {
	for _, state := range p.Log().Producers() {
		if state.TxnStart != model.NoOffset {
			open = append(open, openTxn{state.Producer, state.TxnStart, state.CoordinatorEpoch})
		}
	}
	return open
}

// writeLostMarkers durably gives transactions their outcomes. It aborts those that have none.
func (tr *txnRecovery) writeLostMarkers(p *Partition, epoch model.Epoch, open []openTxn, found txnOutcomes) error {
	log := p.Log()
	for _, t := range open {
		outcome := cmp.Or(found[t.by.ID], txn.Unknown)
		tr.reportOutcome(p, t, outcome) // first, so that a crash cannot hide a loss
		if outcome == txn.Ongoing || outcome == txn.CommittedOrOngoing {
			continue
		}
		marker := t.marker(outcome == txn.Committed, tr.clock.Read().Steady.UnixMilli())
		if err := appendAndWait(log, &storage.Append{Batch: marker, Epoch: epoch}); err != nil {
			return fmt.Errorf("writing a lost transaction marker: %w", err)
		}
	}
	return log.Sync(tr.ctx)
}

// coordinatorNeeded explains an error of askOutcomes. It keeps only the text, because the error's code is not about
// the partition.
func coordinatorNeeded(err error) error {
	return fmt.Errorf("transactions may have lost their markers, and a coordinator is unavailable (%s); start its "+
		"brokers, or set unclean.leader.election.enable=true on the topic to abort them", err.Error())
}

// reportOutcome logs what becomes of a transaction, and counts it if committed records may be lost.
func (tr *txnRecovery) reportOutcome(p *Partition, t openTxn, outcome txn.Outcome) {
	log := tr.logger.With("partition", p.Name().String(), "producer_id", t.by.ID, "first_offset", t.first)
	switch outcome {
	case txn.Ongoing:
	case txn.Committed, txn.Aborted:
		log.Info("restoring a lost transaction marker", "outcome", outcome)
	case txn.CommittedOrOngoing:
		tr.events.unresolved.Add(1)
		log.Error("committed records may be lost: they share the outcome of their producer's open transaction")
	default:
		tr.events.unresolved.Add(1)
		log.Error("committed records may be lost: aborting a transaction whose outcome cannot be proved")
	}
}
