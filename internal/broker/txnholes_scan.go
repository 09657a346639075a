package broker

import (
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/coord/txn"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/format"
)

// This file finds what the rest of a log shows about the transactions that are open at a hole.

// scanBytes is the size of the reads that search for the next markers.
const scanBytes = 1 << 20

// txnAtHole is a transaction that is open at the start of a hole.
type txnAtHole struct {
	format.ProducerEntry

	// abortedAt is the marker that the transaction index has for it, or noEnd.
	abortedAt model.Offset
	// inherits is the outcome that readers would see if no marker were added, or "" if it would stay open.
	inherits txn.Outcome
	// resumed and superseded are set if records of the same or of a later epoch precede the next marker.
	resumed, superseded bool
	// intact is set if the log proves that the hole did not have the transaction's marker.
	intact bool
}

func (t *txnAtHole) open() openTxn { return openTxn{t.Producer, t.TxnStart, t.CoordinatorEpoch} }

// ended reports whether the log shows that the transaction is over.
func (t *txnAtHole) ended() bool { return t.inherits != "" || t.superseded }

// observeRecords takes a batch of the producer after the hole.
func (t *txnAtHole) observeRecords(b batch.Batch, hole storage.Hole, beyondNextHole bool) {
	switch {
	case b.Producer().Epoch != t.Producer.Epoch:
		t.superseded = true
	case !t.resumed:
		t.resumed = true
		missing := model.Offset(b.BaseSequence()) - model.Offset(t.LastSequence) - 1
		t.intact = missing == hole.To-hole.From && !beyondNextHole // the hole had only its records
	}
}

// observeMarker takes the producer's first marker after the hole.
func (t *txnAtHole) observeMarker(epoch int16, commit, beyondNextHole bool) {
	switch indexed := t.abortedAt != noEnd; {
	case beyondNextHole: // that hole may get the marker of a later transaction, which would then decide instead
		t.inherits = txn.Unknown
	case commit == indexed: // followers derive their index from the markers, and would disagree with this replica
		t.inherits = txn.Unknown
	case commit:
		t.inherits = txn.Committed
	}
	// Only transaction.version 2 commits records with a marker of the next epoch, and its epochs have one
	// transaction each. Without records after the hole, the next epoch may instead have begun within it.
	ofItsRecords := t.resumed && !beyondNextHole
	if commit && ofItsRecords && epoch == t.Producer.Epoch+1 && !t.superseded {
		t.intact = true
	}
}

// txnsAtHole returns the transactions whose markers may have been in the first of holes. aborted lists the aborted
// transactions that overlap it.
func (p *Partition) txnsAtHole(holes []storage.Hole, aborted []format.AbortedTxn) (all []*txnAtHole, err error) {
	producers, err := p.Log().ProducersAt(holes[0].From)
	if err != nil {
		return nil, err
	}
	for _, entry := range producers {
		if entry.TxnStart == model.NoOffset {
			continue
		}
		t := &txnAtHole{ProducerEntry: entry, abortedAt: noEnd}
		for _, a := range aborted {
			if a.Producer == entry.Producer.ID && a.First <= entry.TxnStart {
				t.abortedAt = a.Last
				t.inherits = txn.Aborted
			}
		}
		all = append(all, t)
	}
	if err := p.scanAfterHole(all, holes); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(all, func(t *txnAtHole) bool { return t.intact }), nil
}

// scanAfterHole shows each transaction its producer's batches after the first of holes, up to the next marker.
func (p *Partition) scanAfterHole(all []*txnAtHole, holes []storage.Hole) error {
	waiting := make(map[int64]*txnAtHole)
	for _, t := range all {
		waiting[t.Producer.ID] = t
	}
	end := p.Log().EndOffset()
	passed := 0 // the number of holes before at
	for at := holes[0].From; at < end && len(waiting) > 0; {
		if passed < len(holes) && at >= holes[passed].From {
			at = holes[passed].To
			passed++
			continue
		}
		limit := end
		if passed < len(holes) {
			limit = holes[passed].From
		}
		batches, err := p.batchesAt(at, limit)
		if err != nil {
			return fmt.Errorf("reading offset %d: %w", at, err)
		}
		at = limit // if there is no batch, compaction has removed everything up to it
		for _, b := range batches {
			at = b.NextOffset()
			switch t := waiting[b.Producer().ID]; {
			case t == nil:
			case b.BaseOffset() > t.abortedAt: // recovery has recreated that marker within a hole
				delete(waiting, t.Producer.ID)
			case b.Control():
				kind, _, ok := format.ParseMarker(p.Topic.codecs, b)
				t.observeMarker(b.Producer().Epoch, ok && kind != batch.Abort, passed > 1)
				delete(waiting, t.Producer.ID)
			default:
				t.observeRecords(b, holes[0], passed > 1)
			}
		}
	}
	return nil
}

// batchesAt reads about scanBytes of whole batches below a limit.
func (p *Partition) batchesAt(offset, limit model.Offset) (batches []batch.Batch, err error) {
	data, err := shardLog{p}.readBelow(offset, limit, scanBytes)
	if err != nil {
		return nil, err
	}
	for b, tail := range batch.All(data) {
		if tail == nil {
			batches = append(batches, b)
		}
	}
	return batches, nil
}
