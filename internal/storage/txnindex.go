package storage

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
)

// The records of an aborted transaction stay in the log. Say that a read_committed consumer fetches the offsets 10 to
// 19, and their abort marker is at 500. The consumer cannot know that yet, so the fetch response must list the aborted
// transactions that overlap its records.
//
// This file writes and reads the transaction indexes from which that list comes (format.AbortedTxn). A transaction's
// entry is in the segment of its marker, so a lookup may have to read the indexes of later segments too. Each entry
// also has the last stable offset at the time of the abort, which tells the lookup when it can stop.

// writeTxns appends entries to the active segment's transaction index. They become visible when the
// write they belong to is published. It is called by the writer.
func (l *Log) writeTxns(s *segment, txns []format.AbortedTxn) error {
	h, err := l.acquire(&s.txns.slot, s.base, format.TxnSuffix, os.O_CREATE)
	if err != nil {
		return err
	}
	defer h.unpin()
	n, err := l.count(&s.txns, h, format.TxnEntrySize)
	if err != nil {
		return err
	}
	b := make([]byte, 0, len(txns)*format.TxnEntrySize)
	for _, t := range txns {
		b = format.AppendTxn(b, t)
	}
	if _, err := h.f.WriteAt(b, int64(n)*format.TxnEntrySize); err != nil {
		// Remove any partial entry, because the append is rolled back.
		return errors.Join(err, h.f.Truncate(int64(n)*format.TxnEntrySize))
	}
	l.mu.Lock()
	l.auxLocked(&s.txns, h)
	l.mu.Unlock()
	return nil
}

// Aborted lists the aborted transactions that have records in [from, to),
// ascending by first offset. A consumer needs them to read that range with
// isolation.level=read_committed.
func (l *Log) Aborted(from, to model.Offset) ([]format.AbortedTxn, error) {
	for range maxRetries {
		l.mu.Lock()
		if !l.hasTxns {
			l.mu.Unlock()
			return nil, nil
		}
		gen := l.gen
		segments := slices.Clone(l.segments[l.findLocked(from):])
		l.mu.Unlock()
		found, bad, err := l.abortedIn(segments, from, to)
		if err != nil {
			l.waitTruncation() // the error may come from a concurrent truncation
		}
		if next := l.next.Load(); next != nil { // the log was replaced, so its indexes may have appeared empty
			return next.Aborted(from, to)
		}
		// The result, even an error, counts only if no segment was truncated or replaced during the lookup.
		if !l.changedSince(gen) {
			if err != nil {
				err = l.readError(bad, err)
			}
			return found, err
		}
		l.waitTruncation()
	}
	return nil, fmt.Errorf("reading aborted transactions of %s: %w", l.dir, errMoved)
}

// ReadCommitted is like Read, but also returns the aborted transactions that overlap the range
// between the requested offset and the end of the chunk. The list may include a transaction that
// starts with the batch after the chunk.
func (l *Log) ReadCommitted(from, limit model.Offset, maxBytes int64, minOne bool) (Chunk, []format.AbortedTxn, error) {
	for range maxRetries {
		if next := l.next.Load(); next != nil {
			return next.ReadCommitted(from, limit, maxBytes, minOne)
		}
		// If the log has lost records, stop before any transaction whose marker may be among them
		// (lost_transactions.go).
		decided, err := l.undecided.decidedLimit(l, from, limit)
		if err != nil && from >= l.StartOffset() { // below the start, Read reports the range
			return Chunk{}, nil, err
		}
		c, err := l.Read(from, decided, maxBytes, minOne)
		if err != nil || c.n == 0 {
			return c, nil, err
		}
		txns, sure, err := l.abortedOf(&c, from)
		if sure && err == nil {
			return c, txns, nil
		}
		c.Close()
		if err != nil {
			return Chunk{}, nil, err
		}
	}
	return Chunk{}, nil, fmt.Errorf("reading committed records of %s at %d: %w", l.dir, from, errMoved)
}

// abortedOf returns the aborted transactions for a chunk that was read at from. sure is false if
// segments or the whole log were replaced since the read. Compaction may then have removed the
// index entries of aborted records that the chunk still contains.
func (l *Log) abortedOf(c *Chunk, from model.Offset) (txns []format.AbortedTxn, sure bool, err error) {
	l.mu.Lock()
	has := l.hasTxns
	l.mu.Unlock()
	if !has {
		return nil, true, nil
	}
	txns, err = l.Aborted(from, c.next)
	return txns, l.next.Load() == nil && !l.changedSince(c.gen), err
}

// abortedIn implements Aborted for a fixed list of segments. After an error, bad is the segment whose index could not
// be read.
func (l *Log) abortedIn(segments []*segment, from, to model.Offset) (
	found []format.AbortedTxn, bad *segment, err error,
) {
	for _, s := range segments {
		txns, err := l.readTxns(s)
		if err != nil {
			return nil, s, fmt.Errorf("reading aborted transactions of segment %d of %s: %w", s.base, l.dir, err)
		}
		for _, t := range txns {
			if t.Last >= from && t.First < to {
				found = append(found, t)
			}
		}
		if n := len(txns); n > 0 && txns[n-1].Stable >= to {
			break // every transaction that started before the end of the range had completed by this point
		}
	}
	slices.SortFunc(found, func(a, b format.AbortedTxn) int { return cmp.Compare(a.First, b.First) })
	return found, nil, nil
}

// readTxns reads a segment's transaction index, or returns nil if the segment has none. An index
// that has disappeared is an error: reading it as empty would expose aborted records.
func (l *Log) readTxns(s *segment) ([]format.AbortedTxn, error) {
	l.mu.Lock()
	n := s.txns.count
	l.mu.Unlock()
	if n == 0 {
		return nil, nil
	}
	h, err := l.acquire(&s.txns.slot, s.base, format.TxnSuffix, 0)
	if err != nil {
		return nil, err
	}
	defer h.unpin()
	if n < 0 {
		if n, err = l.count(&s.txns, h, format.TxnEntrySize); err != nil {
			return nil, err
		}
	}
	b := make([]byte, int(n)*format.TxnEntrySize)
	if _, err := h.f.ReadAt(b, 0); err != nil && err != io.EOF {
		return nil, err
	}
	return format.ParseTxns(b)
}
