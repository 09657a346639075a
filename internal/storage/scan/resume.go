package scan

import (
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

// maxEnclosing limits how far the scanner reads ahead for the end of a damaged batch, so that each damaged range has
// a bounded cost.
const maxEnclosing = 16 << 20

// Skip moves to the first intact batch at or after Pos, and reports whether there is one. Otherwise it moves to the
// end of the file.
//
// A record's value may contain batches with valid CRCs. Skip therefore steps over whole damaged batches for as long as
// it can tell where they end, and only then searches byte by byte.
func (s *Scanner) Skip() (found bool, err error) {
	pos := s.pos
	if found, err = s.resumesAt(pos); found || err != nil {
		return found, err
	}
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

// StepOver moves past a framed batch that Next has rejected, by the length in its header. It is for tools that show
// every batch. If only the batch's offsets were out of order, its successor must follow those, so that a log that
// continues from there is reported once.
func (s *Scanner) StepOver(d *Damage) {
	if d.Kind == WrongOffset {
		s.accept(d.Header)
		return
	}
	s.noteDamage(d.Pos)
	s.pos = d.Pos + d.Size
}

// noteDamage notes that the bytes at pos are damaged. If they start with a header that continues the log, that header is
// probably intact, and pass returns the position at which it says that the batch ends.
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
	// The damage is in the bytes that the CRC covers. A wrong length as well would hardly lead to a header.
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

// search moves to the first intact batch from pos on, or to the end of the file. claimed is the result of pass for
// the damaged batch that pos is in.
func (s *Scanner) search(pos, claimed int64) (found bool, err error) {
	for ; ; pos++ {
		if pos, err = s.findHeader(pos, s.file.Size); err != nil {
			return false, err
		}
		if pos == s.file.Size {
			s.pos = pos
			return false, nil
		}
		// Within the length that the damaged batch declares, a batch is a record value, unless the length is the
		// corrupt part. The next batch then continues at the promised offset.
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
	// More damage would end the batches in the same way, so they count as a value only if the log continues below their
	// end. The batch that shows this may be corrupt itself, so its successor must agree with it.
	if b.BaseOffset() <= s.end || b.BaseOffset() >= end {
		return noPosition, nil
	}
	if next := s.header(at + sizeOf(b)); next != nil && next.BaseOffset() != b.NextOffset() {
		return noPosition, nil
	}
	return last, nil
}
