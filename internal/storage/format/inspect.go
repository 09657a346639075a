package format

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"iter"
	"strings"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/scan"
	"ottla.dev/ottla/internal/sys/vfs"
)

// The Inspect functions read a log directory's files for `ottla dump` and `ottla log check`. This file reads segments.
// Where a node would truncate or repair, these tools must show everything: after a batch with a wrong CRC,
// InspectBatches reports the position and the consequence, and goes on with the next batch.
//
// The functions lock, modify and retain nothing, so they work on a running node, on Apache Kafka's files and on a
// corrupt disk. Segments and indexes are streamed, so a corrupt length field that claims 2 GB costs no memory.

// CorruptionError describes invalid data at a position in a file.
type CorruptionError struct {
	Pos    int64        // position in the file, -1 if it is the whole file
	Offset model.Offset // offset of the record or batch, NoOffset if unknown
	What   string       // description of the corruption
	Means  string       // the consequence; may be empty
}

func (d *CorruptionError) Error() string {
	var b strings.Builder
	if d.Pos >= 0 {
		fmt.Fprintf(&b, "position %d", d.Pos)
		if d.Offset >= 0 {
			fmt.Fprintf(&b, ", offset %d", d.Offset)
		}
		b.WriteString(": ")
	}
	b.WriteString(d.What)
	if d.Means != "" {
		b.WriteString("; " + d.Means)
	}
	return b.String()
}

// Is makes errors.Is match a CorruptionError with ErrCorrupt.
func (d *CorruptionError) Is(target error) bool { return target == ErrCorrupt }

// Corruptf returns a CorruptionError with a formatted description and the given consequence.
func Corruptf(pos int64, offset model.Offset, means, format string, args ...any) *CorruptionError {
	return &CorruptionError{Pos: pos, Offset: offset, What: fmt.Sprintf(format, args...), Means: means}
}

// BatchAt is a batch in a file.
type BatchAt struct {
	Pos     int64
	Size    int64       // header included
	Header  batch.Batch // the header only; valid until the next batch is read
	GoodCRC bool

	f vfs.File
}

// Load reads the whole batch if it has at most max bytes. It must be called before the iteration
// advances to the next batch.
func (b *BatchAt) Load(max int64) (batch.Batch, error) {
	if b.Size > max {
		return nil, fmt.Errorf("%w: the batch at position %d has %d bytes, the read limit is %d",
			batch.ErrTooLarge, b.Pos, b.Size, max)
	}
	whole := make(batch.Batch, b.Size)
	if n, err := b.f.ReadAt(whole, b.Pos); n < len(whole) {
		return nil, fmt.Errorf("reading the batch at position %d: %w", b.Pos, err)
	}
	return whole, nil
}

// Consequences of corruption in a segment, for CorruptionError.Means.
const (
	meansRejected   = "consumers reject the batch, and recovery after an unclean shutdown treats it as invalid"
	meansUnreadable = "the batches after it cannot be read, and recovery after an unclean shutdown treats it as invalid"
	meansTail       = "a running node may still be writing it, or a crash or a full disk left it incomplete; " +
		"recovery truncates the log here"
	meansMoved = "its records may belong at higher offsets, and recovery after an unclean shutdown treats it as invalid"
	MeansOrder = "the log was assembled from unrelated files, or written by two nodes"
)

// InspectBatches iterates over the batches of a file and checks their headers, checksums and order.
// A *CorruptionError refers to a position in the file, and the iteration continues after it if the
// next batch can be found. Any other error ends the iteration.
//
// Trailing zeros are not corruption: they are preallocated space, or a write lost in a crash. The
// iteration ends where they start.
func InspectBatches(fsys vfs.FS, path string) iter.Seq2[BatchAt, error] {
	return inspectFrom(fsys, path, 0)
}

func inspectFrom(fsys vfs.FS, path string, pos int64) iter.Seq2[BatchAt, error] {
	return func(yield func(BatchAt, error) bool) {
		err := WithFile(fsys, path, func(f vfs.File, size int64) error {
			return inspect(f, min(pos, size), size, yield)
		})
		if err != nil {
			yield(BatchAt{}, err)
		}
	}
}

// CountBatches counts the batches with a valid CRC from pos on, and their records. It stops
// where no further batch can be found.
func CountBatches(fsys vfs.FS, path string, pos int64) (batches, records int64, err error) {
	for b, err := range inspectFrom(fsys, path, pos) {
		if err != nil && !errors.Is(err, ErrCorrupt) {
			return 0, 0, err
		}
		if b.GoodCRC && b.Header.Count() >= 0 {
			batches++
			records += int64(b.Header.Count())
		}
	}
	return batches, records, nil
}

