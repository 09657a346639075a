package scan

import (
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

// This file finds the next intact batch after damaged bytes, so that one bad sector does not cost the rest of a
// segment.
//
// Searching for the next bytes with a valid CRC is not enough. An application may store Kafka batches as record values,
// and if the batch around such a value is damaged, the search would take the value for a batch of the log. The scanner
// therefore first tries to find the end of the damaged batch, from its length or from its CRC. Only if both fail does
// it search byte by byte, and it then tests whether each batch that it finds is inside a record.

// maxEnclosing limits how far the scanner reads ahead for the end of a damaged batch, so that each damaged range has
// a bounded cost.
const maxEnclosing = 16 << 20

// Skip moves to the first intact batch at or after Pos, and reports whether there is such a batch. Otherwise it moves
// to the end of the file.
func (s *Scanner) Skip() (found bool, err error) {
	pos := s.pos
	if found, err = s.resumesAt(pos); found || err != nil {
		return found, err
	}
	// Step over whole damaged batches for as long as their ends are certain.
	for {
		claimed := s.noteDamage(pos)
		end, certain, err := s.endOf(pos)
		if err != nil {
			return false, err
		}
		if end != noPosition {
			if found, err := s.resumesAt(end); found || err != nil {
				return found, err
			}
		}
		if !certain {
			return s.search(pos+1, claimed)
		}
		pos = end
	}
}

// StepOver moves past a batch that Next has rejected, by the length in its header. d.Framed must be true. It is for
// tools that show every batch.
func (s *Scanner) StepOver(d *Damage) {
	// Expect the next batch to follow this batch's offsets. A log that jumps back and continues from there is then
	// reported once, and not at every later batch.
	if d.Kind == WrongOffset {
		s.accept(d.Header)
		return
	}
	s.noteDamage(d.Pos)
	s.pos = d.Pos + d.Size
}

// noteDamage records that the bytes at pos are damaged. If they start with a header whose base offset continues the
// log, that header is probably intact, and noteDamage returns the end position that it declares. Otherwise it returns
// noPosition.
func (s *Scanner) noteDamage(pos int64) (claimed int64) {
	s.adjacent = false
	expected := s.declaredNext
	if s.damageAt == noPosition {
		s.damageAt = pos
		expected = s.end
	}
	h := s.header(pos)
	if h == nil || expected == model.NoOffset || h.BaseOffset() != expected {
		s.declaredNext = model.NoOffset
		return noPosition
	}
	s.declaredNext = h.NextOffset()
	return pos + sizeOf(h)
}

// resumesAt moves to pos and reports whether an intact batch starts there.
func (s *Scanner) resumesAt(pos int64) (bool, error) {
	s.pos = pos
	_, kind, err := s.examine()
	return kind == intact && err == nil, err
}

// endOf returns the position at which the damaged batch at pos ends, or noPosition. The result is certain if
// something other than the batch's length confirms it.
func (s *Scanner) endOf(pos int64) (end int64, certain bool, err error) {
	end = noPosition
	followed := false
	if h := s.header(pos); h != nil {
		end = pos + sizeOf(h)
		offset := h.NextOffset()
		next := s.header(end)
		followed = next != nil
		if followed && next.BaseOffset() == offset {
			return end, true, nil
		}
	}
	if matched, err := s.matchCRC(pos); matched != noPosition || err != nil {
		return matched, true, err
	}
	// The CRC matches nowhere, so the damage is in the bytes that it covers. The length is trusted if it leads to
	// another header, which a corrupt length would hardly do.
	return end, followed, nil
}

// matchCRC returns the position up to which the bytes of the batch at pos have the CRC that it stores, or noPosition.
// That finds the end of a batch whose only damage is outside its CRC, as in the length or the magic.
func (s *Scanner) matchCRC(pos int64) (int64, error) {
	if s.file.Size-pos < batch.HeaderSize {
		return noPosition, nil
	}
	h, err := s.at(pos, batch.HeaderSize)
	if err != nil || h.CRC() == 0 { // zeros have overwritten the CRC
		return noPosition, err
	}
	stored := h.CRC()
	sum := uint32(0)
	summed := pos + crcStart
	horizon := min(s.file.Size, pos+maxEnclosing)
	// The batch can end only where another header starts, or at the horizon. Extend the CRC from each such position to
	// the next.
	for end := pos + batch.HeaderSize; end <= horizon; end++ {
		if end, err = s.findHeader(end, horizon); err != nil {
			return noPosition, err
		}
		if sum, err = s.checksum(sum, summed, end); err != nil {
			return noPosition, err
		}
		if sum == stored {
			return end, nil
		}
		summed = end
	}
	return noPosition, nil
}

// search moves to the first intact batch from pos on, or to the end of the file. claimed is the end position that the
// damaged batch around pos declares, or noPosition.
func (s *Scanner) search(pos, claimed int64) (found bool, err error) {
	for ; ; pos++ {
		if pos, err = s.findHeader(pos, s.file.Size); err != nil {
			return false, err
		}
		if pos == s.file.Size {
			s.pos = pos
			return false, nil
		}
		// A batch within the declared length of the damaged batch is a record value, unless that length is corrupt. In
		// that case the real next batch has the base offset that the damaged header leads to.
		if h := s.header(pos); h == nil || (pos < claimed && h.BaseOffset() != s.declaredNext) {
			continue
		}
		if found, err = s.resumesAt(pos); err != nil {
			return false, err
		}
		if !found {
			continue
		}
		last, err := s.enclosed(pos)
		if last == noPosition || err != nil {
			return err == nil, err
		}
		pos = last
	}
}

// enclosed tests whether the valid batch that a search has found at pos is a record value. If so, it returns the
// position of the last of the adjacent batches in that value, and otherwise noPosition.
//
// A record continues after its value, so no header follows the batches in a value.
func (s *Scanner) enclosed(pos int64) (last int64, err error) {
	// With a known batch boundary the test is simple: the lengths of real batches lead exactly there.
	if s.file.Boundary > 0 {
		for h := s.header(pos); h != nil; h = s.header(pos) {
			last = pos
			pos += sizeOf(h)
		}
		if pos == s.file.Boundary {
			return noPosition, nil
		}
		return last, nil
	}

	// Follow the adjacent batches to the first bytes that are not a header, and then find the next valid batch.
	horizon := min(s.file.Size, pos+maxEnclosing)
	end := model.NoOffset
	for h := s.header(pos); h != nil; h = s.header(pos) {
		b, _, err := s.read(pos)
		if b == nil || pos >= horizon || (end != model.NoOffset && b.BaseOffset() != end) {
			return noPosition, err
		}
		last = pos
		end = b.NextOffset()
		pos += sizeOf(b)
	}
	at, b, err := s.findValid(pos, horizon)
	if b == nil {
		return noPosition, err
	}
	if at-pos < batch.HeaderSize { // too few bytes for a damaged batch, so they are the rest of the record
		return last, nil
	}
	// The adjacent batches could also be real, and be followed by more damage. They count as a value only if the log
	// continues at an offset below their end. The batch that shows this may be corrupt itself, so its successor must
	// agree with it.
	if b.BaseOffset() <= s.end || b.BaseOffset() >= end {
		return noPosition, nil
	}
	if next := s.header(at + sizeOf(b)); next != nil && next.BaseOffset() != b.NextOffset() {
		return noPosition, nil
	}
	return last, nil
}
