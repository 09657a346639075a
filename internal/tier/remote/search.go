package remote

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/tier/segment"
)

// This file serves ListOffsets by timestamp for records in the object store. Finding the first record after 09:00 must
// not download the whole log. Each level knows its largest timestamp: the entries of the chain (the partition's list of
// remote segments), the blocks of a segment, and the batches of a block. The search descends only into the parts that
// can improve its result, and so normally downloads a single block of about 256 KiB.

// search looks for a record by its timestamp. The largest timestamp of an entry or a block is only an
// upper bound, since the record that has it may be outside the range that the chain uses.
type search struct {
	r            *Reader
	start, limit model.Offset
	least        int64 // no earlier timestamp qualifies
	largest      bool  // find the largest timestamp instead of the first that qualifies

	found storage.OffsetTime
	ok    bool
}

// OffsetForTime implements tiered.RemoteLogs.
func (r *Reader) OffsetForTime(
	ctx context.Context, c *chain.Chain, ts int64, limit model.Offset,
) (storage.OffsetTime, bool, error) {
	s := search{r: r, start: c.Start, limit: limit, least: ts}
	err := s.entries(ctx, c.Entries)
	return s.found, s.ok && err == nil, err
}

// MaxTimestamp implements tiered.RemoteLogs.
func (r *Reader) MaxTimestamp(
	ctx context.Context, c *chain.Chain, least int64, limit model.Offset,
) (storage.OffsetTime, bool, error) {
	s := search{r: r, start: c.Start, limit: limit, least: least, largest: true}
	err := s.entries(ctx, c.Entries)
	return s.found, s.ok && err == nil, err
}

// part is a range of offsets at any level of the search: an entry, a block, a batch or a record.
type part struct {
	index      int // in its parent
	start, end model.Offset
	maxTime    int64
}

// promising reports whether a part may have a better record than s.found.
func (s *search) promising(p part) bool {
	switch {
	case p.maxTime < s.least || p.end <= s.start || p.start >= s.limit || p.start >= p.end:
		return false
	case !s.ok:
		return true
	case s.largest && p.maxTime != s.found.Timestamp:
		return p.maxTime > s.found.Timestamp
	}
	// Among records that qualify equally, the lowest offset wins.
	return p.start < s.found.Offset
}

// visit calls look for each part that is promising, the most promising first.
func (s *search) visit(parts []part, look func(part) error) error {
	if s.largest {
		slices.SortStableFunc(parts, func(a, b part) int { return cmp.Compare(b.maxTime, a.maxTime) })
	}
	for _, p := range parts {
		if !s.promising(p) {
			continue
		}
		if err := look(p); err != nil {
			return err
		}
	}
	return nil
}

// entries searches entries of a chain. An entry above level 0 is an index object that lists further entries.
func (s *search) entries(ctx context.Context, entries []chain.Entry) error {
	parts := make([]part, len(entries))
	for i, e := range entries {
		parts[i] = part{index: i, start: e.Start, end: e.End, maxTime: e.MaxTime}
	}
	return s.visit(parts, func(p part) error {
		e := entries[p.index]
		got, err := s.r.await(ctx, s.r.metadataRequest(e))
		if err != nil {
			return err
		}
		if e.Level > 0 {
			return s.entries(ctx, segment.Within(e, got.listed))
		}
		return s.blocks(ctx, e, got.meta)
	})
}

func (s *search) blocks(ctx context.Context, e chain.Entry, m *segment.Meta) error {
	parts := make([]part, len(m.Blocks))
	for i, b := range m.Blocks {
		parts[i] = part{index: i, start: max(b.Offset, e.Start), end: min(offsetOf(m, i+1), e.End), maxTime: b.MaxTime}
	}
	return s.visit(parts, func(p part) error {
		return s.r.scanBlocks(ctx, e.Key, m, span{first: p.index, end: p.index + 1}, func(block []byte) error {
			return eachBatch(block, p.start, p.end, s.records)
		})
	})
}

// scanBlocks downloads blocks of a segment without caching them.
func (r *Reader) scanBlocks(ctx context.Context, entry string, m *segment.Meta, s span, use func([]byte) error) error {
	release, err := r.acquireSlot(ctx)
	if err != nil {
		return err
	}
	defer release()
	err = r.download(ctx, entry, m, s, use)
	// The end of the caller's time is not reported as a failure of the store.
	if err == nil || ctx.Err() != nil || errors.Is(err, context.DeadlineExceeded) {
		return cmp.Or(ctx.Err(), err)
	}
	failed := item{key: key{entry: entry, suffix: segment.LogSuffix}, err: classify(err)}
	r.reportFailure(&failed)
	return failed.err
}

// records searches the records of a batch, and updates s.found.
func (s *search) records(b batch.Batch) error {
	if !s.promising(part{start: b.BaseOffset(), end: b.NextOffset(), maxTime: b.MaxTimestamp()}) {
		return nil
	}
	for record, err := range s.r.cfg.Codecs.Skim(b) {
		if err != nil {
			return fmt.Errorf("%w: the batch at offset %d: %w", segment.ErrCorrupt, b.BaseOffset(), err)
		}
		timestamp := record.Timestamp
		if b.LogAppendTime() {
			timestamp = b.MaxTimestamp()
		}
		if s.promising(part{start: record.Offset, end: record.Offset + 1, maxTime: timestamp}) {
			s.found = storage.OffsetTime{Offset: record.Offset, Timestamp: timestamp, Epoch: b.LeaderEpoch()}
			s.ok = true
		}
	}
	return nil
}

// eachBatch calls use for the batches of a block that have offsets in [from, to).
func eachBatch(block []byte, from, to model.Offset, use func(batch.Batch) error) error {
	for b, err := range batch.All(block) {
		if err != nil {
			return fmt.Errorf("%w: a block does not consist of whole batches", segment.ErrCorrupt)
		}
		if b.LastOffset() < from || b.BaseOffset() >= to {
			continue
		}
		if err := use(b); err != nil {
			return err
		}
	}
	return nil
}