// errEnough ends an iteration that the caller has stopped.
var errEnough = errors.New("enough")

// WithFile opens a file, calls f with the file and its size, and closes it.
func WithFile(fsys vfs.FS, path string, f func(vfs.File, int64) error) error {
	file, err := fsys.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	size, err := file.Size()
	if err != nil {
		return err
	}
	return f(file, size)
}

// inspectBuffer is the maximum number of bytes read at a time.
const inspectBuffer = 128 << 10

// section returns a buffered reader for the bytes in [from, to) of a file.
func section(f vfs.File, from, to int64) *bufio.Reader {
	return bufio.NewReaderSize(io.NewSectionReader(f, from, to-from), int(min(to-from, inspectBuffer)))
}

// inspect yields the batches in [pos, size) of a file. A corrupt batch is followed by an error that describes it.
// inspect returns the error that ends the iteration, if any.
func inspect(f vfs.File, pos, size int64, yield func(BatchAt, error) bool) error {
	// Without scan.Evidence, the scanner accepts any gap and leader epoch. The offline check applies its own rules to
	// both, so that it does not depend on the rules of recovery.
	s := scan.New(scan.File{
		Reader:      f,
		Size:        size,
		Start:       pos,
		Window:      inspectBuffer,
		Base:        model.NoOffset,
		HeadersOnly: true,
	})
	epoch := model.NoEpoch // the highest so far
	for {
		b := BatchAt{Pos: s.Pos(), GoodCRC: true, f: f}
		h, err := s.Next()
		d, damaged := errors.AsType[*scan.Damage](err)
		switch {
		case err == io.EOF, damaged && d.Kind == scan.Zeros:
			return nil
		case damaged && !d.Framed(): // without a usable length, the position of the next batch is unknown
			return corruption(d)
		case damaged:
			h = d.Header
			b.GoodCRC = d.Kind != scan.BadCRC
			s.StepOver(d)
		case err != nil:
			return fmt.Errorf("reading at position %d: %w", b.Pos, err)
		}
		b.Header = h
		b.Size = s.Pos() - b.Pos
		if !yield(b, nil) || (damaged && !yield(BatchAt{}, corruption(d))) {
			return nil
		}
		if damaged && d.Kind != scan.WrongOffset { // its leader epoch cannot be trusted either
			continue
		}
		if h.LeaderEpoch() < epoch && !yield(BatchAt{}, Corruptf(b.Pos, h.BaseOffset(), MeansOrder,
			"leader epoch decreases: a batch of epoch %d follows one of epoch %d", h.LeaderEpoch(), epoch)) {
			return nil
		}
		epoch = max(epoch, h.LeaderEpoch())
	}
}

// corruption converts the scanner's damage to the description and consequence that the tools print.
func corruption(d *scan.Damage) *CorruptionError {
	h := d.Header
	if _, err := batch.Peek(h); err != nil && !errors.Is(err, batch.ErrShort) {
		return Corruptf(d.Pos, model.NoOffset, meansUnreadable, "no record batch starts here: %s", Reason(err))
	}
	if len(h) < batch.HeaderSize {
		return Corruptf(d.Pos, model.NoOffset, meansTail, "%d bytes are too few for a record batch, the minimum is %d",
			d.Left, batch.HeaderSize)
	}
	base := h.BaseOffset()
	switch d.Kind {
	case scan.Truncated:
		return Corruptf(d.Pos, base, meansTail, "the file ends after %d of the batch's %d bytes", d.Left, d.Size)
	case scan.BadCRC:
		return Corruptf(d.Pos, base, meansRejected, "batch CRC mismatch: stored %08x, computed %08x", h.CRC(), d.CRC)
	case scan.Malformed:
		return Corruptf(d.Pos, base, meansUnreadable, "invalid batch header: %s", Reason(d))
	case scan.WrongOffset:
		return Corruptf(d.Pos, base, MeansOrder, "the batch starts at offset %d, expected at least %d", base, d.End)
	}
	return Corruptf(d.Pos, base, meansMoved, "%s", Reason(d))
}

// Reason returns an error's message without the sentinel error's prefix.
func Reason(err error) string {
	text := err.Error()
	for _, s := range []error{batch.ErrInvalid, batch.ErrCorrupt, ErrCorrupt} {
		text = strings.TrimPrefix(text, s.Error()+": ")
	}
	return text
}
