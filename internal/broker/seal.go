package broker

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"ottla.dev/ottla/internal/coord/txn"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/storage"
)

// The log of a promoted partition is sealed if it reaches Handover.Next, and no transaction that began below
// Handover.End is open. Every leader makes that true before it serves. No client can undo it, because each later
// record has an offset of at least Next. So only a log that has lost the seal is sealed again.

// sealer seals the logs of the promoted partitions that this node is about to lead.
type sealer struct {
	env

	preparer     *preparer
	txnRecovery  *txnRecovery
	changeMirror func(context.Context, mirror.Change) error
	dirs         map[*storage.LogDir]*dirRewinds // shared with the rewinder, for its limit on concurrent disk work
}

// awaitsSeal reports whether a replica must not start to lead in a role yet. It then starts to seal the log, which
// applies the role again. The caller holds b.applying, and has fenced the log.
func (s *sealer) awaitsSeal(p *Partition, r *Role, h *mirror.Handover) bool {
	if h == nil || p.sealing.finished == r.Epoch {
		return false
	}
	unstable, open := p.Log().UnstableOffset()
	if p.Log().EndOffset() >= h.Next && (!open || unstable >= h.End) {
		return false
	}
	c, mayLackMarkers := p.chainOfLostMarkers(r.Epoch)
	copied := min(p.Log().EndOffset(), h.LostRange().First)
	began := time.Now()
	seal := func() error {
		if err := s.recordLoss(p, *h, r.Epoch); err != nil {
			return err
		}
		if err := s.sealGap(p.Log(), *h, r.Epoch); err != nil {
			return err
		}
		if mayLackMarkers {
			if err := s.txnRecovery.endTieredTxns(p, c, r.Epoch, began); err != nil {
				return err
			}
		}
		return s.sealTxns(p, *h, copied, r.Epoch)
	}
	s.preparer.prepare(p, &p.sealing, r.Epoch, preparatoryWork{what: "finish its promotion", try: seal})
	return true
}

// recordLoss has the controller store that a leader's log lacks the end of its copy. The former source may have the only
// copy of those records, and the sealed log of a compacted topic does not show that they are missing.
func (s *sealer) recordLoss(p *Partition, h mirror.Handover, epoch model.Epoch) error {
	end := p.Log().EndOffset()
	if end >= h.LostRange().First {
		return nil
	}
	ctx, cancel := context.WithTimeout(s.ctx, alterTimeout)
	defer cancel()
	leader := mirror.PartitionEpoch{TopicIDPartition: p.id(), LeaderEpoch: epoch}
	change := mirror.Change{Lost: []mirror.PartitionLoss{{PartitionEpoch: leader, From: end}}}
	if err := s.changeMirror(ctx, change); err != nil {
		return fmt.Errorf("recording that it lacks the copied offsets from %d on: %w", end, err)
	}
	return nil
}

// sealGap appends what a leader's log lacks of its gap. A seal needs no sync: the batches are replicated and committed
// like any others, ahead of the first new record.
func (s *sealer) sealGap(log *storage.Log, h mirror.Handover, epoch model.Epoch) error {
	defer s.dirs[log.LogDir()].acquireSlot()()
	// After an unclean election the log may end below End. The gap still gets a placeholder at its first offset.
	for _, to := range []model.Offset{h.End, h.Next} {
		placeholders := storage.AppendPlaceholders(nil, log.EndOffset(), to, epoch)
		for placeholder := range slices.Chunk(placeholders, batch.HeaderSize) {
			// One at a time, because a later one must not be written after a failure.
			if err := appendAndWait(log, &storage.Append{Batch: placeholder, Epoch: epoch, Leap: true}); err != nil {
				return fmt.Errorf("writing the gap of a failover: %w", err)
			}
		}
	}
	return nil
}

// sealTxns ends the copied transactions that are open in a log which has had the copy up to an offset.
func (s *sealer) sealTxns(p *Partition, h mirror.Handover, copied model.Offset, epoch model.Epoch) error {
	defer s.dirs[p.Log().LogDir()].acquireSlot()()
	now := s.clock.Read().Steady.UnixMilli()
	var markers []*storage.Append
	for _, t := range p.openTxns() {
		if t.first >= h.End {
			continue
		}
		outcome := sealedOutcome(h, copied, t)
		if outcome == txn.Unknown {
			s.txnRecovery.reportOutcome(p, t, outcome)
		}
		markers = append(markers, &storage.Append{Batch: t.marker(outcome == txn.Committed, now), Epoch: epoch})
	}
	if err := appendAndWait(p.Log(), markers...); err != nil {
		return fmt.Errorf("ending the copied transactions: %w", err)
	}
	return nil
}

// sealedOutcome returns what a handover decides for an open transaction. If the log lacks the end of the copy, that may
// be an earlier transaction of its producer, whose marker is lost.
func sealedOutcome(h mirror.Handover, copied model.Offset, t openTxn) txn.Outcome {
	// An adopted log has IDs that were never mapped.
	isProducer := func(id int64) bool { return mirror.CopiedProducerID(id) == mirror.CopiedProducerID(t.by.ID) }
	commits := t.first < h.CommitBelow && slices.ContainsFunc(h.Commit, isProducer)
	switch {
	case commits && copied >= h.CommitBelow:
		return txn.Committed
	case commits || copied < h.End:
		return txn.Unknown
	}
	return txn.Aborted
}

// appendAndWait returns when the batches have been written, with the first error.
func appendAndWait(log *storage.Log, appends ...*storage.Append) error {
	var written sync.WaitGroup
	written.Add(len(appends))
	for _, a := range appends {
		a.Done = func(*storage.Append) { written.Done() }
	}
	log.AppendAll(appends...)
	written.Wait()
	for _, a := range appends {
		if a.Err != nil {
			return a.Err
		}
	}
	return nil
}
