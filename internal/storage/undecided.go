package storage

import (
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
)

// A transaction that is open where lost offsets begin may have its marker among them. The transaction
// index, which is rebuilt without that marker, then gives it the outcome of the producer's next
// transaction. So committed reads stop at such a transaction until the lost records are restored.

// undecided is the first offset of the oldest transaction that is open at a hole.
type undecided struct {
	hole  model.Offset // the first lost offset
	first model.Offset // equal to hole if no transaction is open there
}

// decidedLimit lowers limit to the offset up to which the outcomes of transactions are known for a
// reader at from. It returns ErrCorrupt if the reader cannot advance.
func (l *Log) decidedLimit(from, limit model.Offset) (model.Offset, error) {
	loss := l.Loss()
	if loss == nil || from >= limit {
		return limit, nil
	}
	next := slices.IndexFunc(loss.Holes, func(h Hole) bool { return h.To > from })
	if next < 0 || loss.Holes[next].From <= from {
		return loss.readable(from, limit)
	}
	hole := loss.Holes[next]
	first, err := l.firstOpenAt(hole.From)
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

// firstOpenAt returns the first offset of the oldest transaction that is open at the offset hole, or
// else hole. The last answer is kept, because finding it can take a scan of a segment.
func (l *Log) firstOpenAt(hole model.Offset) (model.Offset, error) {
	if known := l.undecided.Load(); known != nil && known.hole == hole {
		return known.first, nil
	}
	producers, err := l.producersAt(hole)
	if err != nil {
		return 0, fmt.Errorf("reading the producer state at offset %d of %s: %w", hole, l.dir, err)
	}
	first := hole
	for _, p := range producers {
		if p.TxnStart != model.NoOffset {
			first = min(first, p.TxnStart)
		}
	}
	l.undecided.Store(&undecided{hole: hole, first: first})
	return first, nil
}

// decidedIn returns ErrCorrupt if records in [from, to), or the outcomes of their transactions, are lost.
func (l *Log) decidedIn(from, to model.Offset) error {
	limit, err := l.decidedLimit(from, to)
	if err == nil && limit < to {
		_, err = l.decidedLimit(limit, to)
	}
	return err
}
