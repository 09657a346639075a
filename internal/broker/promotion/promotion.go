// Package promotion completes the log of a standby's mirror that has become an ordinary topic.
//
// Say the copy ends at offset 100 within a transaction. No coordinator of this cluster will end that transaction, and
// the source cluster may have used offsets above 100 for other records. The metadata therefore has a handover
// (mirror.Handover) with the end of the copy (End), the offset of the first new record (Next), and the transactions to
// commit.
//
// Before it serves, a leader completes the log: it fills the gap up to Next with empty placeholder batches, and ends
// each transaction that began below End. The log itself shows whether that is done, and no client can undo it, because
// each later record has an offset of at least Next. So a later leader repeats the work only if it lacks these batches.
//
// To run the main tests of this package:
//
//	go test ./internal/test/mirrored ./internal/standby
package promotion

import (
	"context"
	"fmt"
	"slices"
	"time"

	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/broker/txnrecovery"
	"ottla.dev/ottla/internal/coord/txn"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/storage"
)

// Promoter completes the logs of the promoted partitions that this node is about to lead.
type Promoter struct {
	replica.Env

	Preparer     *replica.Preparer
	Disks        *replica.Disks
	Txns         *txnrecovery.Recoverer
	ChangeMirror func(context.Context, mirror.Change) error

	promotions replica.Preparations
}

// AwaitsPromotion reports whether a new leader must complete its log before it serves. If so, it starts that in the
// background, and the role is applied again afterwards. h is nil unless the partition was promoted. The caller holds
// Preparer.Applying, and has fenced the log.
func (pr *Promoter) AwaitsPromotion(p txnrecovery.Replica, r *replica.Role, h *mirror.Handover) bool {
	if h == nil || pr.promotions.Finished(p, r.Epoch) {
		return false
	}
	unstable, open := p.Log().UnstableOffset()
	if p.Log().EndOffset() >= h.Next && (!open || unstable >= h.End) {
		return false
	}
	c, mayLackMarkers := pr.Txns.ChainOfLostMarkers(p, r.Epoch)
	// Note how far the copied records reach before placeholders move the log's end.
	copied := min(p.Log().EndOffset(), h.LostRange().First)
	began := time.Now()
	complete := func() error {
		if err := pr.recordLoss(p, *h, r.Epoch); err != nil {
			return err
		}
		if err := pr.fillGap(p.Log(), *h, r.Epoch); err != nil {
			return err
		}
		// Outcomes in the object store override the handover, because consumers of remote segments already get them
		// (package txnrecovery).
		if mayLackMarkers {
			if err := pr.Txns.EndTieredTxns(p, c, r.Epoch, began); err != nil {
				return err
			}
		}
		return pr.endCopiedTxns(p, *h, copied, r.Epoch)
	}
	pr.Preparer.Prepare(p, &pr.promotions, r.Epoch, replica.Work{What: "finish its promotion", Try: complete})
	return true
}

// recordLoss has the controller store that a leader's log lacks the last copied records, as after an unclean election.
// A failback must know that, since the former source may have their only copy. It must be stored before the log is
// completed, because the placeholders look like the work of compaction.
func (pr *Promoter) recordLoss(p txnrecovery.Replica, h mirror.Handover, epoch model.Epoch) error {
	end := p.Log().EndOffset()
	if end >= h.LostRange().First {
		return nil
	}
	ctx, cancel := context.WithTimeout(pr.Ctx, replica.ControllerTimeout)
	defer cancel()
	leader := mirror.PartitionEpoch{TopicIDPartition: p.ID(), LeaderEpoch: epoch}
	change := mirror.Change{Lost: []mirror.PartitionLoss{{PartitionEpoch: leader, From: end}}}
	if err := pr.ChangeMirror(ctx, change); err != nil {
		return fmt.Errorf("recording that it lacks the copied offsets from %d on: %w", end, err)
	}
	return nil
}

// fillGap appends placeholders until the log reaches h.Next. They need no sync here: they are replicated and committed
// like any other batches, ahead of the first new record.
func (pr *Promoter) fillGap(log *storage.Log, h mirror.Handover, epoch model.Epoch) error {
	defer pr.Disks.AcquireSlot(log.LogDir())()
	// After an unclean election the log may end below End. The gap still gets a placeholder at its first offset.
	for _, to := range []model.Offset{h.End, h.Next} {
		placeholders := storage.AppendPlaceholders(nil, log.EndOffset(), to, epoch)
		for placeholder := range slices.Chunk(placeholders, batch.HeaderSize) {
			// Wait for each placeholder, because the next must not be written after a failure.
			a := &storage.Append{Batch: placeholder, Epoch: epoch, SkipOffsets: true}
			if err := replica.AppendAndWait(log, a); err != nil {
				return fmt.Errorf("writing the gap of a failover: %w", err)
			}
		}
	}
	return nil
}

// endCopiedTxns writes markers for the open transactions that were copied from the source. copied is the offset up to
// which this log has the source's records.
func (pr *Promoter) endCopiedTxns(
	p txnrecovery.Replica, h mirror.Handover, copied model.Offset, epoch model.Epoch,
) error {
	defer pr.Disks.AcquireSlot(p.Log().LogDir())()
	now := pr.Clock.Read().Steady.UnixMilli()
	var markers []*storage.Append
	for _, t := range txnrecovery.OpenTxns(p) {
		// A local producer began this transaction after the promotion, and its coordinator will end it.
		if t.First >= h.End {
			continue
		}
		outcome := outcomeOf(h, copied, t)
		if outcome == txn.Unknown {
			pr.Txns.ReportOutcome(p, t, outcome)
		}
		markers = append(markers, &storage.Append{Batch: t.Marker(outcome == txn.Committed, now), Epoch: epoch})
	}
	if err := replica.AppendAndWait(p.Log(), markers...); err != nil {
		return fmt.Errorf("ending the copied transactions: %w", err)
	}
	return nil
}

// outcomeOf returns the outcome that a handover gives to an open transaction. The caller aborts a transaction whose
// outcome is Unknown, and reports a possible loss.
func outcomeOf(h mirror.Handover, copied model.Offset, t txnrecovery.OpenTxn) txn.Outcome {
	// A standby sets a high bit in the producer IDs that it copies, but a log that a failback has turned into a mirror
	// also has IDs without it. Compare both with the bit set.
	isProducer := func(id int64) bool { return mirror.CopiedProducerID(id) == mirror.CopiedProducerID(t.By.ID) }
	commits := t.First < h.CommitBelow && slices.ContainsFunc(h.Commit, isProducer)
	switch {
	case commits && copied >= h.CommitBelow:
		return txn.Committed
	case commits || copied < h.End:
		// The log lacks the end of the copy. This may be an earlier transaction of the same producer whose marker is
		// lost, and the handover says nothing about that.
		return txn.Unknown
	}
	return txn.Aborted
}
