package format

import (
	"bufio"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"iter"
	"strings"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/vfs"
)

// The Inspect functions read a log directory's files without opening the directory, to display them
// or to find corruption. They lock, modify and retain nothing, so they work on a running node, on
// Apache Kafka's files and on a corrupt disk. Files are streamed: memory use depends neither on a
// file's size nor on a length field in it.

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
	MeansOrder = "the log was assembled from unrelated files, or written by two nodes"
)

// InspectBatches iterates over the batches of a file and checks their headers, checksums and order.
// A *CorruptionError refers to a position in the file, and the iteration continues after it if the
// next batch can be found. Any other error ends the iteration.
//
// Trailing zeros are not corruption: they are preallocated space, or a write lost in a crash. The
// iteration ends where they start.
func InspectBatches(fsys vfs.FS, path string) iter.Seq2[BatchAt, error] {
	return func(yield func(BatchAt, error) bool) {
		err := WithFile(fsys, path, func(f vfs.File, size int64) error {
			w := batchWalk{f: f, size: size, crc: true, yield: yield}
			return w.run()
		})
		if err != nil && !errors.Is(err, errEnough) {
			yield(BatchAt{}, err)
		}
	}
}

// CountBatches counts the batches with a valid CRC from pos on, and their records. It stops
// where no further batch can be found.
func CountBatches(fsys vfs.FS, path string, pos int64) (batches, records int64, err error) {
	err = WithFile(fsys, path, func(f vfs.File, size int64) error {
		w := batchWalk{f: f, size: size, crc: true, pos: pos, yield: func(b BatchAt, err error) bool {
			if err == nil && b.GoodCRC && b.Header.Count() >= 0 {
				batches++
				records += int64(b.Header.Count())
			}
			return true
		}}
		return w.run()
	})
	if d := (*CorruptionError)(nil); errors.As(err, &d) {
		err = nil
	}
	return batches, records, err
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

// batchWalk is the state of one InspectBatches iteration.
type batchWalk struct {
	f     vfs.File
	size  int64
	crc   bool // compute checksums, for which every byte must be read
	yield func(BatchAt, error) bool

	in    *bufio.Reader
	pos   int64        // position of the next batch; may be preset to start there
	epoch model.Epoch  // leader epoch of the previous batch
	next  model.Offset // lowest valid base offset of the next batch
	head  [batch.HeaderSize]byte
}

func (w *batchWalk) run() error {
	w.in = section(w.f, w.pos, w.size)
	w.epoch = model.NoEpoch
	for w.pos < w.size {
		left := w.size - w.pos
		head, err := w.in.Peek(int(min(left, batch.HeaderSize)))
		if err != nil {
			return fmt.Errorf("reading at position %d: %w", w.pos, err)
		}
		n, err := batch.Peek(head)
		if err == nil && len(head) < batch.HeaderSize || errors.Is(err, batch.ErrShort) {
			if zeros, err := w.zeros(); zeros || err != nil {
				return err
			}
			return Corruptf(
				w.pos, model.NoOffset, meansTail, "%d bytes are too few for a record batch, the minimum is %d", left,
				batch.HeaderSize,
			)
		}
		if err != nil {
			if zeros, err := w.zeros(); zeros || err != nil {
				return err
			}
			return Corruptf(w.pos, model.NoOffset, meansUnreadable, "no record batch starts here: %s", Reason(err))
		}
		if int64(n) > left {
			return Corruptf(
				w.pos, batch.Batch(head).BaseOffset(), meansTail, "the file ends after %d of the batch's %d bytes",
				left, n,
			)
		}
		if err := w.batch(head, int64(n)); err != nil {
			return err
		}
	}
	return nil
}

// batch yields the batch at the current position and advances past it.
func (w *batchWalk) batch(head []byte, size int64) error {
	b := BatchAt{Pos: w.pos, Size: size, Header: append(batch.Batch(w.head[:0]), head...), GoodCRC: true, f: w.f}
	h := b.Header
	var sum uint32
	if w.crc {
		var err error
		if sum, err = w.sum(size); err != nil {
			return fmt.Errorf("reading the batch at position %d: %w", w.pos, err)
		}
		b.GoodCRC = sum == h.CRC()
	} else if _, err := io.CopyN(io.Discard, w.in, size); err != nil {
		return fmt.Errorf("reading the batch at position %d: %w", w.pos, err)
	}
	w.pos += size
	if !w.yield(b, nil) {
		return errEnough
	}
	if !b.GoodCRC {
		return w.report(Corruptf(
			b.Pos, h.BaseOffset(), meansRejected, "batch CRC mismatch: stored %08x, computed %08x", h.CRC(), sum,
		))
	}
	return w.order(&b)
}

// order checks that a batch's offsets and epoch follow those of the previous batch.
func (w *batchWalk) order(b *BatchAt) error {
	h := b.Header
	if h.BaseOffset() < 0 || h.LastOffsetDelta() < 0 || h.LastOffset() < h.BaseOffset() || h.Count() < 0 {
		return w.report(Corruptf(
			b.Pos, h.BaseOffset(), meansUnreadable, "invalid batch header: %d records at offsets %d to %d", h.Count(),
			h.BaseOffset(), h.LastOffset(),
		))
	}
	if h.BaseOffset() < w.next {
		err := w.report(Corruptf(
			b.Pos, h.BaseOffset(), MeansOrder, "the batch starts at offset %d, expected at least %d", h.BaseOffset(),
			w.next,
		))
		if err != nil {
			return err
		}
	}
	if h.LeaderEpoch() < w.epoch {
		err := w.report(Corruptf(
			b.Pos, h.BaseOffset(), MeansOrder, "leader epoch decreases: a batch of epoch %d follows one of epoch %d",
			h.LeaderEpoch(), w.epoch,
		))
		if err != nil {
			return err
		}
	}
	w.next = h.NextOffset()
	w.epoch = max(w.epoch, h.LeaderEpoch())
	return nil
}

func (w *batchWalk) report(d *CorruptionError) error {
	if !w.yield(BatchAt{}, d) {
		return errEnough
	}
	return nil
}

// sum reads a batch to its end and returns its computed CRC.
func (w *batchWalk) sum(size int64) (uint32, error) {
	const covered = batch.LengthEnd + 4 + 1 + 4 // the CRC covers the bytes after the leader epoch, magic and CRC fields
	if _, err := w.in.Discard(covered); err != nil {
		return 0, err
	}
	sum := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	_, err := io.CopyN(sum, w.in, size-covered)
	return sum.Sum32(), err
}

// zeros reports whether the rest of the file is all zeros. It consumes input up to the first
// non-zero byte.
func (w *batchWalk) zeros() (bool, error) {
	for {
		b, err := w.in.ReadByte()
		switch {
		case err == io.EOF:
			return true, nil
		case err != nil:
			return false, fmt.Errorf("reading after position %d: %w", w.pos, err)
		case b != 0:
			return false, nil
		}
	}
}

// Reason returns an error's message without the sentinel error's prefix.
func Reason(err error) string {
	text := err.Error()
	for _, s := range []error{batch.ErrInvalid, batch.ErrCorrupt, ErrCorrupt} {
		text = strings.TrimPrefix(text, s.Error()+": ")
	}
	return text
}
