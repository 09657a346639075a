package txnrecovery

import (
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/coord/txn"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/producerepoch"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/format"
)

// When corruption destroys a range of offsets (a hole), a transaction that is open at its start may have had its marker
// there. Before holes.go writes a replacement, this file reads on to the producer's next marker to see whether one
// is needed.
//
// Say five offsets are lost, and the producer's sequence numbers jump from 9 to 15. Then all five were its own records,
// none was a marker, and the transaction simply continues. Without such a proof, the scan finds the outcome that the
// records would get from the next marker.

// scanBytes is the size of the reads that search for the next markers.
const scanBytes = 1 << 20

// txnAtHole is a transaction that is open at the start of a hole.
type txnAtHole struct {
	format.ProducerEntry

	// abortedAt is the offset of the transaction's abort marker according to the transaction index, or replica.NoEnd.
	abortedAt model.Offset
	// inherits is the outcome that readers would see if no marker were added, or "" if the transaction would stay open.
	inherits txn.Outcome
	// resumed is set if the producer has records of the same producer epoch between the hole and its next marker.
	// superseded is set if it has records of a later epoch there.
	resumed, superseded bool
	// intact is set if the log proves that the hole did not have the transaction's marker.
	intact bool
}

func (t *txnAtHole) open() OpenTxn { return OpenTxn{t.Producer, t.TxnStart, t.CoordinatorEpoch} }

// ended reports whether the log shows that the transaction is over.
func (t *txnAtHole) ended() bool { return t.inherits != "" || t.superseded }

// observeRecords notes a batch of the producer after the hole. beyondNextHole means that another hole lies in between,
// which could also account for missing sequence numbers.
func (t *txnAtHole) observeRecords(b batch.Batch, hole storage.Hole, beyondNextHole bool) {
	switch {
	case b.Producer().Epoch != t.Producer.Epoch:
		t.superseded = true
	case !t.resumed:
		t.resumed = true
		missing := model.Offset(b.BaseSequence()) - model.Offset(t.LastSequence) - 1
		t.intact = missing == hole.To-hole.From && !beyondNextHole // the hole had only this producer's records
	}
}

// observeMarker notes the producer's first marker after the hole.
func (t *txnAtHole) observeMarker(epoch int16, commit, beyondNextHole bool) {
	switch indexed := t.abortedAt != replica.NoEnd; {
	// The later hole may get the marker of a later transaction, which would then apply to these records instead.
	case beyondNextHole:
		t.inherits = txn.Unknown
	// The marker contradicts the transaction index. Followers derive their index from the markers, and would disagree
	// with this replica.
	case commit == indexed:
		t.inherits = txn.Unknown
	case commit:
		t.inherits = txn.Committed
	}
	// A commit marker with the next producer epoch means transaction.version 2, where each epoch has one transaction.
	// Records of one epoch on both sides of the hole then belong together, and no marker is missing. Without records
	// after the hole, the marker may belong to a later transaction that began within the hole.
	ofItsRecords := t.resumed && !beyondNextHole
	if commit && ofItsRecords && producerepoch.Previous(epoch) == t.Producer.Epoch && !t.superseded {
		t.intact = true
	}
}

// txnsAtHole returns the transactions whose markers may have been in holes[0]. aborted lists the aborted transactions
// that overlap that hole.
func (tr *Recoverer) txnsAtHole(
	p Replica, holes []storage.Hole, aborted []format.AbortedTxn,
) (all []*txnAtHole, err error) {
	producers, err := p.Log().ProducersAt(holes[0].From)
	if err != nil {
		return nil, err
	}
	for _, entry := range producers {
		if entry.TxnStart == model.NoOffset {
			continue
		}
		t := &txnAtHole{ProducerEntry: entry, abortedAt: replica.NoEnd}
		for _, a := range aborted {
			if a.Producer == entry.Producer.ID && a.First <= entry.TxnStart {
				t.abortedAt = a.Last
				t.inherits = txn.Aborted
			}
		}
		all = append(all, t)
	}
	if err := tr.scanAfterHole(p, all, holes); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(all, func(t *txnAtHole) bool { return t.intact }), nil
}

// scanAfterHole reads the log after holes[0], and passes each transaction its producer's batches up to the next marker.
// It skips the later holes, and stops when every transaction has seen a marker.
func (tr *Recoverer) scanAfterHole(p Replica, all []*txnAtHole, holes []storage.Hole) error {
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
		batches, err := batchesAt(p, at, limit)
		if err != nil {
			return fmt.Errorf("reading offset %d: %w", at, err)
		}
		at = limit // if there is no batch, compaction has removed everything up to the limit
		for _, b := range batches {
			at = b.NextOffset()
			switch t := waiting[b.Producer().ID]; {
			case t == nil:
			// The scan has passed the abort marker without seeing it, because log recovery has rebuilt it within a
			// hole.
			case b.BaseOffset() > t.abortedAt:
				delete(waiting, t.Producer.ID)
			case b.Control():
				kind, _, ok := format.ParseMarker(tr.Codecs, b)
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
func batchesAt(p Replica, offset, limit model.Offset) (batches []batch.Batch, err error) {
	data, err := p.ReadBelow(offset, limit, scanBytes)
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
