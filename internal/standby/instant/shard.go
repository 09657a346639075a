package instant

import (
	"errors"
	"fmt"
	"time"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/txnlog"
	"ottla.dev/ottla/internal/metadata/standbyop"
)

// longestInterruption is how long a read from the start of a partition may pause. Like any consumer, it relies on
// delete.retention.ms to keep the tombstones of the records that it has read, which is a day by default.
const longestInterruption = 10 * time.Minute

// errUnreadable means that a record will not be readable at the next attempt either.
var errUnreadable = errors.New("the standby cannot read the source's coordinators")

// A shard is the content of a partition of a coordinator's topic, below a position.
type shard struct {
	name   model.TopicPartition
	cursor fetch.Cursor
	end    int64 // that of the cut

	// validFrom is the lowest end at which the content is one that the partition has had.
	validFrom int64
	// caughtUp means that the shard has reached a valid cut.
	caughtUp bool
	fetched  time.Time // zero before the first fetch
	// broken means that the partition must be read again.
	broken bool

	transactions txnlog.State
	offsets      offsetLog
}

func newShard(name model.TopicPartition, id model.UUID, start model.Offset) *shard {
	return &shard{
		name:         name,
		cursor:       fetch.NewCursor(name.Topic, id, name.Partition, fetch.At(int64(start))),
		transactions: txnlog.State{},
		offsets:      newOffsetLog(),
	}
}

func (s *shard) position() int64 { return s.cursor.Position().Offset }

// canReach reports whether reading on can give the content at a cut.
func (s *shard) canReach(id model.UUID, cut standbyop.CutPartition) bool {
	within := int64(cut.Start) <= s.position() && s.position() <= int64(cut.End)
	return !s.broken && s.cursor.TopicID == id && within
}

// receive applies the part of a fetch that is below the cut.
func (s *shard) receive(result *fetch.Result, codecs *batch.Codecs) error {
	if result.Err != nil {
		return s.fail(result)
	}
	if result.Compacted && s.position() < s.end {
		interrupted := !s.fetched.IsZero() && time.Since(s.fetched) > longestInterruption
		if s.caughtUp || interrupted {
			s.broken = true
			return fmt.Errorf("%w: %s was compacted before it was read", errUnusableCut, s.name)
		}
		s.validFrom = max(s.validFrom, result.HighWatermark)
	}
	for _, b := range result.Batches {
		if b.Next > s.end {
			break
		}
		if err := s.apply(b, codecs); err != nil {
			s.broken = true
			return fmt.Errorf("%w: %s: %w", errUnreadable, s.name, err)
		}
	}
	s.cursor = result.Cursor
	if s.position() > s.end {
		s.cursor = fetch.NewCursor(s.name.Topic, s.cursor.TopicID, s.name.Partition, s.cursor.PositionAt(s.end))
	}
	s.fetched = time.Now()
	s.caughtUp = s.caughtUp || s.position() == s.end && s.end >= s.validFrom
	return nil
}

func (s *shard) fail(result *fetch.Result) error {
	s.cursor = result.Cursor
	s.broken = fetch.IsLoss(result.Err)
	if s.broken || fetch.Retriable(result.Err) {
		return fmt.Errorf("%w: %s: %w", errUnusableCut, s.name, result.Err)
	}
	return fmt.Errorf("cannot read %s: %w", s.name, result.Err)
}

func (s *shard) apply(b fetch.Batch, codecs *batch.Codecs) error {
	for r, err := range b.Records(codecs, 0) {
		switch {
		case err != nil:
		case s.name.Topic == model.OffsetsTopic:
			err = s.offsets.replay(b, r)
		case b.Kind != fetch.Control:
			_, err = s.transactions.Replay(s.name.Partition, r)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
