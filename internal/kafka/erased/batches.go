package erased

import (
	"fmt"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

// Say a batch has the offsets 10 to 19, and 12 is erased. This file rebuilds the batch with the other nine records, as
// compaction would. The batch keeps its range of offsets and its producer, even if no record is left, so sequence
// numbers and transactions stay as they were. Markers are never erased.

// Touches reports whether a batch may have an erased record. b may be only the header.
func (s Set) Touches(b batch.Batch) bool {
	return !b.Control() && b.Count() > 0 && s.Count(b.LeaderEpoch(), b.BaseOffset(), b.NextOffset()) > 0
}

// Explains reports whether erasures can account for all the records that a batch lacks. b may be only the header.
func (s Set) Explains(b batch.Batch) bool {
	lacking := b.NextOffset() - b.BaseOffset() - model.Offset(b.Count())
	return lacking <= s.Count(b.LeaderEpoch(), b.BaseOffset(), b.NextOffset())
}

// Holds reports whether a batch still has an erased record.
func (s Set) Holds(codecs *batch.Codecs, b batch.Batch) (bool, error) {
	if !s.Touches(b) {
		return false, nil
	}
	if b.Count() > b.LastOffsetDelta() { // it has a record at each of its offsets
		return true, nil
	}
	for r, err := range codecs.Records(b, 0) {
		if err != nil || s.Has(b.LeaderEpoch(), r.Offset) {
			return err == nil, err
		}
	}
	return false, nil
}

// Strip returns a copy of a batch without its erased records, or nil if it has none.
func (s Set) Strip(codecs *batch.Codecs, b batch.Batch) (batch.Batch, error) {
	if holds, err := s.Holds(codecs, b); !holds {
		return nil, err
	}
	return Without(codecs, b, func(offset model.Offset) bool { return s.Has(b.LeaderEpoch(), offset) })
}

// StripAll returns the batches in data without their erased records. If there are none, it returns data itself and
// false. It never modifies data.
func (s Set) StripAll(codecs *batch.Codecs, data []byte) (rest []byte, changed bool, _ error) {
	if s.Empty() {
		return data, false, nil
	}
	pos := 0
	for b, err := range batch.All(data) {
		if err != nil {
			return nil, false, err
		}
		stripped, err := s.Strip(codecs, b)
		switch {
		case err != nil:
			return nil, false, fmt.Errorf("removing erased records from the batch at offset %d: %w",
				b.BaseOffset(), err)
		case stripped != nil && !changed:
			changed = true
			rest = append(append(make([]byte, 0, len(data)), data[:pos]...), stripped...)
		case stripped != nil:
			rest = append(rest, stripped...)
		case changed:
			rest = append(rest, b...)
		}
		pos += len(b)
	}
	if !changed {
		return data, false, nil
	}
	return rest, true, nil
}

// Without returns a copy of a batch that lacks the removed records, or nil if the batch has none of them.
func Without(codecs *batch.Codecs, b batch.Batch, removed func(model.Offset) bool) (batch.Batch, error) {
	// The copy gets a new checksum, which would hide a corrupt byte for good.
	if err := b.Check(); err != nil {
		return nil, err
	}
	builder := codecs.NewBuilder(batch.Like(b))
	for r, err := range codecs.Records(b, 0) {
		if err != nil {
			return nil, err
		}
		if !removed(r.Offset) {
			builder.AddAt(r.Offset, r.Timestamp, r.Key, r.Value, r.Headers...)
		}
	}
	if builder.Len() == int(b.Count()) {
		return nil, nil
	}
	return builder.BuildInPlaceOf(b)
}
