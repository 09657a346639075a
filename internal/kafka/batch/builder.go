package batch

import (
	"encoding/binary"
	"fmt"
	"math"

	"ottla.dev/ottla/internal/kafka/model"
)

// BuilderOptions holds the header fields of a new batch.
type BuilderOptions struct {
	Codec Codec
	Level int // compression level, as in Rules.Level

	Base     model.Offset
	Epoch    model.Epoch
	Producer model.Producer // the zero value means producer ID 0, so build the options with Plain or Like
	Sequence int32          // sequence of the first record; -1 without a producer and for control records

	Transactional, Control, LogAppendTime bool

	// HasHorizon marks a compacted batch: Horizon takes the place of the base
	// timestamp, and the records' timestamps are relative to it.
	HasHorizon bool
	Horizon    int64
}

// Plain returns the options for a batch without a producer that starts at offset base.
func Plain(base model.Offset, epoch model.Epoch) BuilderOptions {
	return BuilderOptions{Base: base, Epoch: epoch, Producer: model.NoProducer, Sequence: -1}
}

// Like returns options that reproduce b's header. Compaction uses them with Builder.AddAt to
// rebuild a batch.
func Like(b Batch) BuilderOptions {
	o := BuilderOptions{
		Codec:         b.Codec(),
		Base:          b.BaseOffset(),
		Epoch:         b.LeaderEpoch(),
		Producer:      b.Producer(),
		Sequence:      b.BaseSequence(),
		Transactional: b.Transactional(),
		Control:       b.Control(),
		LogAppendTime: b.LogAppendTime(),
		HasHorizon:    b.HasHorizon(),
	}
	if o.HasHorizon {
		o.Horizon = b.BaseTimestamp()
	}
	return o
}

// Builder builds batches one at a time and reuses its buffers. It is not safe for concurrent use. A
// zero Builder must be Reset before use and cannot compress; see [Codecs.NewBuilder].
type Builder struct {
	codecs *Codecs // nil if the builder cannot compress
	opts   BuilderOptions

	buf []byte // space for the header, followed by the records
	out []byte // the compressed batch, reused

	count        int32
	base         int64 // base timestamp: the first record's, or the delete horizon
	maxTimestamp int64
	last         model.Offset // last offset, from the last record or SetLastOffset; Base-1 if there is none
	err          error        // first error; returned by Build
}

// NewBuilder returns a builder for batches that c can compress.
func (c *Codecs) NewBuilder(opts BuilderOptions) *Builder {
	b := &Builder{codecs: c}
	b.Reset(opts)
	return b
}

// Reset starts a new batch. It invalidates previously built batches.
func (b *Builder) Reset(opts BuilderOptions) {
	if cap(b.buf) < HeaderSize {
		b.buf = make([]byte, HeaderSize, 1024)
	}
	*b = Builder{
		codecs: b.codecs, opts: opts, buf: b.buf[:HeaderSize], out: b.out[:0],
		base: NoTimestamp, maxTimestamp: NoTimestamp, last: opts.Base - 1,
	}
	if opts.HasHorizon {
		b.base = opts.Horizon
	}
}

// Add appends a record at the next offset. ts is in milliseconds; a nil key or
// value is null. The slices are copied.
func (b *Builder) Add(ts int64, key, value []byte, headers ...Header) {
	b.AddAt(b.last+1, ts, key, value, headers...)
}

// AddAt is like Add with an explicit offset, which must be above the previous one. It allows the
// offset gaps of a compacted batch.
func (b *Builder) AddAt(off model.Offset, ts int64, key, value []byte, headers ...Header) {
	delta := int64(off - b.opts.Base)
	if off <= b.last || delta > math.MaxInt32 {
		b.fail(fmt.Errorf("%w: offset %d cannot follow offset %d in a batch with base offset %d",
			ErrInvalid, off, b.last, b.opts.Base))
		return
	}
	if b.count == 0 && !b.opts.HasHorizon {
		b.base = ts
	}
	tsDelta := ts - b.base
	size := bodySize(tsDelta, int32(delta), key, value, headers)
	if len(b.buf)+size > MaxSize-5 {
		b.fail(fmt.Errorf("%w: a record of %d bytes does not fit in a batch that already has %d records",
			ErrTooLarge, size, b.count))
		return
	}
	b.buf = appendRecord(b.buf, size, tsDelta, int32(delta), key, value, headers)
	b.last = off
	b.count++
	b.maxTimestamp = max(b.maxTimestamp, ts)
}

