package remote

import (
	"fmt"
	"io"

	"ottla.dev/ottla/internal/broker/tiered"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/format"
)

// A cached chunk has about 4 MiB of a remote segment, and a fetch may want 1 MiB from an offset in its middle. This
// file finds the range of bytes with the whole batches for such a fetch. It reads only batch headers, and even skips
// the headers of the blocks (runs of batches that the segment's Meta indexes) that fit completely. The response is then
// sent directly from the chunk.

// selection is a run of batches in a chunk.
type selection struct {
	position, size int64
	next           model.Offset // an offset after the last batch, at most the first of the next
	batches        []header     // set only for a read that wants summaries

	more       bool // a larger MaxBytes would have selected more
	atEnd      bool // the chunk has no later batch that belongs to the log
	pastMiddle bool // the selection ends in the second half of the chunk
}

// header has the fields of a batch that a read needs.
type header struct {
	storage.BatchSummary
	producer int64 // noProducer unless the batch is transactional
}

const noProducer = -1

// selectBatches selects batches of a chunk within the limits of q, starting with the batch that has the offset from.
func selectBatches(src io.ReaderAt, at *place, from model.Offset, q *tiered.RemoteRead) (selection, error) {
	m := at.meta
	base, size := at.blocks.extent(m)
	headers := headerReader{src: src, size: size}
	block := m.BlockOf(from)
	s := selection{position: m.Blocks[block].Position - base, atEnd: true}
	for s.position+s.size < size {
		h, err := headers.at(s.position + s.size)
		if err != nil {
			return selection{}, err
		}
		if h.Last < from {
			s.position += h.Size
			continue
		}
		// After a truncation, the object can have batches that no longer belong to the log.
		if h.First >= at.entry.End {
			break
		}
		wanted := h.Last < q.Limit && (s.size == 0 || s.next <= q.Through)
		// With MinOne the first batch is returned even if it exceeds MaxBytes, so that the consumer makes progress.
		s.more = wanted && s.size+h.Size > q.MaxBytes && (s.size > 0 || !q.MinOne)
		if !wanted || s.more {
			s.atEnd = false
			break
		}
		s.size += h.Size
		s.next = h.Last + 1
		if q.Summarize {
			s.batches = append(s.batches, h)
			continue
		}
		// Extend the selection by whole blocks while they are within all limits. The Meta has their sizes and offsets.
		for ; block < at.blocks.end; block++ {
			with := m.BlockEnd(block) - base - s.position
			next := offsetOf(m, block+1)
			if with > q.MaxBytes || next > min(q.Limit, at.entry.End) || next > q.Through {
				break
			}
			if with > s.size {
				s.size = with
				s.next = next
			}
		}
	}
	s.pastMiddle = s.atEnd || s.position+s.size > size/2
	return s, nil
}

// headerReader reads the headers of the batches in a chunk.
type headerReader struct {
	src  io.ReaderAt
	size int64

	buf   []byte
	from  int64 // position of buf
	small bool  // the last batch was small, so the next read should cover many
}

// at returns the header of the batch at a position. Positions must ascend from call to call.
func (r *headerReader) at(position int64) (header, error) {
	const (
		smallBatch = 4 << 10
		window     = 16 << 10
	)
	if position+batch.HeaderSize > r.from+int64(len(r.buf)) {
		n := int64(batch.HeaderSize)
		if r.small {
			n = max(n, min(window, r.size-position))
		}
		r.buf = append(r.buf[:0], make([]byte, n)...)
		r.from = position
		if got, err := r.src.ReadAt(r.buf, position); got < len(r.buf) {
			return header{}, fmt.Errorf("reading a batch header at byte %d of a cached chunk: %w", position, err)
		}
	}
	b := batch.Batch(r.buf[position-r.from:])
	size, err := batch.Peek(b)
	if err != nil {
		return header{}, err
	}
	if position+int64(size) > r.size {
		return header{}, fmt.Errorf("%w: the batch at byte %d exceeds its cached chunk", batch.ErrCorrupt, position)
	}
	r.small = size < smallBatch
	h := header{producer: noProducer}
	h.Size = int64(size)
	h.First = b.BaseOffset()
	h.Last = b.LastOffset()
	h.MaxTimestamp = b.MaxTimestamp()
	h.Empty = b.Control() || b.Count() == 0
	if b.Transactional() {
		h.producer = b.Producer().ID
	}
	return h, nil
}

// summarize returns the summaries of batches, given the aborted transactions that overlap them in
// ascending order of first offset.
func summarize(batches []header, aborted []format.AbortedTxn) []storage.BatchSummary {
	var summaries []storage.BatchSummary
	markers := map[int64]model.Offset{} // by producer: the marker of its latest aborted transaction so far
	for _, b := range batches {
		for ; len(aborted) > 0 && aborted[0].First <= b.Last; aborted = aborted[1:] {
			markers[aborted[0].Producer] = aborted[0].Last
		}
		marker, ok := markers[b.producer]
		// A batch is aborted if it lies between the first offset and the marker of its producer's aborted transaction.
		b.Aborted = ok && b.First <= marker
		summaries = append(summaries, b.BatchSummary)
	}
	return summaries
}
