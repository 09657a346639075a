package storage

import (
	"errors"
	"io"
	"io/fs"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/storage/scan"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file scans one segment during recovery (recovery_segments.go). After a power failure, a segment may end with
// half a batch, and its indexes may lack entries or point to batches that never reached the disk. The scan therefore
// ignores the old indexes. It verifies each batch, and derives the indexes, leader epochs and producer state from it as
// an append would.
//
// At invalid bytes, recovery_table.go decides. An interrupted write, called a torn tail, is truncated here. Corruption
// in a partition's log ends the scan with an error and truncates nothing, so that salvage.go can save the intact
// batches after it.

// noLimit is the upper offset bound of the last segment, which has no successor.
const noLimit = scan.NoLimit

// verifier returns a scanner for the i-th segment, whose file is h.
func (q *recoveryCheck) verifier(l *Log, i int, h *handle, size int64) *scan.Scanner {
	f := scan.File{Reader: h.f, Size: size, Base: l.segments[i].base, Limit: l.limit(i)}
	// Only a partition's batches are compared with the offsets and leader epochs that other files record.
	if q.partition {
		f.Evidence = &q.Evidence
	}
	return scan.New(f)
}

// walk verifies every batch of the i-th segment, rebuilds the segment's indexes, and applies the
// batches to the leader epochs and producer state. At the first invalid byte, walk truncates the
// file and returns the action that called for it. If the invalid bytes count as corruption, walk returns an
// error instead.
func (ld *loader) walk(i int) (act action, end model.Offset, err error) {
	l := ld.log
	q := ld.check
	s := l.segments[i]
	h, err := l.acquire(&s.file, s.base, format.LogSuffix, 0)
	if err != nil {
		return accept, 0, err
	}
	defer h.unpin()

	// Reset the segment's state, which the loop rebuilds. Its bytes may be only in the page cache, so it also counts as
	// unsynced.
	size := s.size
	s.size = 0
	s.synced = 0
	s.since = 0
	s.known = true
	s.maxTime = noTime
	s.firstTime = noTime
	s.lastTime = noTime
	s.maxOffset = s.base
	s.dirty = h.share()
	end = s.base
	var txns []format.AbortedTxn
	r := q.verifier(l, i, h, size)
	noted := q.epochCheck()
	for {
		b, err := r.Next()
		if err != nil {
			if act, err = ld.endWalk(i, h, r, err); err != nil {
				return accept, 0, err
			}
			break
		}
		if noted.contradicted(b) {
			return accept, 0, errEpochs
		}
		// After a failed sync, the kernel treats unwritten pages as clean. Write the batch again, so that the next sync
		// puts it on the disk (failure_marker.go).
		if l.disk.suspect {
			if _, err := h.f.WriteAt(b, s.size); err != nil {
				return accept, 0, l.disk.writeError(err)
			}
		}
		s.noteTime(b.MaxTimestamp(), b.LastOffset())
		s.addIndexLocked(b.LastOffset(), s.size, int64(len(b)), int64(l.cfg.IndexInterval))
		s.size += int64(len(b))
		end = b.NextOffset()
		if l.epochs.assign(b.LeaderEpoch(), b.BaseOffset()) {
			l.sync.epochs = true
		}
		l.producers.Begin() // keeps the undo list from growing
		if t, kind, ended := l.applyProducer(b); ended && kind == batch.Abort {
			txns = append(txns, l.producers.Aborted(b.Producer().ID, t))
		}
	}
	ld.wasCut = ld.wasCut || act != accept
	// If the segment is intact, the truncation only frees preallocated blocks.
	if err := h.f.Truncate(s.size); err != nil {
		return accept, 0, err
	}
	return act, end, ld.rewriteTables(s, txns, s.base < q.unsyncedFrom)
}

// endWalk returns the action for the error that ended the scan of the i-th segment.
func (ld *loader) endWalk(i int, h *handle, r *scan.Scanner, cause error) (action, error) {
	l := ld.log
	// Even a segment without invalid bytes may end too early.
	if errors.Is(cause, io.EOF) {
		return ld.check.actionFor(l, i, intactEnd(r.End()))
	}
	d, ok := errors.AsType[*scan.Damage](cause)
	if !ok {
		return accept, l.disk.readError(cause)
	}
	// Messages in format v0 or v1 are valid data that Ottla cannot read, and must not be truncated
	// (migration_adopt.go).
	if err := oldMessage(h.f, d.Pos, d.Pos+d.Left); err != nil {
		return accept, err
	}
	end := r.End()
	// Find out whether an intact batch follows the invalid bytes.
	damaged, err := nextRange(r)
	if err != nil {
		return accept, err
	}
	act, err := ld.check.actionFor(l, i, damaged)
	if err != nil {
		return accept, err
	}
	l.disk.log.Warn("truncating the torn tail of a segment",
		"log", l.dir, "segment", int64(l.segments[i].base), "at", d.Pos, "bytes", d.Left, "error", cause)
	l.Record(destructive.Cause{Kind: destructive.TornTail}, end, end, d.Left)
	return act, nil
}

// rewriteTables replaces a segment's index files with the entries collected by the recovery scan.
// settled means that the segment is below the recovery point. After a crash such a segment is
// scanned again only if its offset index is missing, so that index is removed first and written
// last.
func (ld *loader) rewriteTables(s *segment, txns []format.AbortedTxn, settled bool) error {
	l := ld.log
	tables := []struct {
		t      *table
		suffix string
		size   int
	}{
		{&s.index, format.IndexSuffix, format.IndexEntrySize},
		{&s.times, format.TimeSuffix, format.TimeEntrySize},
		{&s.txns, format.TxnSuffix, format.TxnEntrySize},
	}
	for _, x := range tables {
		drop(&x.t.slot)
		name := l.name(s.base, x.suffix)
		if s.size == 0 { // most empty logs have missing or empty indexes, which need no sync
			info, err := l.disk.fs.Stat(name)
			if errors.Is(err, fs.ErrNotExist) || err == nil && info.Size() == 0 {
				x.t.count = 0
				continue
			}
			ld.wasCut = true // force a sync, or a crash could restore the stale entries
		}
		if err := vfs.RemoveIfExists(l.disk.fs, name); err != nil {
			return err
		}
		if settled && x.t == &s.index {
			if err := l.disk.fs.SyncDir(l.dir); err != nil {
				return err
			}
		}
		x.t.count = 0
	}
	if s.size == 0 {
		return nil
	}
	s.addTimeLocked() // as if the segment had been closed
	if err := l.spill(s, &s.times, format.TimeSuffix, format.TimeEntrySize); err != nil {
		return err
	}
	if len(txns) > 0 {
		l.hasTxns = true
		if err := l.writeTxns(s, txns); err != nil {
			return err
		}
		s.txns.count = int32(len(txns))
	}
	// The other indexes must be durable before the offset index exists again.
	if settled {
		for _, x := range tables[1:] {
			if err := syncFileByName(l.disk.fs, l.name(s.base, x.suffix)); err != nil {
				return err
			}
		}
		if err := l.disk.fs.SyncDir(l.dir); err != nil {
			return err
		}
	}
	return l.spill(s, &s.index, format.IndexSuffix, format.IndexEntrySize)
}