func (b *Builder) fail(err error) {
	if b.err == nil {
		b.err = err
	}
}

// SetLastOffset extends the batch's offset range to off, which must not be below the last record's
// offset. This preserves the range of a compacted batch, and allows a batch without records.
func (b *Builder) SetLastOffset(off model.Offset) {
	if off < b.last || off < b.opts.Base || int64(off-b.opts.Base) > math.MaxInt32 {
		b.fail(fmt.Errorf(
			"%w: last offset %d is out of range for a batch with base offset %d and records up to offset %d",
			ErrInvalid, off, b.opts.Base, b.last))
		return
	}
	b.last = off
}

// SetMaxTimestamp replaces the largest timestamp, for a LogAppendTime batch and
// for one without records.
func (b *Builder) SetMaxTimestamp(ts int64) { b.maxTimestamp = ts }

// SetSequence replaces BuilderOptions.Sequence.
func (b *Builder) SetSequence(sequence int32) { b.opts.Sequence = sequence }

// Len returns the number of records added.
func (b *Builder) Len() int { return int(b.count) }

// Size returns the batch's current uncompressed size in bytes.
func (b *Builder) Size() int { return len(b.buf) }

// BuildInPlaceOf is Build for a batch that has some or none of the records of old. The result has the offset range of
// old, so that consumers and the producer's sequence numbers see no gap.
func (b *Builder) BuildInPlaceOf(old Batch) (Batch, error) {
	// In these cases the records do not determine the batch's largest timestamp.
	if b.Len() == 0 || old.LogAppendTime() {
		b.SetMaxTimestamp(old.MaxTimestamp())
	}
	b.SetLastOffset(old.LastOffset())
	return b.Build()
}

// Build completes the batch. The result is valid until the next Build or Reset. It returns
// ErrInvalid for invalid offsets or a batch without records (but see SetLastOffset), and may also
// return ErrTooLarge or ErrCodec.
func (b *Builder) Build() (Batch, error) {
	if b.err == nil && b.last < b.opts.Base {
		b.fail(fmt.Errorf("%w: a batch must have at least one record", ErrInvalid))
	}
	if b.err != nil {
		return nil, b.err
	}
	if b.opts.Codec == None || b.count == 0 {
		return b.plain(), nil
	}
	if b.codecs == nil {
		return nil, fmt.Errorf("%w: this Builder cannot compress; create it with Codecs.NewBuilder", ErrCodec)
	}
	b.out = append(b.out[:0], b.buf[:HeaderSize]...)
	out, err := b.codecs.compress(b.out, b.buf[HeaderSize:], b.opts.Codec, b.opts.Level)
	if err != nil {
		return nil, err
	}
	b.out = out
	b.header(out, b.opts.Codec)
	return out, nil
}

// plain completes an uncompressed batch in place.
func (b *Builder) plain() Batch {
	b.header(b.buf, None)
	return b.buf
}

// header fills the header of dst, whose body is complete.
func (b *Builder) header(dst Batch, codec Codec) {
	be := binary.BigEndian
	attributes := uint16(codec)
	for _, f := range [...]struct {
		set bool
		bit uint16
	}{
		{b.opts.LogAppendTime, bitLogAppendTime},
		{b.opts.Transactional, bitTransactional},
		{b.opts.Control, bitControl},
		{b.opts.HasHorizon, bitHorizon},
	} {
		if f.set {
			attributes |= f.bit
		}
	}
	dst.SetBaseOffset(b.opts.Base)
	dst.SetLeaderEpoch(b.opts.Epoch)
	dst[atMagic] = magic2
	be.PutUint16(dst[atAttributes:], attributes)
	be.PutUint32(dst[atLastDelta:], uint32(b.last-b.opts.Base))
	be.PutUint64(dst[atBaseTimestamp:], uint64(b.base))
	be.PutUint64(dst[atMaxTimestamp:], uint64(b.maxTimestamp))
	be.PutUint64(dst[atProducerID:], uint64(b.opts.Producer.ID))
	be.PutUint16(dst[atProducerEpoch:], uint16(b.opts.Producer.Epoch))
	be.PutUint32(dst[atBaseSequence:], uint32(b.opts.Sequence))
	be.PutUint32(dst[atCount:], uint32(b.count))
	dst.seal()
}
