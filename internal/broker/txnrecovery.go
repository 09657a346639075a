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

// Say a transaction has records at offsets 10 to 19 and its commit marker at 20, and an unclean election picks a
// replica whose log ends before the marker. The coordinator has completed the transaction and will not send the marker
// again. The records would hold back the last stable offset for ever, or share the outcome of the producer's next
// transaction.
//
// Such a replica therefore asks the coordinators for the outcomes (txnoutcome.go), and writes the markers before it
// leads. The metadata marks the partition as recovering until then (KIP-704), so a crash or another election repeats
// the work. A replica does the same after the loss of corrupt records has been accepted. See
// docs/internals/transactions.md.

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

	// beforeMarkers returns an error if a replica with a longer log, which may have the markers, is taking over.
	beforeMarkers func(*Partition, model.Epoch) error

	outcomes outcomeQueries
}

// openTxn is a transaction that has records in a log, and may have lost its marker.
type openTxn struct {
	by               model.Producer
	first            model.Offset
	coordinatorEpoch int32 // of the producer's previous marker, or -1
}

// marker returns a marker for the transaction. It repeats the epochs that the log already has, so that it fences
// neither the producer nor its coordinator.
func (t openTxn) marker(commit bool, timestamp int64) batch.Batch {
	return batch.EndTxnMarker(t.by, commit, max(t.coordinatorEpoch, 0), timestamp)
}

// awaitsOutcomes reports whether a new leader must resolve its open transactions before it serves. If so, it starts
// that in the background, and the role is applied again afterwards. The caller holds Broker.applying, and has fenced
// the log.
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
	// A standby's mirror gets its markers from the source cluster.
	if _, open := p.Log().UnstableOffset(); !open || p.Topic.isMirror() {
		return false
	}
	began := time.Now()
	tr.preparer.prepare(p, &p.txns, r.Epoch, preparatoryWork{
		what:     "resolve its open transactions",
		maxPause: maxBackoff / 4, // coordinators are often still loading
		try: func() error {
			// A topic that allows unclean elections prefers availability. Any other topic waits for its coordinators
			// without a limit.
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

// endOpenTxns durably ends the log's open transactions, unless their coordinators still have them open too. With force,
// an unavailable coordinator is no error, and the transactions without an outcome are aborted.
func (tr *txnRecovery) endOpenTxns(p *Partition, epoch model.Epoch, force bool) error {
	open := p.openTxns()
	var txns []txn.Unresolved
	for _, t := range open {
		txns = append(txns, txn.Unresolved{Partition: p.Name(), ProducerID: t.by.ID, Epoch: t.by.Epoch})
	}
	found, err := tr.outcomes.askOutcomes(p, txns)
	// A query that failed because this broker is shutting down is no reason to abort anything.
	if err != nil && (!force || tr.ctx.Err() != nil) {
		return coordinatorNeeded(err)
	}
	if err := tr.beforeMarkers(p, epoch); err != nil {
		return err
	}
	return tr.writeLostMarkers(p, epoch, open, found)
}

// openTxns returns the transactions that are open in the log. It blocks while an append is being written.
func (p *Partition) openTxns() (open []openTxn) {
	for _, state := range p.Log().Producers() {
		if state.TxnStart != model.NoOffset {
			open = append(open, openTxn{state.Producer, state.TxnStart, state.CoordinatorEpoch})
		}
	}
	return open
}

// writeLostMarkers appends and syncs a marker for each transaction that has ended. It aborts a transaction that has no
// outcome in found, because committing it could expose aborted records.
func (tr *txnRecovery) writeLostMarkers(p *Partition, epoch model.Epoch, open []openTxn, found txnOutcomes) error {
	log := p.Log()
	for _, t := range open {
		outcome := cmp.Or(found[t.by.ID], txn.Unknown)
		// Report before writing. After a crash in the opposite order, the transaction would be aborted without any
		// message.
		tr.reportOutcome(p, t, outcome)
		// The coordinator will write this marker when the transaction ends.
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

// reportOutcome logs the outcome that a transaction gets, and counts the transaction in a metric if committed records
// may be lost.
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
