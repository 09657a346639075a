package storage

import (
	"errors"
	"fmt"
	"math"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
)

// This file is the read path of share groups (KIP-932), and of other readers that need to know which batches they get.
// An ordinary fetch asks for a number of bytes, and the consumer filters out aborted records. A share group instead
// hands out, say, the offsets 100 to 149, and the broker must know which of them are markers or aborted. ReadBatches
// gets that from the batch headers and the transaction index, so the records can still be sent without being copied.

// BatchRead selects the batches for ReadBatches.
type BatchRead struct {
	From, Through model.Offset // the read ends with the first batch whose last offset is at least Through
	Limit         model.Offset // every returned batch ends below Limit
	MaxBytes      int64
	MinOne        bool // return the first batch even if it is larger than MaxBytes
	Committed     bool // set BatchSummary.Aborted
}

// BatchSummary describes one batch of a chunk.
type BatchSummary struct {
	First, Last  model.Offset
	Empty        bool // it is a control batch, or has no records left
	Aborted      bool // it belongs to an aborted transaction
	MaxTimestamp int64
	Size         int64 // in bytes

	producer int64 // -1 unless the batch is transactional
}

// ReadBatches is like Read, but also stops at the offset r.Through, and returns a summary of each batch in the chunk.
// It reads only the batches' headers.
func (l *Log) ReadBatches(r BatchRead) (Chunk, []BatchSummary, error) {
	for range maxRetries {
		// After a move to another log directory or a repair, a new Log has the records.
		if next := l.next.Load(); next != nil {
			return next.ReadBatches(r)
		}
		// Read only locates a range of the file, so it needs no size limit. narrow applies r.MaxBytes.
		c, err := l.Read(r.From, r.Limit, math.MaxInt64, r.MinOne)
		if err != nil || c.n == 0 {
			return c, nil, err
		}
		batches, err := l.narrow(&c, r)
		if err == nil && r.Committed {
			err = l.markAborted(&c, r.From, batches)
		}
		if err == nil && c.n > 0 {
			return c, batches, nil
		}
		c.Close()
		if !errors.Is(err, errMoved) {
			return Chunk{}, nil, err
		}
	}
	return Chunk{}, nil, fmt.Errorf("reading %s at %d: %w", l.dir, r.From, errMoved)
}

// narrow shortens a chunk to the batches that r selects, and returns them.
func (l *Log) narrow(c *Chunk, r BatchRead) (batches []BatchSummary, _ error) {
	end := hint{pos: c.off, s: c.s}
	resume := end // where the reader's next read is likely to start
	err := l.scan(c.h, c.off, c.off+c.n, func(b batch.Batch, at int64) bool {
		after := at + batch.LengthEnd + int64(b.Length())
		if after-c.off > r.MaxBytes && (!r.MinOne || at > c.off) {
			return false
		}
		s := BatchSummary{
			First:        b.BaseOffset(),
			Last:         b.LastOffset(),
			Empty:        b.Control() || b.Count() == 0,
			MaxTimestamp: b.MaxTimestamp(),
			Size:         after - at,
			producer:     -1,
		}
		if b.Transactional() {
			s.producer = b.Producer().ID
		}
		// No CRC covers a base offset, so check that the offsets ascend within the requested range.
		if s.Last < max(s.First, r.From, end.offset) || s.Last >= r.Limit {
			batches = nil // the whole read fails
			end.s = nil   // reports the corruption to the code after the scan
			return false
		}
		batches = append(batches, s)
		end.offset = b.NextOffset()
		end.pos = after
		resume = hint{offset: s.Last, pos: at, s: c.s, last: true}
		return s.Last < r.Through
	})
	if err == nil && end.s == nil {
		err = fmt.Errorf("%w: the offsets of a batch in segment %d are out of order", format.ErrCorrupt, c.s.base)
	}
	if err != nil {
		// The error is corruption only if no concurrent truncation explains it.
		l.waitTruncation()
		if l.changedSince(c.gen) {
			return nil, errMoved
		}
		return nil, l.readError(c.s, fmt.Errorf("reading %s at %d: %w", l.dir, r.From, err))
	}
	c.n = end.pos - c.off
	c.next = end.offset

	// Cache the position for the next read. If Through is inside the last batch, that read starts with the same batch.
	l.mu.Lock()
	if l.gen == c.gen && c.n > 0 {
		l.hintLocked(end)
		if resume.offset > r.Through {
			l.hintLocked(resume)
		}
	}
	l.mu.Unlock()
	return batches, nil
}

// Keep shortens a chunk that ReadBatches has returned to the batches that overlap the offsets from first to last.
func (c *Chunk) Keep(batches []BatchSummary, first, last model.Offset) {
	for _, b := range batches {
		if b.Last < first {
			c.off += b.Size
			c.n -= b.Size
		} else if b.First > last {
			c.n -= b.Size
			c.next = min(c.next, b.First)
		}
	}
}

// markAborted marks the batches of aborted transactions.
func (l *Log) markAborted(c *Chunk, from model.Offset, batches []BatchSummary) error {
	if len(batches) == 0 {
		return nil
	}
	txns, sure, err := l.abortedOf(c, from)
	if err != nil {
		return err
	}
	if !sure {
		return errMoved
	}
	open := map[int64]model.Offset{} // by producer: the marker of its latest aborted transaction so far
	for i := range batches {
		b := &batches[i]
		for ; len(txns) > 0 && txns[0].First <= b.Last; txns = txns[1:] {
			open[txns[0].Producer] = txns[0].Last
		}
		marker, ok := open[b.producer]
		b.Aborted = ok && b.First <= marker
	}
	return nil
}
