package storage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/cleanup"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/storage/scan"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file runs one compaction of one log, for Cleaner.Clean. A record can be dropped only if its key occurs again
// later, so there are two passes. For the records a=1, b=2, a=3 at offsets 0 to 2, the first pass (fill) learns that
// the newest offsets of a and b are 2 and 1. The second pass (rewrite) copies the segments without offset 0, and swaps
// the copies in (compaction_swap.go). compaction_rule.go decides about each batch.
//
// Both passes run while the log is in use. If a truncation removed a=3 in the meantime, dropping a=1 would lose the
// key. A compaction therefore remembers Log.gen, which changes whenever segments are removed or truncated, and gives up
// with errMoved if anything else has changed it.

// cleaning holds the state of one compaction of one log.
type cleaning struct {
	c        *Cleaner
	l        *Log
	p        cleanup.Policy
	now      time.Time
	from, to model.Offset                       // the dirty offsets that may be compacted
	replicas Replicas                           // may be nil
	awaited  func(model.Offset, time.Time) bool // see Candidate.Awaited

	rules
	builder *batch.Builder
	reader  scan.Scanner

	// outputTxns is the transaction index of the segment that is being written, and outputAges is what is known about
	// its first record, or nil.
	outputTxns []format.AbortedTxn
	outputAges *segmentAges

	gen       uint32       // last observed Log.gen
	nextDirty model.Offset // the log's first dirty offset after this compaction

	// These fields count bytes. The uncharged bytes have not been passed to the throttle yet.
	read, written, uncharged int64

	// resumed is when a rewrite that yields to producers last paused (compaction_omit.go), and otherwise zero.
	resumed time.Time
}

// syncForRewrite lets the recovery point pass a log's inactive segments.
func syncForRewrite(ctx context.Context, l *Log) error {
	if err := l.usable(); err != nil {
		return err
	}
	// The write-ahead journal may have entries for the segments that will be replaced. Revoke them, or a replay after a
	// crash would write old batches into the new segments.
	if l.hasGuard() {
		if err := l.doHere(func() error { return l.leaveJournal(true) }); err != nil {
			return err
		}
	}
	return l.await(ctx, l.wantSync(true))
}

// settle prepares the log for replacing its segments below r.to. It makes a recovery point above the whole range
// durable, or recovery would mistake the gaps between compacted segments for lost data (invariant D9 in doc.go). It does
// the same for the log start offset, unless start is 0.
func (r *cleaning) settle(ctx context.Context, start model.Offset) error {
	l := r.l
	if err := syncForRewrite(ctx, l); err != nil {
		return err
	}
	l.mu.Lock()
	settled := l.gen == r.gen && l.recoveryLocked() >= r.to
	l.mu.Unlock()
	if !settled {
		return errMoved
	}
	// Each checkpoint lists all logs, so a round writes it once for all its jobs.
	f := r.c.f
	f.mu.Lock()
	isSaved := f.points.recovery[l.tp] >= r.to && f.points.start[l.tp] >= start
	f.mu.Unlock()
	if isSaved {
		return nil
	}
	return f.write(format.RecoveryName, format.StartName)
}

// do runs both passes, and then notes the offset at which the next compaction starts. A compaction without dirty
// offsets removes only expired tombstones and markers.
func (r *cleaning) do(ctx context.Context) error {
	l := r.l
	if err := r.settle(ctx, 0); err != nil {
		return err
	}
	hadDirty := r.from < r.to
	r.from = r.c.f.firstDirty(l) // read again: it must be consistent with gen
	if l.changedSince(r.gen) || r.from > r.to || r.from == r.to && hadDirty {
		return errMoved
	}

	// The first pass reads only the dirty offsets.
	if err := r.prepare(); err != nil {
		return err
	}
	if r.replicas != nil {
		r.limit = newRemovalLimit(r.from, r.replicas.CleanedOffset(ctx))
	}
	if err := r.fill(ctx); err != nil {
		return fmt.Errorf("first pass: %w", err)
	}

	// The second pass starts at the beginning of the log, because a dirty record can replace a record that an earlier
	// compaction has kept.
	groups, err := r.groups()
	if err != nil {
		return err
	}
	aborted, err := l.Aborted(0, r.to) // the last segment may extend beyond the offsets that the key map covers
	if err != nil {
		return err
	}
	if err := r.verifyAborted(ctx, aborted); err != nil {
		return err
	}
	r.txns = newTxnRules(aborted)
	r.txns.index = func(t format.AbortedTxn) { r.outputTxns = append(r.outputTxns, t) }
	// Go from the oldest group to the newest, so that an interruption never leaves a value without its tombstone.
	for _, g := range groups {
		r.outputTxns = nil
		if err := r.rewrite(ctx, g, (*rules).decideBatch); err != nil {
			return fmt.Errorf("second pass, segment %d: %w", g[0].base, err)
		}
	}
	return r.c.f.setCleaned(l, r.nextDirty, r.gen)
}

