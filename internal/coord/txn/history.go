package txn

import (
	"slices"

	"ottla.dev/ottla/internal/kafka/producerepoch"
)

// After an unclean election, a partition may have the records of producer 7 in epoch 12 but not their marker. Its
// leader asks the coordinator for the outcome (resolve.go). By then the producer may be in epoch 20, and the current
// state of its transactional ID shows nothing about epoch 12.
//
// So the coordinator remembers how the transactions of recent epochs have ended. The history is built from the replayed
// records and is not stored. It never guesses: an epoch whose records may have been compacted away counts as both
// committed and aborted, which means unknown.

// endings is the set of ways in which the transactions of one producer epoch have ended. With transaction.version 2 an
// epoch has one transaction. With earlier versions it has any number, so both bits can be set.
type endings uint8

const (
	someCommitted endings = 1 << iota
	someAborted
)

// maxSpans limits the history of a transactional ID. Consecutive epochs with the same endings share a span, so a
// producer that always commits never reaches the limit.
const maxSpans = 32

// A span is a range of producer epochs, both inclusive, with the same endings.
type span struct {
	first, last int16
	endings     endings
}

// outcomeHistory holds a producer ID's last outcomes, for partitions that have lost a marker. It is derived from the
// records that compaction has not removed yet.
type outcomeHistory struct {
	from  int32  // the first epoch of which all transactions are known
	gaps  uint32 // Machine.gaps at the last record
	spans []span // ascending; the last span has a single epoch

	// replaced is the history of the previous producer ID, if that ID has used up its epochs. Otherwise it is nil.
	replaced *replacedHistory
}

// replacedHistory is the final history of a producer ID that a new ID has replaced.
type replacedHistory struct {
	outcomeHistory

	producer int64
}

// historyAfter returns the history of a transactional ID whose state changes from was, which may be nil, to t.
func (m *Machine) historyAfter(was, t *transaction) outcomeHistory {
	// Start over if the log lacks any record since this ID's previous record. The missing record may have ended one of
	// its transactions.
	if was == nil || was.history.gaps != m.gaps {
		return startHistory(t, m.gaps)
	}
	h := was.history
	if was.producer != t.producer {
		next := startHistory(t, m.gaps)
		// A restore also replaces producer IDs, but it ends their open transactions without a record in this log.
		if was.usedUp() {
			h.replaced = nil
			next.replaced = &replacedHistory{outcomeHistory: h, producer: was.producer}
		}
		return next
	}
	switch {
	case was.state != ongoing || t.state == ongoing: // no transaction ends with this record
	case t.state == prepareCommit:
		h.add(was.epoch, someCommitted)
	default:
		h.add(was.epoch, someAborted)
	}
	return h
}

// startHistory returns the history that a single record proves, without the records before it.
func startHistory(t *transaction, gaps uint32) outcomeHistory {
	h := outcomeHistory{from: int32(t.epoch), gaps: gaps}
	committed := t.state == prepareCommit || t.state == completeCommit
	switch {
	// A commit that has bumped the epoch proves the outcome of the previous epoch. An abort with a bump does not,
	// because the coordinator also uses it to fence older clients, which have many transactions in one epoch.
	case t.ended() && committed && t.epoch > 0:
		h.from--
		h.add(producerepoch.Previous(t.epoch), someCommitted)
	case t.state != empty && t.version < bumps: // the epoch may have had earlier transactions
		h.from++
	}
	return h
}

// add records the end of a transaction. Epochs must not decrease.
func (h *outcomeHistory) add(epoch int16, how endings) {
	n := len(h.spans)
	switch {
	case n > 0 && h.spans[n-1].last == epoch:
		h.spans[n-1].endings |= how
		return
	case n > 1 && h.spans[n-2].endings == h.spans[n-1].endings && h.spans[n-2].last+1 == h.spans[n-1].first:
		// A new epoch starts, so the endings of the last span are final, and it can join the span before it.
		h.spans[n-2].last++
		h.spans = h.spans[:n-1]
	case n == maxSpans:
		// Forget the oldest span. Its epochs become unknown.
		h.from = int32(h.spans[0].last) + 1
		h.spans = slices.Delete(h.spans, 0, 1)
	}
	h.spans = append(h.spans, span{first: epoch, last: epoch, endings: how})
}

// of returns the ways in which the transactions of an epoch may have ended, or 0 if no transaction has ended in it.
func (h *outcomeHistory) of(epoch int16) endings {
	if int32(epoch) < h.from {
		return someCommitted | someAborted
	}
	for _, s := range h.spans {
		if s.first <= epoch && epoch <= s.last {
			return s.endings
		}
	}
	return 0
}
