package txnrecovery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/broker/tiered"
	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/coord/txn"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/storage/format"
)

// Say a transaction's records are in the object store, and its commit marker was in a local segment that the new leader
// lacks. Consumers of the remote records see them as committed, because each segment is uploaded with the outcomes of
// its transactions. If the leader aborted the transaction for lack of a marker, a standby, which goes by the markers,
// would disagree with them.
//
// A segment is uploaded only after all its transactions have ended. So a transaction that is open in the log but has
// records in the chain, the committed list of remote segments, has lost its marker. A new leader writes that marker
// with the store's outcome, before it consults any other source (txnrecovery.go).

// AwaitsTieredMarkers reports whether a new leader must restore markers from the object store before it serves. If so,
// it starts that in the background, and the role is applied again afterwards. The caller holds Preparer.Applying, and
// has fenced the log.
func (tr *Recoverer) AwaitsTieredMarkers(p Replica, r *replica.Role) bool {
	if tr.tieredMarkers.Finished(p, r.Epoch) {
		return false
	}
	c, mayLackMarkers := tr.ChainOfLostMarkers(p, r.Epoch)
	// Running work may have appended its markers without having synced them yet, so keep waiting for it.
	if !mayLackMarkers && !tr.tieredMarkers.Started(p, r.Epoch) {
		return false
	}
	began := time.Now()
	tr.Preparer.Prepare(p, &tr.tieredMarkers, r.Epoch, replica.Work{
		What: "resolve its tiered transactions",
		Try:  func() error { return tr.EndTieredTxns(p, c, r.Epoch, began) },
	})
	return true
}

// ChainOfLostMarkers returns the chain if it may have records of a transaction that is open in the log. The caller
// holds Preparer.Applying.
func (tr *Recoverer) ChainOfLostMarkers(p Replica, epoch model.Epoch) (c chain.Chain, found bool) {
	unstable, hasOpenTxn := p.Log().UnstableOffset()
	loaded := p.Chain()
	// Only a leader that may have lost records has compared its log with the chain in this epoch (tiered.Comparer).
	isCompared := loaded != nil && tr.Comparer.Compared(p, epoch)
	if !hasOpenTxn || !isCompared || p.IsMirror() { // a mirror gets its markers from the source
		return c, false
	}
	c = tr.Rewinder.Rewound(p, *loaded, 0)
	return c, max(unstable, c.Start) < c.End
}

// EndTieredTxns durably ends each open transaction of the log whose outcome the chain proves. began is the time of the
// first attempt.
func (tr *Recoverer) EndTieredTxns(p Replica, c chain.Chain, epoch model.Epoch, began time.Time) error {
	// After an unclean election, the chain may have other records at the same offsets, which say nothing about this
	// log's transactions.
	open := slices.DeleteFunc(OpenTxns(p), func(t OpenTxn) bool { return !sharesOffset(p, c, max(t.First, c.Start)) })
	if len(open) == 0 {
		return nil
	}
	found := make(txnOutcomes)
	err := tr.askStore(p, began, func(ctx context.Context, logs tiered.RemoteLogs) error {
		for _, t := range open {
			outcome, err := tieredOutcome(ctx, logs, &c, t)
			if err != nil {
				return err
			}
			found[t.By.ID] = outcome
		}
		return nil
	})
	if err != nil {
		return err
	}
	// Leave the other transactions open for the next source of outcomes. writeLostMarkers would abort them.
	proved := slices.DeleteFunc(open, func(t OpenTxn) bool { return found[t.By.ID] == "" })
	return tr.writeLostMarkers(p, epoch, proved, found)
}

// sharesOffset reports whether a chain has the same records as the log up to and including an offset.
func sharesOffset(p Replica, c chain.Chain, offset model.Offset) bool {
	log := p.Log()
	if offset >= min(c.End, log.EndOffset()) {
		return false
	}
	if offset < log.StartOffset() { // the replica has no other history than the chain's
		return true
	}
	// Two logs that have the same leader epoch at an offset are identical up to there (KIP-101).
	local, isKnown := log.EpochOf(offset)
	remote := model.NoEpoch
	for _, e := range c.Epochs() {
		if e.Start <= offset {
			remote = e.Epoch
		}
	}
	return isKnown && local == remote
}

