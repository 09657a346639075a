package storage

import (
	"slices"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
)

// This file writes the batches that append.go has staged, and makes them visible.

// maxUnsynced is the number of unsynced bytes that triggers a sync, regardless of the flush
// policy. A segment is synced when it is rolled. If the whole segment were still dirty at that
// point, all writes would stall until the segment reached the disk, especially when many
// partitions roll at once.
const maxUnsynced = 4 << 20

// commit writes the staged batches with one system call, publishes them and runs their callbacks.
func (l *Log) commit() {
	w := l.writer
	if w == nil || len(w.staged) == 0 {
		return
	}
	end := model.NoOffset
	var flushed, sync bool
	if len(w.vecs) > 0 {
		if err := l.write(); err != nil {
			l.producers.Rollback()
			l.failStaged(err)
		} else {
			end = w.next
			flushed, sync = l.publish()
		}
	}
	if l.syncRolled() {
		sync = false
	}
	l.report()
	if end == model.NoOffset {
		return
	}
	if l.notify != nil {
		l.notify.Appended(l, end)
		if flushed {
			l.notify.Flushed(l, end)
		}
	}
	if sync {
		l.syncWrite()
	}
}

// write writes the staged batches to the segment file. After an error, the file contains none of
// them.
func (l *Log) write() error {
	w := l.writer
	s := l.active()
	if err := l.disk.admit(w.bytes, l.mayUseReserve()); err != nil {
		return err
	}
	if s.file.Load() == nil {
		l.disk.files.await()
	}
	h, err := l.acquire(&s.file, s.base, format.LogSuffix, 0)
	if err != nil {
		return l.writeError(err)
	}
	defer h.unpin()
	if _, err = h.f.WriteVec(w.vecs, s.size); err == nil && len(w.txns) > 0 {
		err = l.writeTxns(s, w.txns)
	}
	if err == nil {
		l.markDirty(s, h)
		return nil
	}
	err = l.writeError(err)
	if l.disk.Failed() != nil {
		return err
	}
	// Truncate durably, so that the next write cannot mix with remnants of this one (invariant D6).
	if cut := h.f.Truncate(s.size); cut != nil {
		return l.disk.fail(cut)
	}
	w.allocated = 0
	if cut := h.f.Sync(); cut != nil {
		return l.disk.fail(cut)
	}
	return err
}

// mayUseReserve reports whether the pending write may use the disk reserve because consumers depend on it:
// it holds coordinator state (group membership and offset commits), transaction markers, or batches
// that the leader has already accepted. Writes to a future replica, which has no Notify, are not
// vital, and neither are copied batches, which their source keeps.
func (l *Log) mayUseReserve() bool {
	if l.writer.staged[0].Copied {
		return false
	}
	return model.InternalTopic(l.tp.Topic) || l.notify != nil && l.writer.staged[0].Replica ||
		!slices.ContainsFunc(l.writer.vecs, func(b []byte) bool { return !batch.Batch(b).Control() })
}

// markDirty pins the active segment's file until it is synced (invariant D5).
func (l *Log) markDirty(s *segment, h *handle) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s.writing = true
	if s.dirty == nil {
		s.dirty = h.share()
	}
}

// publish makes the written batches visible to readers. It reports whether the flushed offset
// advanced too, and whether a sync is due.
func (l *Log) publish() (flushed, sync bool) {
	w := l.writer
	s := l.active()
	from := l.EndOffset()
	end := w.next
	l.mu.Lock()
	s.writing = false
	records := int64(0)
	for _, v := range w.vecs {
		b := batch.Batch(v)
		size := int64(len(b))
		last := b.LastOffset()
		s.noteTime(b.MaxTimestamp(), last)
		s.addIndexLocked(last, s.size, size, int64(l.cfg.IndexInterval))
		s.size += size
		if l.epochs.assign(b.LeaderEpoch(), b.BaseOffset()) || l.epochs.beginsAt(b.BaseOffset()) {
			l.sync.epochs = true
		}
		records += int64(b.LastOffsetDelta()) + 1
	}
	if len(w.txns) > 0 {
		s.txns.count += int32(len(w.txns))
		l.hasTxns = true
	}
	l.done = append(l.done, w.done...)
	l.publishOpenTxns()
	l.hintLocked(hint{offset: end, pos: s.size, s: s})
	l.end.Store(int64(end))
	strict := l.cfg.FlushMessages == 1
	if !strict {
		flushed = l.raiseLocked(end)
	}
	w.unsynced += records
	// The journal's checkpoints sync the segment too. If they did not count, the partitions of an evenly loaded topic
	// would all reach maxUnsynced at the same moment, and their syncs would delay the journal.
	w.unsyncedBytes = min(w.unsyncedBytes+w.bytes, s.size-s.synced)
	w.written = true
	sync = w.unsynced >= l.cfg.FlushMessages || w.unsyncedBytes >= maxUnsynced || l.disk.files.scarce()
	spill := len(s.index.tail) >= spillBytes || len(s.times.tail) >= spillBytes
	l.mu.Unlock()

	l.touched.Store(true)
	l.disk.bytesOut.Add(float64(w.bytes))
	journaled := l.journalWrite(from)
	switch {
	case journaled:
		if sync = w.unsyncedBytes >= maxUnsynced; sync {
			w.unsynced = 0
			w.unsyncedBytes = 0
		}
	case sync || l.cfg.FlushMs == 0:
		sync = true
		w.unsynced = 0
		w.unsyncedBytes = 0
	case l.cfg.FlushMs != Never && !w.flushing:
		l.flushLater(w)
	}
	if spill {
		l.spillActive()
	}
	if !journaled { // no producer waits for a checkpoint's sync, so it may allocate the blocks
		l.reserveAhead(s)
	}
	return flushed, sync
}

// spillActive writes the active segment's buffered index entries to disk. An error loses no records
// but breaks lookups, so it is handled as a write error of the log directory.
func (l *Log) spillActive() {
	s := l.active()
	err := l.spill(s, &s.index, format.IndexSuffix, format.IndexEntrySize)
	if err == nil {
		err = l.spill(s, &s.times, format.TimeSuffix, format.TimeEntrySize)
	}
	if err != nil {
		// If the disk is full, the entries stay in memory and the write is retried later.
		_ = l.writeError(err)
	}
}

// failStaged sets err on every staged append that depends on the failed write.
func (l *Log) failStaged(err error) {
	end := l.EndOffset()
	for _, a := range l.writer.staged {
		if a.Err == nil && a.End > end { // includes duplicates of staged batches
			a.Base = model.NoOffset
			a.End = model.NoOffset
			a.AppendTime = -1
			a.Duplicate = false
			a.Err = err
		}
	}
}

// report resets the pending write and calls Done for each staged append.
func (l *Log) report() {
	w := l.writer
	clear(w.vecs)
	w.vecs = w.vecs[:0]
	w.bytes = 0
	w.txns = w.txns[:0]
	w.done = w.done[:0]
	for i, a := range w.staged {
		w.staged[i] = nil
		if a.Done != nil {
			a.Done(a)
		}
	}
	w.staged = w.staged[:0]
}
