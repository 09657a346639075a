package scan

import (
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

// This file defines the error that a Scanner returns for bytes that are not an intact batch. Callers need more than the
// fact that they are invalid. A file that ends in the middle of a batch is the normal result of a crash, while a batch
// of full length with a wrong CRC may have been acknowledged and corrupted later. A Damage carries such details, and
// the caller decides whether to truncate, repair or just print it.

// ErrCorrupt matches every Damage.
var ErrCorrupt = errors.New("corrupt file")

// Kind is a kind of damage.
type Kind int8

// The order of the kinds matters. From BadCRC on, the bytes have the shape of a batch (see Framed). From Malformed on,
// they also have a valid CRC.
const (
	intact       Kind = iota
	Zeros             // the rest of the file is zeros: preallocated space, or a write lost in a crash
	Truncated         // the file ends within the batch
	NoBatch           // the magic or the length is impossible
	BadCRC            // the bytes have changed since they were written, or the length is wrong
	Malformed         // the offsets or the record count are impossible in any log
	WrongOffset       // the base offset contradicts the neighbours or the evidence
	ZeroedOffset      // the zeros of a lost sector may extend into the base offset
	WrongEpoch        // the leader epoch contradicts the neighbours or the evidence
)

// Damage describes bytes that should be a batch but are not intact.
type Damage struct {
	Kind Kind
	Pos  int64
	Left int64 // bytes from Pos to the end of the file

	// Header is a copy of the first bytes. It is shorter than a header if the file ends sooner.
	Header batch.Batch
	Size   int64  // the size that Header declares; 0 if it is incomplete or not a header
	CRC    uint32 // the computed CRC, for BadCRC

	// End and Epoch are the end offset and leader epoch of the last intact batch.
	End   model.Offset
	Epoch model.Epoch

	// WholeLast is the number of offsets in the damaged batch, if it continues the log and ends where the file ends.
	// Such a batch was written completely. Otherwise WholeLast is 0.
	WholeLast model.Offset
}

// describe returns a *Damage for the bytes at the scanner's position, or the error that prevents reading them.
func (s *Scanner) describe(kind Kind) error {
	left := s.file.Size - s.pos
	head, err := s.at(s.pos, int(min(left, batch.HeaderSize)))
	if err != nil {
		return err
	}
	d := &Damage{
		Kind:      kind,
		Pos:       s.pos,
		Left:      left,
		Header:    slices.Clone(head),
		CRC:       s.computed,
		End:       s.end,
		Epoch:     s.epoch,
		WholeLast: s.WholeLast(),
	}
	if h := s.header(s.pos); h != nil {
		d.Size = sizeOf(h)
		return d
	}

	// There is no header here. If only zeros follow, report the more specific kind.
	zeros, err := s.allZeros(s.pos, s.file.Size)
	if err != nil {
		return err
	}
	if zeros {
		d.Kind = Zeros
	}
	return d
}

// WholeLast returns Damage.WholeLast for the damaged batch at Pos.
func (s *Scanner) WholeLast() model.Offset {
	h := s.header(s.pos)
	if h == nil || h.BaseOffset() != s.end || s.pos+sizeOf(h) != s.file.Size {
		return 0
	}
	// Either the offset delta or the record count may be corrupt, so take the smaller.
	return max(1, model.Offset(min(int64(h.LastOffsetDelta())+1, int64(h.Count()))))
}

// Framed reports whether the damaged bytes have a batch's header, and the file has all the bytes that it declares.
func (d *Damage) Framed() bool { return d.Kind >= BadCRC }

// Is makes errors.Is match a Damage with ErrCorrupt, and a wrong CRC also with batch.ErrCorrupt.
func (d *Damage) Is(target error) bool {
	return target == ErrCorrupt || (target == batch.ErrCorrupt && d.Kind == BadCRC)
}

func (d *Damage) Error() string { return ErrCorrupt.Error() + ": " + d.reason() }

func (d *Damage) reason() string {
	h := d.Header
	switch d.Kind {
	case Zeros:
		return fmt.Sprintf("the last %d bytes are zeros", d.Left)
	case Truncated:
		if d.Size == 0 {
			return fmt.Sprintf("%d bytes are too few for a batch header", d.Left)
		}
		return fmt.Sprintf("batch size is %d bytes, but only %d remain in the file", d.Size, d.Left)
	case BadCRC:
		return fmt.Sprintf("CRC mismatch: stored %08x, computed %08x", h.CRC(), d.CRC)
	case Malformed:
		return fmt.Sprintf("%d records at offsets %d to %d", h.Count(), h.BaseOffset(), h.LastOffset())
	case WrongOffset:
		return fmt.Sprintf("offsets %d to %d after %d", h.BaseOffset(), h.LastOffset(), d.End)
	case ZeroedOffset:
		return fmt.Sprintf("base offset %d may have been partly overwritten by the zeros before it", h.BaseOffset())
	case WrongEpoch:
		return fmt.Sprintf("leader epoch %d at offset %d, after epoch %d", h.LeaderEpoch(), h.BaseOffset(), d.Epoch)
	}
	_, err := batch.Peek(h)
	return fmt.Sprint(err)
}