// tieredOutcome returns the outcome of a transaction that has records in a chain, or "" if the chain proves no outcome.
func tieredOutcome(ctx context.Context, logs tiered.RemoteLogs, c *chain.Chain, t OpenTxn) (txn.Outcome, error) {
	aborted, err := logs.AbortedAt(ctx, c, max(t.First, c.Start))
	switch {
	case err != nil:
		return "", err
	case slices.ContainsFunc(aborted, func(a format.AbortedTxn) bool { return a.Producer == t.By.ID }):
		return txn.Aborted, nil
	case t.First >= c.Start:
		// The transaction had ended before the upload, and is not listed as aborted.
		return txn.Committed, nil
	}
	// The transaction's first records have been deleted. A replica that was added afterwards does not know the
	// transaction, and may have uploaded segments while it was open. So the lack of an abort proves a commit only if
	// the uploaded producer state has the transaction.
	known, err := logs.OpenTxnsAt(ctx, c, c.End)
	if err != nil || !slices.ContainsFunc(known, func(e format.ProducerEntry) bool { return e.TxnStart == t.First }) {
		return "", err
	}
	return txn.Committed, nil
}

// TxnsAtEnd returns the state of the producers whose transactions are open at the end of a chain.
func (tr *Recoverer) TxnsAtEnd(
	p replica.Replica, c chain.Chain, began time.Time,
) (open []format.ProducerEntry, _ error) {
	if len(c.Entries) == 0 {
		return nil, nil
	}
	err := tr.askStore(p, began, func(ctx context.Context, logs tiered.RemoteLogs) error {
		found, err := logs.OpenTxnsAt(ctx, &c, c.End)
		if err == nil {
			open = found
		}
		return err
	})
	return open, err
}

// askStore runs a query of the object store for a replica that has been preparing to lead since began. An error means
// that the caller should retry. If the replica must do without the result, because an object is lost or the grace
// period is over, askStore reports the possible loss and returns nil.
func (tr *Recoverer) askStore(
	p replica.Replica, began time.Time, query func(context.Context, tiered.RemoteLogs) error,
) error {
	ctx := tr.Ctx
	mayHaveTxns := tr.mayHaveTxns(p)
	// An unavailable store keeps the partition offline, unless the topic prefers availability or cannot have
	// transactions.
	isOptional := p.Config().UncleanElection || !mayHaveTxns
	if isOptional {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, outcomeGrace)
		defer cancel()
	}
	err := tiered.ErrNoStore
	if logs := tr.Store.Remote(); logs != nil {
		err = query(ctx, logs)
	}
	// A query that a shutdown has canceled is no reason to go on without the outcomes.
	if err == nil || tr.Ctx.Err() != nil {
		return err
	}
	isOverdue := isOptional && time.Since(began) >= outcomeGrace
	if !isOverdue && !errors.Is(err, tiered.ErrRemoteLost) {
		return fmt.Errorf("tiered transactions may have lost their markers (%w); bring the store back, or set "+
			"unclean.leader.election.enable=true on the topic to do without it", err)
	}
	if mayHaveTxns {
		// From here on, the log and the store can have different outcomes for a transaction. A standby copies the log's
		// outcome.
		tr.unresolved.Add(1)
		tr.Logger.Error("committed records may be lost: going on without the outcomes of the tiered transactions",
			"partition", p.Name().String(), "error", err)
	}
	return nil
}

// mayHaveTxns reports whether the partition can contain transactions: this cluster has had a transactional producer, or
// has copied the partition from another cluster.
func (tr *Recoverer) mayHaveTxns(p replica.Replica) bool {
	img := tr.Cluster.Image()
	_, hasCoordinators := img.Topic(model.TxnTopic)
	return hasCoordinators || p.IsMirror() || mirror.OfPartition(img, p.ID()).Handover != nil
}
