package point

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"sync"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/objstore"
)

// A restore that read one object after another would mostly wait for the store, and a restore that requested all at
// once would run out of memory. The Scanner downloads a few spans (ranges of about 8 MiB; see span.go) in parallel, and
// yields their batches in offset order. All partitions that use one Scanner share its memory slots.
//
// A missing or corrupt object does not end the scan. It becomes a Chunk that describes the lost offsets, so one pass
// restores all intact records and lists all damage.

const (
	// A Scanner has between minSlots and maxSlots large spans in memory. An interrupted restore has to download these
	// spans again, so within that range they are limited to 1/totalPerWindow of the total size.
	minSlots       = 2
	maxSlots       = 8
	totalPerWindow = 16

	// largeSpan is the size from which a span needs a slot.
	largeSpan = 256 << 10
)

// A Chunk is the next part of a partition: intact batches, or damage.
type Chunk struct {
	// Batches may be modified. They are valid until the next chunk is yielded.
	Batches []batch.Batch
	// End is the offset from which a later scan continues after this chunk.
	End model.Offset
	// ObjectStart is the first offset for which the point uses the chunk's piece, remote segment or index.
	ObjectStart model.Offset

	Damage *Damage
	// MayHideMarker is set if lost records may include the end of a transaction.
	MayHideMarker bool
}

// Size returns the size of the batches.
func (c Chunk) Size() (size int64) {
	for _, b := range c.Batches {
		size += int64(len(b))
	}
	return size
}

// Depth specifies how thoroughly a Scanner checks the remote segments of tiered topics.
type Depth int

const (
	// Content reads the batches.
	Content Depth = iota
	// ContentAndSizes also reports objects that are longer than they were written.
	ContentAndSizes
	// Sizes yields no batches of a segment whose objects exist and are long enough.
	Sizes
)

// A Scanner reads partitions with parallel requests and bounded memory, and continues after damage. It is safe for
// concurrent use, but loops over Chunks of the same Scanner must not be nested: the outer loop holds slots that the
// inner loop would wait for.
type Scanner struct {
	reader  *Reader
	depth   Depth
	slots   chan struct{}
	buffers sync.Pool // of *[spanBytes]byte
}

// NewScanner returns a Scanner for about total bytes.
func (r *Reader) NewScanner(total int64, depth Depth) *Scanner {
	slots := min(max(total/totalPerWindow/spanBytes, minSlots), maxSlots)
	return &Scanner{reader: r, depth: depth, slots: make(chan struct{}, slots)}
}