// verifyAborted compares the transaction indexes, which have no checksum, with the markers in
// the log. A corrupt entry would make compaction remove committed records as aborted.
func (r *cleaning) verifyAborted(ctx context.Context, aborted []format.AbortedTxn) error {
	if len(aborted) == 0 {
		return nil
	}
	txns := newTxnRules(aborted)
	wrong := error(nil)
	for _, s := range r.within(aborted[0].First, r.to) {
		err := r.each(ctx, s, func(b batch.Batch) error {
			// According to the index, this producer's transaction is aborted. Its next marker must then be an abort
			// marker at the offset that the index gives.
			if t := txns.open[b.Producer().ID]; t != nil && t.data && b.Control() {
				kind, _, ok := r.l.marker(b)
				if ok && (kind == batch.Commit || kind == batch.Abort && t.Last != b.LastOffset()) {
					wrong = fmt.Errorf(
						"%w: the transaction index entry for offsets %d to %d contradicts the marker at offset %d",
						format.ErrCorrupt, t.First, t.Last, b.LastOffset())
					return errStop
				}
			}
			txns.observe(r.codecs, b)
			return nil
		})
		if err != nil {
			return err
		}
		if wrong != nil {
			return r.segmentError(nil, wrong)
		}
	}
	return nil
}

// prepare initializes the compaction rules.
func (r *cleaning) prepare() error {
	codecs := r.l.disk.codecs
	r.rules = rules{
		codecs: codecs, end: r.to, keys: newKeyMap(r.c.cfg.Memory, r.c.cfg.Load), now: r.now.UnixMilli(),
		deleteRetention: r.p.DeleteRetentionMs, last: make(map[int64]producerTail), readerAwaits: r.awaited,
		nextHorizon: math.MaxInt64,
	}
	if c := r.c.cfg.Clock; c != nil {
		r.horizonFrom = c.Latest().UnixMilli()
	}
	r.builder = codecs.NewBuilder(batch.Plain(0, 0))
	aborted, err := r.l.Aborted(r.from, r.to)
	r.txns = newTxnRules(aborted)
	if err != nil {
		return err
	}
	// The last batch of each producer must be kept. Only the log's writer may read the producer state.
	return r.l.do(func(l *Log) error {
		for _, p := range l.producers.Snapshot() {
			r.last[p.Producer.ID] = producerTail{data: p.LastOffset, epoch: p.Producer.Epoch}
		}
		return nil
	})
}

// within lists the log's inactive segments that have offsets in [from, to).
func (r *cleaning) within(from, to model.Offset) []*segment {
	l := r.l
	l.mu.Lock()
	defer l.mu.Unlock()
	var list []*segment
	for _, s := range l.segments[l.findLocked(from) : len(l.segments)-1] {
		if s.base < to {
			list = append(list, s)
		}
	}
	return list
}

// fill runs the first pass: it fills the key map and sets upper to the end of the offsets that the
// map covers.
func (r *cleaning) fill(ctx context.Context) error {
	end := r.from
	r.nextDirty = r.to
	for _, s := range r.within(r.from, r.to) {
		full := false
		err := r.each(ctx, s, func(b batch.Batch) error {
			if b.LastOffset() < r.from {
				return nil
			}
			// An aborted record must not replace a committed record with the same key, so it stays out of the map.
			obsolete := r.txns.observe(r.codecs, b)
			if !obsolete && !b.Control() {
				for rec, err := range r.codecs.Records(b, 0) {
					if err != nil {
						return err
					}
					if rec.Key == nil || rec.Offset < r.from {
						continue
					}
					// If the map is full, this record is where the next compaction continues.
					if full = !r.keys.put(rec.Key, rec.Offset); full {
						end = rec.Offset
						return errStop
					}
				}
			}
			end = b.NextOffset()
			return nil
		})
		if err != nil {
			return err
		}
		if full {
			r.nextDirty = end
			break
		}
	}
	r.upper = end
	return nil
}

