package scan

import (
	"math"
	"slices"
	"sort"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

// This file checks the two header fields that a broker assigns and that the CRC therefore does not cover: the base
// offset and the leader epoch.
//
// Say that three batches of ten records have the base offsets 100, 622 and 120, because a bit has flipped in 110. The
// gap before 622 alone proves nothing, since compaction leaves gaps too. But a scanner that accepted 622 would serve
// records at wrong offsets, and reject the intact batches after them. So when a batch follows a gap or changes the
// epoch, the scanner looks at the next headers, and at the Evidence from other files, to decide which batch is wrong.

// Evidence holds the offsets and leader epochs that a log is known to have from files other than its segments. With
// the zero value, batches are compared only with their neighbours.
type Evidence struct {
	Durable    model.Offset // the log reached this offset, at a batch boundary
	Exact      bool         // the log ended exactly at Durable; after a crash it may be longer
	Epoch      model.Epoch  // leader epoch of the record before Durable; NoEpoch if unknown
	EpochLimit model.Epoch  // exclusive upper bound on the batches' leader epochs; 0 if unknown
	Epochs     []EpochStart // the leader epoch checkpoint, which may itself be corrupt
	Dense      bool         // the log is not known to have been compacted
}

// EpochStart is an entry of a leader epoch checkpoint: the first offset of a leader epoch.
type EpochStart struct {
	Epoch model.Epoch
	Start model.Offset
}

// EpochAt returns the leader epoch in which an offset was written, according to a checkpoint.
func EpochAt(epochs []EpochStart, offset model.Offset) (model.Epoch, bool) {
	next := sort.Search(len(epochs), func(i int) bool { return epochs[i].Start > offset })
	if next == 0 {
		return model.NoEpoch, false
	}
	return epochs[next-1].Epoch, true
}

// checkOrder verifies the base offset and leader epoch of the batch at pos, which its CRC does not cover.
func (s *Scanner) checkOrder(b batch.Batch) (Kind, error) {
	base := b.BaseOffset()
	judged := s.file.Evidence != nil
	switch {
	case base < 0 || b.NextOffset() <= base || b.Count() < 0:
		return Malformed, nil
	case base < s.end:
		return WrongOffset, nil
	case s.file.Base != model.NoOffset && b.LastOffset()-s.file.Base > math.MaxInt32: // no index could list it
		return WrongOffset, nil
	case judged && base > s.end && s.misplaced(b):
		return WrongOffset, nil
	case judged && b.LeaderEpoch() != s.epoch && s.wrongEpoch(b):
		return WrongEpoch, nil
	// The remaining check is only for the first batch after damage, and is not needed if the header of the damaged
	// batch confirms the offset.
	case s.damageAt == noPosition || base == s.declaredNext:
		return intact, nil
	}
	if zeroed, err := s.zeroed(b); zeroed || err != nil {
		return ZeroedOffset, err
	}
	return intact, nil
}

// misplaced reports whether the offset gap before b comes from a corrupt base offset, and not from compaction.
func (s *Scanner) misplaced(b batch.Batch) bool {
	if b.NextOffset() > s.file.Limit {
		return true
	}
	known := s.file.Evidence
	active := s.file.Limit == NoLimit
	unread := !s.adjacent && s.pos > 0 // the bytes before b may have held the missing offsets

	// Some batch ended exactly at the durable offset. So b cannot be the next batch and end beyond that offset, unless
	// the batch that ended there is among the unread bytes.
	jumps := s.end < known.Durable && b.NextOffset() > known.Durable
	if active && jumps && (!unread || known.Exact) {
		return true
	}
	if s.header(s.pos+sizeOf(b)) != nil {
		return s.contradictedLater(b)
	}
	// No later batch can contradict b. But beyond its durable offset, a replica that is not compacted has no gaps.
	return active && !unread && s.end >= known.Durable && known.Dense && known.EpochLimit > 0
}

// lookahead is the number of batches that are compared with a batch that follows a gap.
const lookahead = 4

// contradictedLater reports whether the batches after b show that b's base offset is too high. That is so if one of
// them starts before the end of b, and still leaves enough offsets for b and the batches in between, whose base offsets
// may be corrupt too.
func (s *Scanner) contradictedLater(b batch.Batch) bool {
	// least is the base offset that the batch at pos would have if there were no gaps since the last intact batch.
	least := s.end + b.NextOffset() - b.BaseOffset()
	pos := s.pos + sizeOf(b)
	confirm := model.NoOffset // end offset of the previous batch, if that needs confirmation
	for i := range lookahead {
		h := s.header(pos)
		if h == nil {
			break
		}
		base := h.BaseOffset()
		early := base >= least && base < b.NextOffset()
		confirms := confirm != model.NoOffset && base == confirm
		// The later batch could itself be corrupt. Unless it directly follows b, it counts only if it leaves no gap, or
		// if its successor continues from it.
		if confirms || (early && (i == 0 || base == least)) {
			return true
		}
		confirm = model.NoOffset
		if early {
			confirm = h.NextOffset()
		}
		least += h.NextOffset() - base
		pos += sizeOf(h)
	}
	return false
}

// wrongEpoch reports whether b, which seems to start an epoch, has a corrupt leader epoch.
func (s *Scanner) wrongEpoch(b batch.Batch) bool {
	epoch := b.LeaderEpoch()
	known := s.file.Evidence
	if epoch < s.epoch { // leader epochs never decrease
		return true
	}
	// The checkpoint may be corrupt too, so it can confirm an epoch but not refute it.
	noted, listed := EpochAt(known.Epochs, b.BaseOffset())
	if listed && epoch == noted {
		return false
	}
	nextAt := s.pos + sizeOf(b)
	next := s.header(nextAt)
	switch {
	case next != nil && next.LeaderEpoch() == epoch: // two batches are not corrupt in the same way
		return false
	case next != nil && next.LeaderEpoch() < epoch && next.LeaderEpoch() >= s.epoch: // the log is in order without b
		if listed || next.LeaderEpoch() == s.epoch {
			return true
		}
		// Nothing supports the next batch's epoch either, so the batch after it decides.
		third := s.header(nextAt + sizeOf(next))
		return third == nil || third.LeaderEpoch() != epoch
	case b.BaseOffset() < known.Durable && known.Epoch != model.NoEpoch:
		return epoch > known.Epoch
	}
	return known.EpochLimit > 0 && epoch >= known.EpochLimit
}

const (
	bitsPerByte    = 8
	baseOffsetSize = 8   // bytes at the start of a batch
	sectorSize     = 512 // the smallest unit that a disk loses
)

// zeroed reports whether the zeros of a lost sector may extend into the base offset of b, the first batch after damage.
// Zeros in the leading bytes would turn 0x0164 into 0x64, for example, so b would have a valid CRC but claim offsets of
// the lost records. b is trusted if it would not fit at a higher offset.
func (s *Scanner) zeroed(b batch.Batch) (bool, error) {
	base := b.BaseOffset()
	room := s.roomAfter(b)
	if base == 0 { // the bytes before b held records, so it cannot be the log's first batch
		return room > 0, nil
	}
	inSector := sectorSize - s.pos%sectorSize
	if inSector >= baseOffsetSize { // the sector holds the whole base offset, which is not zero
		return false, nil
	}
	// The sector covers only the leading bytes of the base offset. Zeroing them lowers it by a multiple of lostUnit,
	// and leaves a value below lostUnit.
	lostUnit := model.Offset(1) << ((baseOffsetSize - inSector) * bitsPerByte)
	if base >= lostUnit || room < lostUnit {
		return false, nil
	}
	// Check that the sector really is zeros, but only from the start of the damage on. A sector whose latest write was
	// lost still has the intact bytes from before that write.
	sectorEnd := s.pos + inSector
	from := max(s.damageAt, sectorEnd-sectorSize)
	sector := make([]byte, sectorEnd-from) // the scanner's buffer holds b
	if n, err := s.file.Reader.ReadAt(sector, from); n < len(sector) {
		return false, shortRead(from+int64(n), err)
	}
	return slices.Max(sector) == 0, nil
}

// roomAfter returns by how much the offsets of b, the first batch after damage, could be higher.
func (s *Scanner) roomAfter(b batch.Batch) model.Offset {
	end := b.NextOffset()
	if next := s.header(s.pos + sizeOf(b)); next != nil {
		return next.BaseOffset() - end
	}
	if s.file.Limit != NoLimit {
		return s.file.Limit - end
	}
	if known := s.file.Evidence; known != nil && known.Durable >= end {
		return known.Durable - end
	}
	return s.end + model.Offset(s.pos-s.damageAt) - b.BaseOffset() // assumes that each lost record took a byte or more
}
