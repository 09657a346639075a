package storage

import (
	"bytes"
	"math"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
)

// This file lets a log skip offsets. A restore from a backup, for example, continues far above the last restored
// offset, so that new records do not reuse offsets that other systems remember from the lost cluster. Recovery would
// report such a gap as lost records, so the gap is covered with placeholders: empty batches that only occupy offsets.
//
// A segment can span only 2^31 offsets, so covering a gap of 2^40 would take 512 segments. A wide gap, one that is too
// wide for a segment, is left open between two segments. It gets a placeholder of one offset on each side, by
// which recovery knows that nothing is missing there.

// IsWideGap reports whether the offsets in [from, to) are too many for a segment.
func IsWideGap(from, to model.Offset) bool { return to > from && to-from > math.MaxInt32 }

// AppendPlaceholders appends the empty batches that move the end of a log from one offset to another.
func AppendPlaceholders(dst []byte, from, to model.Offset, epoch model.Epoch) []byte {
	if IsWideGap(from+1, to-1) {
		dst = append(dst, Placeholder(from, from+1, epoch)...)
		from = to - 1
	}
	for from < to {
		end := min(to, from+math.MaxInt32)
		dst = append(dst, Placeholder(from, end, epoch)...)
		from = end
	}
	return dst
}

// Continues reports whether b may be the next batch of a log that ends at the offset end and is not compacted. b must
// start at end, unless it is the empty batch after a wide gap.
func Continues(end model.Offset, b batch.Batch) bool {
	return b.BaseOffset() == end || b.Count() == 0 && IsWideGap(end, b.BaseOffset())
}

// hasWideGapAfter reports whether the i-th segment, whose batches end at the offset end, is followed by a wide gap that
// has both its placeholders. No records are missing at such a gap, even if the log is smaller than its recorded size.
func (l *Log) hasWideGapAfter(i int, end model.Offset) bool {
	before := l.segments[i]
	after := l.segments[i+1]
	return IsWideGap(end, after.base) &&
		l.hasPlaceholder(before, before.size-batch.HeaderSize, end-1) && l.hasPlaceholder(after, 0, after.base)
}

// hasPlaceholder reports whether a segment has a placeholder for exactly this offset at the position pos.
func (l *Log) hasPlaceholder(s *segment, pos int64, offset model.Offset) bool {
	if pos < 0 {
		return false
	}
	h, err := l.acquire(&s.file, s.base, format.LogSuffix, 0)
	if err != nil {
		return false
	}
	defer h.unpin()
	found := make(batch.Batch, batch.HeaderSize)
	n, _ := h.f.ReadAt(found, pos)
	return bytes.Equal(found[:n], Placeholder(offset, offset+1, found.LeaderEpoch()))
}
