package storage

import (
	"slices"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/cleanup"
	"ottla.dev/ottla/internal/storage/format"
)

// This file writes the batches that append.go has staged (validated and collected in memory), and then publishes them:
// it advances the log end offset, so that readers can see them. All of it runs on the log's writer, the goroutine that
// currently drains the append queue.
//
// A write succeeds or fails as a whole. If the disk fills up after two of three staged batches, the segment is
// truncated to its previous size, the producer state is rolled back, and all three appends fail. Otherwise the retry of
// a batch that never reached the log would be acknowledged as a duplicate.
//
// A published batch is not durable yet. The writer only requests a sync (sync.go), or hands a copy to the log
// directory's write-ahead journal (journal.go), and goes on with the next appends.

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
	// The sync that follows a segment roll covers this write too.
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

// write appends the staged batches to the segment's file, or to its tail in memory. After an error, the segment
// contains none of them.
func (l *Log) write() error {
	w := l.writer
	s := l.active()
	if err := l.disk.admit(w.bytes, l.mayUseReserve()); err != nil {
		return err
	}
	if w.late.To > 0 {
		if err := l.Late().announce(); err != nil {
			return err
		}
	}
	// The segment has to be opened, so wait if the log directory has reached its limit of descriptors.
	if s.file.Load() == nil {
		l.disk.files.await()
	}
	h, err := l.acquire(&s.file, s.base, format.LogSuffix, 0)
	if err != nil {
		return l.writeError(err)
	}
	defer h.unpin()
	if !w.mayHold(l) || !h.f.Hold(&l.disk.tails, w.vecs, s.size) {
		_, err = h.f.WriteVec(w.vecs, s.size)
	}
	if err == nil && len(w.txns) > 0 {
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
	// The file may contain a part of the failed write. Truncate it durably, so that a crash cannot mix these bytes with
	// the next write (invariant D6 in doc.go).
	if cut := h.f.Truncate(s.size); cut != nil {
		return l.disk.fail(cut)
	}
	w.allocated = 0 // the truncation has freed the preallocated blocks
	if cut := h.f.Sync(); cut != nil {
		return l.disk.fail(cut)
	}
	return err
}

// mayUseReserve reports whether the pending write may use the free space that is kept in reserve on a nearly full disk.
// It may if consumers depend on it: it holds coordinator state (group membership and offset commits), only transaction
// markers, or batches that the leader has already accepted. Writes to a future replica, which has no Notify, may not
// use the reserve. Neither may copied batches, because their source still has them.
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

	// Readers see the index entries, epochs, transactions and end offset change in one critical section.
	l.mu.Lock()
	s.writing = false
	records := int64(0)
	for _, v := range w.vecs {
		b := batch.Batch(v)
		l.indexLocked(s, b)
		records += int64(b.LastOffsetDelta()) + 1
	}
	if len(w.txns) > 0 {
		s.txns.count += int32(len(w.txns))
		l.hasTxns = true
	}
	if w.late.To > 0 {
		l.Late().publishLocked()
	}
	l.done = append(l.done, w.done...)
	l.publishOpenTxns()
	// Readers that have caught up ask for this offset next. Caching its position saves them an index lookup.
	l.hintLocked(hint{offset: end, pos: s.size, s: s})
	l.end.Store(int64(end))
	// Unless flush.messages is 1, records count as flushed as soon as they are written, as in Kafka.
	strict := l.cfg.FlushMessages == 1
	if !strict {
		flushed = l.raiseLocked(end)
	}
	w.unsynced += records
	// The journal's checkpoints sync the segment too, so count only the bytes that are still unsynced.
	w.unsyncedBytes = min(w.unsyncedBytes+w.bytes, s.size-s.synced)
	w.written = true
	// A file with unsynced data cannot be closed, so a shortage of descriptors also calls for a sync.
	sync = w.unsynced >= l.cfg.FlushMessages || w.unsyncedBytes >= maxUnsynced || l.disk.files.scarce()
	spill := len(s.index.tail) >= spillBytes || len(s.times.tail) >= spillBytes
	l.mu.Unlock()

	l.touched.Store(true)
	l.disk.bytesOut.Add(float64(w.bytes))
	w.journaled = l.journalWrite(from)
	switch {
	case w.journaled:
		sync = false
		if w.unsyncedBytes >= writebackBytes {
			w.unsynced = 0
			w.unsyncedBytes = 0
			l.disk.writeBack(l)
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
	// Preallocation speeds up the segment's sync, for which no producer waits after a journaled write. A tail needs it
	// too; see mayHold.
	if !w.journaled || l.disk.tails.Budget.AllowsTails() {
		l.reserveAhead(s)
	}
	return flushed, sync
}

// indexLocked adds a written batch to the active segment's indexes and size, and to the leader epochs.
func (l *Log) indexLocked(s *segment, b batch.Batch) {
	size := int64(len(b))
	last := b.LastOffset()
	s.noteTime(b.MaxTimestamp(), last)
	s.addIndexLocked(last, s.size, size, int64(l.cfg.IndexInterval))
	s.size += size
	// A leader's new epoch is already in memory (setEpoch), but is checkpointed only with its first batch.
	if l.epochs.assign(b.LeaderEpoch(), b.BaseOffset()) || l.epochs.beginsAt(b.BaseOffset()) {
		l.noteEpochLocked()
	}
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
	w.late = cleanup.Arrival{}
	for i, a := range w.staged {
		w.staged[i] = nil
		if a.Done != nil {
			a.Done(a)
		}
	}
	w.staged = w.staged[:0]
}
