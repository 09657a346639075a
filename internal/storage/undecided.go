package storage

import (
	"fmt"
	"slices"
	"sync/atomic"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
)

// A transaction that is open where lost offsets begin may have its marker among them. The transaction
// index, which is rebuilt without that marker, then gives it the outcome of the producer's next
// transaction. So committed reads stop at such a transaction until the lost records are restored.

// undecided finds those transactions for the readers of one log. It is safe for concurrent use, and has no
// lock: readers that race find the same answer.
type undecided struct {
	last atomic.Pointer[openAtHole]
}

// lossyLog is what undecided needs of a Log.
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

// firstOpenAt returns the first offset of the oldest transaction that is open at the offset hole, or
// else hole. The last answer is kept, because finding it can take a scan of a segment.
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
	if err == nil && limit < to {
		_, err = u.decidedLimit(l, limit, to)
	}
	return err
}
