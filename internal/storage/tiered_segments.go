package storage

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/cleanup"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/storage/producer"
	"ottla.dev/ottla/internal/storage/scan"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file gives tiered storage (internal/tier) access to a log's closed segments, which are all segments except the
// active one. The uploader lists them with Segments, and reads each with OpenClosed.
//
// After an upload the local segment may be deleted, so corruption that was copied to the object store would become
// permanent. OpenClosed therefore verifies every batch first. It also returns the aborted transactions and the producer
// state, which the segment's own bytes do not determine: a transaction that starts in one segment may be aborted in the
// next.

// SegmentInfo describes one segment of a log.
type SegmentInfo struct {
	Base, End model.Offset // End is the next segment's base offset, or the log end offset
	Size      int64
}

// Segments returns the segments from the log start offset on, ending with the active segment. It does no I/O.
func (l *Log) Segments() []SegmentInfo {
	l.mu.Lock()
	defer l.mu.Unlock()
	segments := l.segments[l.findLocked(l.StartOffset()):]
	infos := make([]SegmentInfo, len(segments))
	end := l.EndOffset()
	for i, s := range slices.Backward(segments) {
		infos[i] = SegmentInfo{Base: s.base, End: end, Size: s.size}
		end = s.base
	}
	return infos
}

// viewOf returns the current size and end offset of the segment with the given base offset. The error is errMoved if
// the log has no such segment.
func (l *Log) viewOf(base model.Offset) (view, error) {
	for range maxRetries {
		l.mu.Lock()
		gen := l.gen
		i := l.findLocked(base)
		l.mu.Unlock()
		if v, ok := l.viewAt(gen, i); ok && v.s.base == base {
			return v, l.usable()
		}
	}
	return view{}, fmt.Errorf("segment %d of %s: %w", base, l.dir, errMoved)
}

// SegmentTime returns the time in milliseconds from which a segment ages: its largest timestamp, or the modification
// time of its file if that timestamp is missing or in the future, or the arrival of a late record if that is later.
func (l *Log) SegmentTime(base model.Offset) (int64, error) {
	v, err := l.viewOf(base)
	if err != nil {
		return 0, err
	}
	newest, err := inspector{l}.newest(v.s, cleanup.IsPlausible)
	return max(newest, l.Late().List().Time(base, v.next)), err
}

// SegmentModified returns the time of the last write to a segment's file.
func (l *Log) SegmentModified(base model.Offset) (time.Time, error) {
	// While a rewrite swaps its segment in, the log already has the segment, but no file has its name yet.
	l.mu.Lock()
	s := l.segments[l.findLocked(base)]
	modified := s.rewrittenModified
	l.mu.Unlock()
	if s.base == base && modified != 0 {
		return time.UnixMilli(modified), nil
	}
	if err := s.writeTail(l.disk); err != nil {
		return time.Time{}, err
	}
	info, err := l.disk.fs.Stat(l.name(base, format.LogSuffix))
	if err != nil {
		return time.Time{}, err
	}
	return info.ModTime(), nil
}

// Roll closes the active segment and starts a new segment. It does nothing if the active segment is empty, or no longer
// has the given base offset because the log has rolled in the meantime.
func (l *Log) Roll(base model.Offset) error {
	return l.doHere(func() error {
		if err := l.usable(); err != nil {
			return err
		}
		if s := l.active(); s.base != base || s.size == 0 {
			return nil
		}
		if err := l.roll(l.EndOffset(), l.EndOffset()); err != nil {
			return l.writeError(err)
		}
		return nil
	})
}

// ClosedSegment holds the verified batches of a closed segment from some offset on, with the state that must accompany
// a copy of them. It stays readable until Close, even if the segment is deleted.
type ClosedSegment struct {
	*io.SectionReader // the batches

	Aborted   []format.AbortedTxn    // the aborted transactions that overlap the batches
	Producers []format.ProducerEntry // as of the end of the segment

	file vfs.File
}

// Close releases the segment's file.
func (c *ClosedSegment) Close() error { return c.file.Close() }

