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

// longestInterruption is how long a read from the start of a partition may pause. Like any consumer, the read must
// reach a record's tombstone within delete.retention.ms, which is a day by default.
const longestInterruption = 10 * time.Minute

// errUnreadable means that a record will not be readable at the next attempt either.
var errUnreadable = errors.New("the standby cannot read the source's coordinators")

// A shard is the replayed content of one partition of the source's __consumer_offsets or __transaction_state. It
// advances from cut to cut, where a cut has the partition's high watermark at one instant.
//
// Both topics are compacted, which can falsify a replay in two ways:
//
//   - Say the cut is at offset 100, and a commit at 90 has been removed in favor of a commit at 110. The replay up to
//     100 lacks the key, a state that the partition never had. So after a fetch with compacted offsets, only cuts at or
//     beyond that fetch's high watermark are valid.
//   - If compaction overtakes the shard, it may remove the tombstone of a key that the shard already has. The shard
//     would keep that key for ever, so it is marked as broken, and the partition is read again.
type shard struct {
	name   model.TopicPartition
	cursor fetch.Cursor
	end    int64 // the partition's end in the current cut

	// validFrom is the lowest end at which the replay gives a state that the partition really had.
	validFrom int64
	// caughtUp means that the shard has reached a valid cut.
	caughtUp bool
	fetched  time.Time // zero before the first fetch
	// broken means that the partition must be read again from its start.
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

// canReach reports whether the shard can get to a cut by reading on from its position.
func (s *shard) canReach(id model.UUID, cut standbyop.CutPartition) bool {
	// Outside these bounds, records that the shard has not read were deleted, or records that it has applied were
	// truncated.
	within := int64(cut.Start) <= s.position() && s.position() <= int64(cut.End)
	return !s.broken && s.cursor.TopicID == id && within
}

// receive applies the part of a fetch that is below the cut.
func (s *shard) receive(result *fetch.Result, codecs *batch.Codecs) error {
	if result.Err != nil {
		return s.fail(result)
	}
	if result.Compacted && s.position() < s.end {
		// Compacted offsets are normal in a first read that keeps moving. Otherwise a tombstone may be among them.
		interrupted := !s.fetched.IsZero() && time.Since(s.fetched) > longestInterruption
		if s.caughtUp || interrupted {
			s.broken = true
			return fmt.Errorf("%w: %s was compacted before it was read", errUnusableCut, s.name)
		}
		s.validFrom = max(s.validFrom, result.HighWatermark)
	}
	for _, b := range result.Batches {
		// A high watermark lies between two batches, so no batch is partly below the cut.
		if b.Next > s.end {
			break
		}
		if err := s.apply(b, codecs); err != nil {
			// A part of the batch may have been applied, so the shard's state no longer matches its cursor.
			s.broken = true
			return fmt.Errorf("%w: %s: %w", errUnreadable, s.name, err)
		}
	}
	s.cursor = result.Cursor
	// The fetch went beyond the cut. These batches were not applied, so fetch them again for the next cut.
	if s.position() > s.end {
		s.cursor = fetch.NewCursor(s.name.Topic, s.cursor.TopicID, s.name.Partition, s.cursor.PositionAt(s.end))
	}
	s.fetched = time.Now()
	s.caughtUp = s.caughtUp || s.position() == s.end && s.end >= s.validFrom
	return nil
}

// fail handles the error of a fetch. After a loss of records or a retriable error, another cut may succeed.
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
