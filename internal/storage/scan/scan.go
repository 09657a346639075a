// Package scan reads a file of record batches and divides it into intact and damaged ranges. It is the only code
// that decides whether a stored batch is intact, and where the batches continue after damage. Its callers decide what
// to do about it: recovery, the scrub, verified reads, the metadata quorum, backups and the tools that print files.
//
// A batch's CRC covers neither its base offset, its length nor its leader epoch. One flipped bit can thus move a batch
// from offset 110 to 622 and leave its CRC valid. The scanner therefore compares these fields with the neighbouring
// batches, and with the [Evidence] that the caller has from other files (order.go). After damage it must also tell the
// next batch from a record value that looks like a batch (resume.go).
//
// A caller that stops at the first damage calls [Scanner.Next]. A caller that wants every intact batch iterates over
// [Scanner.Ranges]:
//
//	for r, err := range scan.New(scan.File{Reader: f, Size: size, Base: base}).Ranges() {
//		switch {
//		case err != nil: // the file cannot be read
//		case r.Damage != nil: // the offsets from r.From up to r.To are lost
//		default: // r.Batch is intact
//		}
//	}
//
// An intact batch costs no allocation. The buffer grows to the largest intact batch, whatever a corrupt length claims.
// A Scanner never writes, and is not safe for concurrent use.
package scan