// OpenClosed verifies the batches and indexes of the closed segment with the given base offset. It returns the batch
// that contains the offset from and all later batches of the segment, and calls visit with each of them. The segment
// must end at or below the last stable offset, or the list of aborted transactions may be incomplete.
//
// It returns ErrCorrupt if the segment is corrupt, or if its records or their markers may be lost.
func (l *Log) OpenClosed(
	ctx context.Context, base, from model.Offset, visit func(batch.Batch),
) (_ *ClosedSegment, err error) {
	v, err := l.viewOf(base)
	if err != nil {
		return nil, err
	}
	if err := l.undecided.decidedIn(l, from, v.next); err != nil {
		return nil, err
	}
	scrub := segmentScrub{log: l, view: v}
	file, err := l.disk.fs.Open(l.name(base, format.LogSuffix))
	if err != nil {
		return nil, scrub.confirm(ctx, err)
	}
	defer func() {
		if err != nil {
			_ = file.Close()
		}
	}()

	// The whole segment is verified, but the batches before from are left out of the result.
	var skipped int64
	err = scrub.verifyFile(ctx, file, func(b batch.Batch) {
		if b.NextOffset() <= from {
			skipped += int64(len(b))
			return
		}
		visit(b)
	})
	if err != nil {
		return nil, scrub.confirm(ctx, err)
	}
	c := &ClosedSegment{SectionReader: io.NewSectionReader(file, skipped, v.size-skipped), file: file}
	if c.Aborted, err = l.Aborted(from, v.next); err != nil {
		return nil, err
	}
	if c.Producers, err = l.ProducersAt(v.next); err != nil {
		return nil, fmt.Errorf("reading the producer state at offset %d of %s: %w", v.next, l.dir, err)
	}
	// No lock was held during the reads, so a repair or a deletion may have replaced the segment.
	if now, err := l.viewOf(base); err != nil || now.s != v.s || now.size != v.size {
		return nil, fmt.Errorf("segment %d of %s: %w", base, l.dir, errMoved)
	}
	return c, l.undecided.decidedIn(l, from, v.next)
}

// ProducersAt returns the producer state after the records below the offset end. That usually takes one read, because a
// roll leaves a snapshot at each segment boundary.
func (l *Log) ProducersAt(end model.Offset) ([]format.ProducerEntry, error) {
	if entries, ok, err := readSnapshot(l.disk.fs, l.dir, end); ok || err != nil {
		return entries, err
	}

	// There is no valid snapshot at end. Load the newest valid snapshot before it, if any, and replay the batches in
	// between.
	all, err := listSnapshots(l.disk.fs, l.dir)
	if err != nil {
		return nil, err
	}
	var state producer.State
	var from model.Offset
	for _, at := range slices.Backward(all) {
		if at >= end {
			continue
		}
		entries, ok, err := readSnapshot(l.disk.fs, l.dir, at)
		if err != nil {
			return nil, err
		}
		if ok {
			state.Restore(entries)
			from = at
			break
		}
	}
	for _, base := range l.basesOver(from, end) {
		if err := l.replayInto(&state, base, from, end); err != nil {
			return nil, err
		}
	}
	return state.FullSnapshot(), nil
}

// basesOver returns the base offsets of the segments that overlap [from, end). Unlike Segments, it includes segments
// below the log start offset that are not deleted yet.
func (l *Log) basesOver(from, end model.Offset) (bases []model.Offset) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.segments[l.findLocked(from):] {
		if s.base < end {
			bases = append(bases, s.base)
		}
	}
	return bases
}

// replayInto applies a segment's batches in [from, end) to a producer state other than the log's own.
func (l *Log) replayInto(state *producer.State, base, from, end model.Offset) error {
	v, err := l.viewOf(base)
	if err != nil {
		return err
	}
	h, err := l.acquire(&v.s.file, base, format.LogSuffix, 0)
	if err != nil {
		return err
	}
	defer h.unpin()
	for r := scan.New(scan.File{Reader: h.f, Size: v.size, Base: base}); r.Pos() < v.size; {
		b, err := r.Next()
		if err != nil {
			return err
		}
		if b.BaseOffset() >= end {
			break
		}
		if b.BaseOffset() < from || b.Producer().ID < 0 {
			continue
		}
		state.Begin()
		if !b.Control() {
			state.Apply(b)
		} else if kind, epoch, ok := l.marker(b); ok && kind <= batch.Commit {
			state.ApplyMarker(b, epoch)
		}
	}
	return nil
}