// Chunks yields a partition from the offset from, which is at least p.Start. Remote segments are included if from is
// below p.CopyStart(). The first batch may start before from. An error ends the sequence; damage is not an error.
func (s *Scanner) Chunks(ctx context.Context, p Partition, from model.Offset) iter.Seq2[Chunk, error] {
	return func(yield func(Chunk, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		st := &stream{Scanner: s, partition: p, next: from, yield: yield}
		// cancel runs first, so that discard does not wait for whole downloads.
		defer st.discard()
		defer cancel()
		if err := st.run(ctx); err != nil && !errors.Is(err, errStopped) {
			yield(Chunk{}, err)
		}
	}
}

// A stream is one call of Chunks.
type stream struct {
	*Scanner
	partition Partition
	next      model.Offset
	queue     []*download // by offset
	yield     func(Chunk, error) bool
}

// A download is a span that is being read.
type download struct {
	span
	hasSlot bool
	pooled  *[spanBytes]byte

	done   chan struct{}
	chunks []Chunk
	err    error
}

// run starts the download of each span as memory allows, and then delivers the downloads that are still queued.
func (st *stream) run(ctx context.Context) error {
	for next, err := range st.reader.spans(ctx, st.partition, st.next, st.depth) {
		if err != nil {
			return err
		}
		d := &download{span: next, hasSlot: next.size() >= largeSpan, done: make(chan struct{})}
		if err := st.admit(ctx, d); err != nil {
			return err
		}
		st.queue = append(st.queue, d)
		go func() {
			defer close(d.done)
			d.chunks, d.err = st.reader.readSpan(ctx, st.partition, d.span, st.buffer(d))
		}()
	}
	for len(st.queue) > 0 {
		if err := st.deliver(ctx); err != nil {
			return err
		}
	}
	return nil
}

// admit delivers earlier downloads until there is memory for d.
func (st *stream) admit(ctx context.Context, d *download) error {
	for len(st.queue) > 0 {
		if len(st.queue) < cap(st.slots) && (!d.hasSlot || st.tryAcquire()) {
			return nil
		}
		if err := st.deliver(ctx); err != nil {
			return err
		}
	}
	if !d.hasSlot {
		return nil
	}
	// A stream waits for a slot only here, when it holds no slot itself, so streams cannot deadlock.
	select {
	case st.slots <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s *Scanner) tryAcquire() bool {
	select {
	case s.slots <- struct{}{}:
		return true
	default:
		return false
	}
}

// buffer returns the memory for a download. Small spans and oversized batches do not use the pool.
func (s *Scanner) buffer(d *download) []byte {
	size := d.size()
	if !d.hasSlot || size > spanBytes {
		return make([]byte, size)
	}
	d.pooled, _ = s.buffers.Get().(*[spanBytes]byte)
	if d.pooled == nil {
		d.pooled = new([spanBytes]byte)
	}
	return d.pooled[:size]
}

func (s *Scanner) release(d *download) {
	if d.pooled != nil {
		s.buffers.Put(d.pooled)
	}
	if d.hasSlot {
		<-s.slots
	}
}

// discard waits for the canceled downloads.
func (st *stream) discard() {
	for _, d := range st.queue {
		<-d.done
		st.release(d)
	}
}

// deliver yields the chunks of the oldest download.
func (st *stream) deliver(ctx context.Context) error {
	d := st.queue[0]
	st.queue = slices.Delete(st.queue, 0, 1)
	<-d.done
	defer st.release(d)
	if err := ctx.Err(); err != nil {
		return err
	}
	for _, c := range d.chunks {
		c = d.clip(c, st.next)
		if c.Damage != nil && c.Damage.IsLoss() && c.Damage.End <= st.next {
			continue // the loss precedes the start of this scan
		}
		st.next = c.End
		if !st.yield(c, nil) {
			return errStopped
		}
	}
	return d.err
}

// clip limits a chunk to the offsets for which the point uses the span, and to the batches that end after from.
func (s span) clip(c Chunk, from model.Offset) Chunk {
	c.ObjectStart = s.start
	c.End = max(from, min(c.End, s.end))
	c.Batches = slices.DeleteFunc(c.Batches, func(b batch.Batch) bool {
		return b.NextOffset() <= max(from, s.start) || b.BaseOffset() >= s.end
	})
	if d := c.Damage; d != nil {
		d.Start = max(d.Start, s.start)
		d.End = min(d.End, s.end)
		// The damage is in a part of the object that the point does not use.
		if d.Start >= d.End {
			d.Lost = LostNothing
			d.Start = 0
			d.End = 0
			c.MayHideMarker = false
		}
	}
	return c
}

// readSpan reads a span into a buffer of its size.
func (r *Reader) readSpan(ctx context.Context, p Partition, s span, buffer []byte) (chunks []Chunk, _ error) {
	switch {
	case s.damage != nil:
		return []Chunk{{End: s.damage.End, Damage: s.damage, MayHideMarker: true}}, nil
	case s.sealed != nil:
		return r.readSealedSpan(ctx, p, s, buffer)
	case len(buffer) == 0:
		return []Chunk{{End: s.end}}, nil
	}
	// diagnose reads a damaged span a second time, in case the transfer was at fault. Its cause is not needed, because
	// the chunks describe the damage.
	_, err := r.diagnose(ctx, func() error {
		data, err := r.readAvailable(ctx, s, buffer)
		if err != nil && causeOf(err) == "" {
			return err
		}
		damage := p.damage(LostRecords, s.key, causeCorrupt)
		if err != nil {
			damage.Cause = causeOf(err)
		}
		chunks = s.parse(data, p.LastEpoch, damage)
		if slices.ContainsFunc(chunks, func(c Chunk) bool { return c.Damage != nil }) {
			return ErrCorrupt
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return chunks, nil
}

// readAvailable reads a span. With objstore.ErrRange, it returns the bytes that a truncated object still has.
func (r *Reader) readAvailable(ctx context.Context, s span, buffer []byte) ([]byte, error) {
	err := objstore.ReadAt(ctx, r.store, s.key, buffer, s.position)
	if err == nil {
		return buffer, nil
	}
	if !errors.Is(err, objstore.ErrRange) {
		return nil, err
	}
	body, err := r.store.Get(ctx, s.key, s.position, -1)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	data, err := io.ReadAll(io.LimitReader(body, int64(len(buffer))))
	if err != nil {
		return nil, err
	}
	return data, objstore.ErrRange
}

// readSealedSpan reads the encrypted copy of batches that contain secrets. If that copy is damaged, it reports the
// secrets as lost and reads the redacted copy instead.
func (r *Reader) readSealedSpan(ctx context.Context, p Partition, s span, buffer []byte) ([]Chunk, error) {
	var batches []batch.Batch
	cause, err := r.diagnose(ctx, func() error {
		data, err := r.readSealed(ctx, *s.sealed)
		if err == nil {
			batches, err = s.sections[0].split(data)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	if cause == "" {
		return []Chunk{{Batches: batches, End: s.end}}, nil
	}
	damage := p.damage(LostSecrets, s.sealed.Object.Key(r.Point.Cluster), cause)
	damage.Start = s.start
	damage.End = s.end
	s.sealed = nil
	redacted, err := r.readSpan(ctx, p, s, buffer)
	return append([]Chunk{{Damage: &damage}}, redacted...), err
}

// parse returns the chunks in the bytes of a span. data is too short if the object is truncated. Each lost range gets a
// copy of damage.
func (s span) parse(data []byte, lastEpoch model.Epoch, damage Damage) (chunks []Chunk) {
	for _, part := range s.sections {
		own := data[:min(part.size, len(data))]
		data = data[len(own):]
		batches, err := part.split(own)
		if intact := err == nil && part.hasCRC && len(own) == part.size && Checksum(own) == part.crc; !intact {
			chunks = append(chunks, salvage(own, part, *cmp.Or(part.epoch, &lastEpoch), damage)...)
			continue
		}
		if len(chunks) == 0 || chunks[len(chunks)-1].Damage != nil {
			chunks = append(chunks, Chunk{})
		}
		run := &chunks[len(chunks)-1]
		run.Batches = append(run.Batches, batches...)
		run.End = part.end
	}
	return chunks
}

// split returns the batches of a section. It skips the batches' own checksums, because the writer verified them before
// it computed the checksum of the section.
func (s section) split(data []byte) (batches []batch.Batch, _ error) {
	next := model.Offset(0)
	at := 0
	for b, err := range batch.All(data) {
		if err != nil || b.BaseOffset() < next || b.NextOffset() > s.end {
			return nil, fmt.Errorf("%w: the batch at position %d is malformed or out of order", ErrCorrupt, at)
		}
		batches = append(batches, b)
		next = b.NextOffset()
		at += len(b)
	}
	return batches, nil
}
