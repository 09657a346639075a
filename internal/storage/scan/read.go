package scan

import (
	"fmt"
	"hash/crc32"
	"io"
	"slices"

	"ottla.dev/ottla/internal/kafka/batch"
)

// This file is the Scanner's access to the file. It reads through one reusable buffer, and checks the length and CRC of
// a batch; order.go checks the offsets.
//
// No length in the file can be trusted. One flipped bit can turn a batch of 1 KB into a batch of 1 GB, and loading that
// could exhaust the memory of a node during recovery. The CRC of a large batch is therefore computed piece by piece
// first, and the buffer grows only if it matches.

const (
	defaultWindow = 1 << 20

	// maxUnproven is the size up to which a batch is loaded before its CRC is known to be valid. A corrupt length can
	// claim 2 GiB, so a larger batch is first read in pieces.
	maxUnproven = 4 << 20

	magic    = 2
	crcStart = 21 // the CRC covers a batch's bytes from this position on
)

// castagnoli is the read-only CRC-32C table.
var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// sizeOf returns the size that a header declares.
func sizeOf(h batch.Batch) int64 { return batch.LengthEnd + int64(h.Length()) }

// isHeader reports whether the magic and the length are possible. Unlike batch.Peek, it allocates no error.
func isHeader(h batch.Batch) bool { return h.Magic() == magic && sizeOf(h) >= batch.HeaderSize }

// read returns the batch at pos if its length and CRC are valid, and otherwise the kind of damage.
func (s *Scanner) read(pos int64) (batch.Batch, Kind, error) {
	left := s.file.Size - pos
	if left < batch.HeaderSize {
		return nil, Truncated, nil
	}
	b, err := s.at(pos, batch.HeaderSize)
	if err != nil {
		return nil, intact, err
	}
	size := sizeOf(b)
	switch {
	case !isHeader(b):
		return nil, NoBatch, nil
	case size > left:
		return nil, Truncated, nil
	case s.file.HeadersOnly || size > max(maxUnproven, int64(cap(s.buf))):
		// Copy the header, because computing the checksum overwrites the buffer.
		b = append(s.head[:0], b...)
		if s.computed, err = s.checksum(0, pos+crcStart, pos+size); err != nil {
			return nil, intact, err
		}
		if s.computed != b.CRC() {
			return nil, BadCRC, nil
		}
		if s.file.HeadersOnly {
			return b, intact, nil
		}
	}
	if b, err = s.at(pos, int(size)); err != nil {
		return nil, intact, err
	}
	if s.computed = b.ComputeCRC(); s.computed != b.CRC() {
		return nil, BadCRC, nil
	}
	return b, intact, nil
}

// at returns the n bytes at pos. They are valid until the next call.
func (s *Scanner) at(pos int64, n int) (batch.Batch, error) {
	if i := pos - s.bufAt; i >= 0 && i+int64(n) <= int64(len(s.buf)) {
		return s.buf[i:][:n], nil
	}
	want := int(min(int64(max(n, s.file.Window)), s.file.Size-pos))
	s.buf = slices.Grow(s.buf[:0], want)[:want]
	s.bufAt = pos
	got, err := s.file.Reader.ReadAt(s.buf, pos)
	s.buf = s.buf[:got]
	if got >= n {
		return s.buf[:n], nil
	}
	return nil, shortRead(pos+int64(got), err)
}

// shortRead returns the error for a read that stopped at pos, before the file's size.
func shortRead(pos int64, err error) error {
	if err == nil || err == io.EOF { // the file has shrunk; io.EOF would pass for its regular end
		return fmt.Errorf("%w at position %d", io.ErrUnexpectedEOF, pos)
	}
	return err
}

// header returns the unverified header at pos, or nil if there is none. It does not change the buffer, so that the
// current batch stays valid while it is compared with later batches. The result is valid until the next call of header
// or at.
func (s *Scanner) header(pos int64) batch.Batch {
	if s.file.Size-pos < batch.HeaderSize {
		return nil
	}
	head := s.ahead[:]
	if i := pos - s.bufAt; i >= 0 && i+batch.HeaderSize <= int64(len(s.buf)) {
		head = s.buf[i:][:batch.HeaderSize]
	} else if n, _ := s.file.Reader.ReadAt(head, pos); n < len(head) { // the scan meets the error when it gets there
		return nil
	}
	if !isHeader(head) {
		return nil
	}
	return head
}

// checksum continues a CRC over the bytes in [from, to).
func (s *Scanner) checksum(sum uint32, from, to int64) (uint32, error) {
	for from < to {
		piece, err := s.at(from, int(min(to-from, int64(s.file.Window))))
		if err != nil {
			return 0, err
		}
		sum = crc32.Update(sum, castagnoli, piece)
		from += int64(len(piece))
	}
	return sum, nil
}

// allZeros reports whether the bytes in [from, to) are zeros.
func (s *Scanner) allZeros(from, to int64) (bool, error) {
	for from < to {
		piece, err := s.at(from, int(min(to-from, sectorSize)))
		if err != nil || slices.Max(piece) != 0 {
			return false, err
		}
		from += int64(len(piece))
	}
	return true, nil
}

// findHeader returns the first position in [from, to) at which a batch may start, or to if there is none.
func (s *Scanner) findHeader(from, to int64) (int64, error) {
	for pos := from; pos < to && pos+batch.HeaderSize <= s.file.Size; pos++ {
		h, err := s.at(pos, batch.HeaderSize)
		if err != nil {
			return to, err
		}
		// The record count rejects most false starts without the cost of a CRC.
		if isHeader(h) && h.Count() >= 0 && h.Count()-1 <= h.LastOffsetDelta() {
			return pos, nil
		}
	}
	return to, nil
}

// findValid returns the first batch with a valid CRC that starts in [from, to), or nil if there is none.
func (s *Scanner) findValid(from, to int64) (pos int64, b batch.Batch, err error) {
	for pos = from; ; pos++ {
		if pos, err = s.findHeader(pos, to); err != nil || pos == to {
			return to, nil, err
		}
		if b, _, err = s.read(pos); err != nil || b != nil {
			return pos, b, err
		}
	}
}