// each calls f for every verified batch of a segment, until f returns errStop.
func (r *cleaning) each(ctx context.Context, s *segment, f func(b batch.Batch) error) error {
	l := r.l
	h, err := l.acquire(&s.file, s.base, format.LogSuffix, 0)
	if err != nil {
		return r.segmentError(s, err)
	}
	defer h.unpin()

	// No CRC covers a batch's base offset or leader epoch, so the scanner compares both with the log's state. The
	// epochs are cloned because the scan runs without the lock.
	l.mu.Lock()
	want := l.expectLocked()
	limit := l.limit(l.findLocked(s.base))
	want.Epochs = slices.Clone(want.Epochs)
	l.mu.Unlock()
	r.reader.Reset(scan.File{
		Reader:   h.f,
		Size:     s.size,
		Window:   r.c.cfg.IOBuffer / 2,
		Base:     s.base,
		Limit:    limit,
		Evidence: &want,
	})
	for {
		b, err := r.reader.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return r.segmentError(s, fmt.Errorf("segment %d: %w", s.base, err))
		}
		r.read += int64(len(b))
		if err := r.throttle(ctx, int64(len(b))); err != nil {
			return err
		}
		if err := f(b); errors.Is(err, errStop) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// readError classifies a failed read: ErrClosed if the log was closed, errMoved if its segments
// changed, and a disk read error otherwise.
func (r *cleaning) readError(err error) error {
	if !r.l.alive.Load() {
		return ErrClosed
	}
	if r.l.changedSince(r.gen) {
		return errMoved
	}
	return r.l.disk.readError(err)
}

// segmentError classifies a failed segment read as readError does, but also allows for a corrupt
// segment.
func (r *cleaning) segmentError(s *segment, err error) error {
	if err = r.readError(err); corruptOrMissing(err) {
		return errors.Join(err, r.l.repair.suspect(s, err))
	}
	return err
}

// throttle counts n bytes of I/O, and charges them to the cleaner's Throttle in steps of 64 KiB. It returns an error if
// ctx is canceled.
func (r *cleaning) throttle(ctx context.Context, n int64) error {
	const step = 64 << 10
	if r.uncharged += n; r.uncharged < step {
		return nil
	}
	n = r.uncharged
	r.uncharged = 0
	if err := r.yield(ctx); err != nil {
		return err
	}
	return r.c.cfg.Throttle.take(ctx, n)
}

// groups returns the segments that the second pass rewrites, in groups that become one segment each.
func (r *cleaning) groups() (groups [][]*segment, _ error) {
	l := r.l
	list := r.within(0, r.upper)
	parts := make([]cleanup.Part, len(list))
	for i, s := range list {
		index, err := fileSize(l.disk.fs, l.name(s.base, format.IndexSuffix))
		if err != nil {
			return nil, err
		}
		times, err := fileSize(l.disk.fs, l.name(s.base, format.TimeSuffix))
		if err != nil {
			return nil, err
		}
		// The last segment may extend beyond the offsets that the key map covers.
		parts[i] = cleanup.Part{Base: s.base, End: r.to, Size: s.size, Index: index, TimeIndex: times}
		if i+1 < len(list) {
			parts[i].End = list[i+1].base
		}
	}
	l.mu.Lock()
	cfg := l.cfg
	l.mu.Unlock()
	largest := claimFor(l).measure().LargestMerge(int64(cfg.SegmentBytes))
	for _, group := range cleanup.Groups(parts, largest, int64(cfg.IndexBytes)) {
		groups = append(groups, list[:len(group)])
		list = list[len(group):]
	}
	return groups, nil
}

// batchRule decides about each batch of a rewrite, as rules.decideBatch does.
type batchRule func(*rules, batch.Batch) (action batchAction, newHorizon bool, err error)

// rewrite replaces a group of segments with one that has what the rule keeps. It writes nothing if that would change
// nothing.
func (r *cleaning) rewrite(ctx context.Context, group []*segment, rule batchRule) (err error) {
	l := r.l
	space, err := r.claimSpace(ctx, group, rule)
	if err != nil {
		return err
	}
	defer space.release()
	o, err := newOutput(l, group[0].base, r.c.cfg.IOBuffer/2, space)
	if err != nil {
		return r.writeError(err)
	}
	drop := true
	defer func() { o.close(drop) }()
	unwritten, changed, err := r.copyBatches(ctx, o, group, rule)
	if err != nil || !changed && len(r.outputTxns) == r.entries(group[0]) {
		return err
	}
	if err := r.copyUnchanged(ctx, o, group[0], unwritten); err != nil {
		return err
	}
	o.txns = r.outputTxns
	o.s.ages = r.outputAges

	// The new segment keeps the modification time, which retention uses if the records have no timestamps.
	mod, err := l.SegmentModified(group[len(group)-1].base)
	if err != nil {
		return r.segmentError(group[len(group)-1], err)
	}
	if err := o.finish(mod); err != nil {
		return r.writeError(err)
	}
	if err = o.replace(group, r.gen); err == nil {
		r.gen = o.gen
	}
	_, _ = l.disk.account.Watch() // the replaced segments must not stay on a disk that is nearly full
	// After any other error the swap may be half done, and the next open of the log needs the files.
	drop = leftUnchanged(err)
	return err
}

// copyBatches writes the batches that the rule keeps to o, but starts only when it finds the first change. If it finds
// none, unwritten is the size of the group's only segment.
func (r *cleaning) copyBatches(
	ctx context.Context, o *output, group []*segment, rule batchRule,
) (unwritten int64, changed bool, err error) {
	changed = len(group) > 1 // merging segments is worthwhile even if every record stays
	for _, s := range group {
		err := r.each(ctx, s, func(b batch.Batch) error {
			v, horizon, err := rule(&r.rules, b)
			if err != nil {
				return err
			}
			if v == keepBatch && !changed {
				unwritten += int64(len(b))
				return nil
			}
			changed = true
			err = r.copyUnchanged(ctx, o, s, unwritten)
			unwritten = 0
			if err == nil && (v == emptyBatch || v == rebuildBatch) {
				b, err = r.rebuild(r.builder, b, v, horizon)
			}
			if err != nil || v == dropBatch {
				return err
			}
			return r.write(ctx, o, b)
		})
		if err != nil {
			return 0, false, err
		}
	}
	return unwritten, changed, nil
}

// copyUnchanged writes the batches in the first size bytes of a segment to o.
func (r *cleaning) copyUnchanged(ctx context.Context, o *output, s *segment, size int64) error {
	if size == 0 {
		return nil
	}
	h, err := r.l.acquire(&s.file, s.base, format.LogSuffix, 0)
	if err != nil {
		return r.segmentError(s, err)
	}
	defer h.unpin()
	// r.reader may be in use, and has verified the offsets and epochs of these batches.
	again := scan.New(scan.File{Reader: h.f, Size: size, Base: s.base, Window: r.c.cfg.IOBuffer / 2})
	for again.Pos() < size {
		b, err := again.Next()
		if err != nil {
			return r.segmentError(s, fmt.Errorf("segment %d: %w", s.base, err))
		}
		if err := r.write(ctx, o, b); err != nil {
			return err
		}
	}
	return nil
}

// write appends a batch to o.
func (r *cleaning) write(ctx context.Context, o *output, b batch.Batch) error {
	if err := o.append(b); err != nil {
		return r.writeError(err)
	}
	if justFlushed := len(o.buf) == 0; justFlushed && !r.resumed.IsZero() {
		// Otherwise the final sync would queue a whole segment ahead of the producers' syncs.
		vfs.StartWriteback(o.h.f.File)
	}
	r.written += int64(len(b))
	return r.throttle(ctx, int64(len(b)))
}

// entries returns the number of aborted transactions in a segment's transaction index, or -1 if the index cannot be
// read.
func (r *cleaning) entries(s *segment) int {
	txns, err := r.l.readTxns(s)
	if err != nil {
		return -1
	}
	return len(txns)
}

// writeError classifies a failed write. A full disk is a temporary error.
func (r *cleaning) writeError(err error) error {
	switch {
	case !r.l.alive.Load():
		return ErrClosed
	case errors.Is(err, ErrFull), errors.Is(err, ErrFailed), errors.Is(err, ErrClosed), errors.Is(err, errLarge):
		return err
	}
	return r.l.writeError(err)
}
