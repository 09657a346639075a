package storage

import (
	"fmt"
	"slices"
	"sync/atomic"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
)

// This file protects read_committed consumers of a log that has lost records to corruption. Say that a producer writes
// the offsets 10 to 19 and aborts at 20, and that offset 20 is lost. Once the transaction index is rebuilt without that
// marker, the records seem to belong to the producer's next transaction. If that transaction commits, consumers would
// receive aborted records.
//
// Any transaction that is open at the start of a hole, a range of lost offsets, may have its marker in the hole.
// Committed reads and uploads to an object store therefore stop at the oldest such transaction, here at offset 10,
// until the hole is repaired or its loss is accepted.

// undecided finds the transactions that are open at the holes of one log, and caches its latest result. It is safe for
// concurrent use without a lock, because readers that race compute the same result.
type undecided struct {
	last atomic.Pointer[openAtHole]
}

// lossyLog lists the methods of Log that undecided uses.
type lossyLog interface {
	Dir() string
	Loss() *Loss
	ProducersAt(offset model.Offset) ([]format.ProducerEntry, error)
}

// openAtHole is the first offset of the oldest transaction that is open at a hole.
type openAtHole struct {
	hole  model.Offset // the first lost offset
	first model.Offset // equal to hole if no transaction is open there
}

// decidedLimit lowers limit to the offset up to which the outcomes of transactions are known for a
// reader at from. It returns ErrCorrupt if the reader cannot advance.
func (u *undecided) decidedLimit(l lossyLog, from, limit model.Offset) (model.Offset, error) {
	loss := l.Loss()
	if loss == nil || from >= limit {
		return limit, nil
	}
	next := slices.IndexFunc(loss.Holes, func(h Hole) bool { return h.To > from })
	// The reader is either past all holes, or inside a hole, for which readable returns the error.
	if next < 0 || loss.Holes[next].From <= from {
		return loss.readable(from, limit)
	}
	hole := loss.Holes[next]
	first, err := u.firstOpenAt(l, hole.From)
	if err != nil {
		return from, err
	}
	if first <= from {
		return from, fmt.Errorf("%w: the transaction at offset %d may end in offsets %d to %d, which are lost on this "+
			"replica; restore them from another replica or run `ottla topic accept-loss`",
			ErrCorrupt, first, hole.From, hole.To-1)
	}
	return min(limit, first), nil
}

// firstOpenAt returns the first offset of the oldest transaction that is open at the offset hole, or hole itself if no
// transaction is open. The result is cached, because computing it can take a scan of a segment.
func (u *undecided) firstOpenAt(l lossyLog, hole model.Offset) (model.Offset, error) {
	if known := u.last.Load(); known != nil && known.hole == hole {
		return known.first, nil
	}
	producers, err := l.ProducersAt(hole)
	if err != nil {
		return 0, fmt.Errorf("reading the producer state at offset %d of %s: %w", hole, l.Dir(), err)
	}
	first := hole
	for _, p := range producers {
		if p.TxnStart != model.NoOffset {
			first = min(first, p.TxnStart)
		}
	}
	u.last.Store(&openAtHole{hole: hole, first: first})
	return first, nil
}

// decidedIn returns ErrCorrupt if records in [from, to), or the outcomes of their transactions, are lost.
func (u *undecided) decidedIn(l lossyLog, from, to model.Offset) error {
	limit, err := u.decidedLimit(l, from, to)
	// A reader at limit cannot advance, so the second call returns the error that explains why.
	if err == nil && limit < to {
		_, err = u.decidedLimit(l, limit, to)
	}
	return err
}