import (
	"cmp"
	"errors"
	"io"
	"iter"
	"math"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

// NoLimit is the upper offset bound of a segment that has no successor.
const NoLimit = model.Offset(math.MaxInt64)

// File describes what to scan.
type File struct {
	Reader io.ReaderAt
	Size   int64
	Start  int64 // position of the first batch to read
	Window int   // bytes read at once; 0 means 1 MiB

	Base  model.Offset // the segment's base offset; NoOffset if it is unknown
	Limit model.Offset // the next segment's base offset; 0 or NoLimit if there is none

	// Evidence enables the rules for leader epochs and for gaps between offsets. Without it, offsets need only ascend.
	Evidence *Evidence

	// Unordered disables all rules for offsets and leader epochs, for a caller that ignores them or confirms them itself.
	Unordered bool

	// Boundary, if not 0, is a position at which a batch is known to end. A search for the next batch after damage then
	// accepts a batch only if following the batch lengths from there leads exactly to Boundary. That rules out batches
	// inside record values, but gives up the intact batches between two destroyed headers.
	Boundary int64

	// HeadersOnly makes the scanner return only the header of each batch, so that its buffer never grows.
	HeadersOnly bool
}

// A Scanner reads the batches of one file in order.
type Scanner struct {
	file File
	pos  int64 // position of the next batch

	// end and epoch are the end offset and leader epoch of the last intact batch. adjacent means that it ends at pos.
	end      model.Offset
	epoch    model.Epoch
	adjacent bool

	// damageAt is the start of the damaged bytes that end at pos, or noPosition. declaredNext is the offset at which
	// the log continues according to the headers of the damaged batches, or NoOffset.
	damageAt     int64
	declaredNext model.Offset

	buf      []byte
	bufAt    int64                  // position of buf[0]
	computed uint32                 // CRC of the last batch read
	head     [batch.HeaderSize]byte // header of a batch that was not loaded
	ahead    [batch.HeaderSize]byte // a header outside buf
}

const noPosition = -1

// New returns a scanner for a file.
func New(f File) *Scanner {
	s := new(Scanner)
	s.Reset(f)
	return s
}

// Reset starts the scan of another file, and keeps the buffer. It may be called on a zero Scanner.
func (s *Scanner) Reset(f File) {
	f.Window = cmp.Or(f.Window, defaultWindow)
	f.Limit = cmp.Or(f.Limit, NoLimit)
	*s = Scanner{
		file:         f,
		pos:          f.Start,
		end:          max(f.Base, 0),
		epoch:        model.NoEpoch,
		damageAt:     noPosition,
		declaredNext: model.NoOffset,
		buf:          s.buf[:0],
	}
}

// Pos returns the position of the next batch.
func (s *Scanner) Pos() int64 { return s.pos }

// End returns the offset after the last intact batch, or the base offset if there was none.
func (s *Scanner) End() model.Offset { return s.end }

// Header returns the unverified header at Pos, or nil if there is none. It is valid until the scanner's next call.
func (s *Scanner) Header() batch.Batch { return s.header(s.pos) }

// Next returns the next batch, which is valid until the scanner's next call. It returns io.EOF at the end of the file,
// and a *Damage if the bytes at Pos are not an intact batch. After an error, Pos is unchanged.
func (s *Scanner) Next() (batch.Batch, error) {
	if s.pos == s.file.Size {
		return nil, io.EOF
	}
	b, kind, err := s.examine()
	if err != nil {
		return nil, err
	}
	if kind != intact {
		return nil, s.describe(kind)
	}
	s.accept(b)
	return b, nil
}

// examine applies all rules to the bytes at pos.
func (s *Scanner) examine() (b batch.Batch, kind Kind, err error) {
	b, kind, err = s.read(s.pos)
	if kind == intact && err == nil && !s.file.Unordered {
		kind, err = s.checkOrder(b)
	}
	return b, kind, err
}

// accept moves past the batch at pos, and records its end offset and leader epoch for the check of the next batch.
func (s *Scanner) accept(h batch.Batch) {
	s.pos += sizeOf(h)
	s.end = h.NextOffset()
	s.epoch = h.LeaderEpoch()
	s.adjacent = true
	s.damageAt = noPosition
	s.declaredNext = model.NoOffset
}

// A Range is one intact batch, or all the bytes between two intact batches.
type Range struct {
	Pos, Size int64

	// From and To delimit the offsets of an intact batch. For a damaged range, From is the end offset of the previous
	// intact batch, and To is the base offset of the next intact batch. To is NoOffset if the damage extends to the
	// file's end.
	From, To model.Offset

	Batch  batch.Batch // nil if the range is damaged; valid until the scanner's next call
	Damage *Damage     // the first fault in the range; nil if it is intact
}

// Ranges iterates over the rest of the file. The ranges cover every byte once. An error ends the iteration, and means
// that the file cannot be read.
func (s *Scanner) Ranges() iter.Seq2[Range, error] {
	return func(yield func(Range, error) bool) {
		for s.pos < s.file.Size {
			r, err := s.nextRange()
			if !yield(r, err) || err != nil {
				return
			}
		}
	}
}

func (s *Scanner) nextRange() (Range, error) {
	pos := s.pos
	b, err := s.Next()
	if err == nil {
		return Range{Pos: pos, Size: s.pos - pos, From: b.BaseOffset(), To: s.end, Batch: b}, nil
	}
	damage, ok := errors.AsType[*Damage](err)
	if !ok {
		return Range{}, err
	}
	r := Range{Pos: pos, From: s.end, To: model.NoOffset, Damage: damage}
	found, err := s.Skip()
	if err != nil {
		return Range{}, err
	}
	r.Size = s.pos - pos
	if found {
		head, err := s.at(s.pos, batch.HeaderSize)
		if err != nil {
			return Range{}, err
		}
		r.To = head.BaseOffset()
	}
	return r, nil
}

// Stranded iterates over the batches with a valid CRC in a damaged range. Their base offsets and leader epochs must
// not be used, and they may be record values. They show that the range is more than an interrupted write.
func (s *Scanner) Stranded(r Range) iter.Seq2[batch.Batch, error] {
	return func(yield func(batch.Batch, error) bool) {
		for pos := r.Pos; ; {
			at, b, err := s.findValid(pos, r.Pos+r.Size)
			if err != nil {
				yield(nil, err)
			}
			if b == nil {
				return
			}
			pos = at + sizeOf(b)
			if !yield(b, nil) {
				return
			}
		}
	}
}
