package storage

import (
	"errors"
	"io/fs"
	"math"
	"path/filepath"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file is a log's side of the write-ahead journal (journal.go, which also has the invariants J1 to J6). It hands
// small writes to the journal, advances the flushed offset when they are durable there, and revokes their entries.
//
// An entry is a copy of one write, with its position in the segment. Say that a follower journals a batch at byte 4096,
// truncates it, and writes another batch there. Replaying the old entry after a crash would overwrite the new batch.
//
// Each entry therefore names a guard: an empty file with a random name in the partition's directory. An entry is
// replayed only if its guard exists. Removing that file revokes all entries of the log, and needs no disk space. Its
// name ends in .deleted, so Apache Kafka and every release of Ottla also remove it when they open the log. Replay thus
// cannot write to a log that has since been truncated, compacted, repaired, deleted, moved, or opened by another
// program.

// journalUse is a log's journal state. It is guarded by Log.mu.
type journalUse struct {
	guard    uint64 // 0 = the log has no valid entries; changed only by the writer
	sequence uint64 // sequence number of the latest journal file with an entry of the log

	// end is the offset below which all records are in synced segments or in the journal.
	end model.Offset

	// The offsets [heldFrom, heldTo) are durable in the journal, but do not count as flushed yet, because earlier
	// records are still waiting for a sync of the segment (invariant J3).
	heldFrom, heldTo model.Offset

	// taken is the end offset of the latest entry with this guard. marked is the offset up to which a mark file states
	// that the segments are synced (journal_mark.go). Each is 0 if there is none.
	taken, marked model.Offset
	markedAt      int64 // in Unix milliseconds
}

// durableLocked returns the offset below which all records survive a power failure.
func (l *Log) durableLocked() model.Offset { return max(l.sync.synced, l.journal.end) }

// typicalWrites is roughly the number of recent writes over which writer.typical is averaged.
const typicalWrites = 8

// journalSize adds the pending write to the log's average write size, and returns the size to compare with the
// journal's limit. The result is at least the average. The average is capped at usualLimit, so it changes the outcome
// only under lowLimit: a 1 KB write in a series of directly synced 16 KB writes is then synced directly too. A switch
// away from the journal can cost a mark file (invariant J6), and the entry would have to wait for the sync of the write
// before it anyway (invariant J3).
func (w *writer) journalSize() int64 {
	w.typical += (min(w.bytes, usualLimit) - w.typical) / typicalWrites
	return max(w.bytes, w.typical)
}

// mayHold reports whether the pending write may stay in memory, in the tail of the log's active segment (package tail).
// That pays only if the journal is going to take the write, as it took the previous write. If the journal then
// declines, the sync of the segment writes the tail before the write is acknowledged.
//
// The write must lie within preallocated blocks, so that the tail fits on the disk even if another program fills it. A
// write of a tail that fails nevertheless takes the log directory offline, like a failed write-back by the kernel, and
// the journal keeps the records (invariant J1).
func (w *writer) mayHold(l *Log) bool {
	return w.journaled && l.journal.guard != 0 && l.cfg.FlushMessages == 1 && l.disk.tails.Budget.AllowsTails() &&
		w.bytes <= l.disk.meter.limit.Load() && l.active().size+w.bytes <= w.allocated
}

// journalWrite offers the write that has just been published to the journal. from is the log end
// offset before it. If journalWrite returns false, the caller must sync the segment.
func (l *Log) journalWrite(from model.Offset) bool {
	j := l.disk.journal
	w := l.writer
	s := l.active()
	if j == nil || l.logDir == nil {
		return false
	}
	// With any other flush policy no producer waits for a sync, so the journal would gain nothing.
	if l.cfg.FlushMessages != 1 {
		l.disk.meter.noteAppend(w.bytes, 0)
		return false
	}
	size := w.journalSize()
	l.disk.meter.noteAppend(w.bytes, size)
	tooLarge := size > l.disk.meter.limit.Load() || s.size > math.MaxInt32
	// A journaled segment stays unsynced, and therefore open, until the next checkpoint. That is too long when
	// descriptors are scarce.
	if tooLarge || l.disk.files.scarce() {
		return false
	}

	// An entry restores only bytes of a segment. If the write also depends on a new leader epoch, segment file or guard
	// that is not durable yet, it needs a sync job (invariant J3).
	l.mu.Lock()
	y := &l.sync
	guard := l.journal.guard
	ready := guard != 0 && !y.epochs && !y.dir && !y.fresh && !y.metadata
	synced := s.synced
	l.mu.Unlock()
	var e *format.JournalEntry
	pos := s.size - w.bytes
	if ready {
		e = &format.JournalEntry{
			TopicPartition: l.tp, TopicID: l.id, Epoch: batch.Batch(w.vecs[0]).LeaderEpoch(), Guard: guard,
			Segment: s.base, Pos: pos, Synced: min(synced, pos), Size: w.bytes,
		}
	}
	// The journal may wait for FlushJournal only if every append of this write has promised that call.
	hold := !slices.ContainsFunc(w.staged, func(a *Append) bool { return !a.More })
	taken, wanted := j.offer(journaledWrite{l: l, guard: guard, from: from, to: w.next}, e, w.vecs, hold)
	if taken {
		l.mu.Lock()
		l.journal.taken = w.next
		l.mu.Unlock()
	}
	// Prepare for the next write. A future replica gets no guard, because replay looks for segments only under the
	// partition's regular directory name.
	if wanted && guard == 0 && !strings.HasSuffix(l.dir, format.FutureSuffix) {
		l.createGuard(j.random())
	}
	return taken
}

func (l *Log) guardPath(guard uint64) string { return filepath.Join(l.dir, format.GuardName(guard)) }

// createGuard creates a guard file, which the next sync job makes durable. If that is not possible,
// the log keeps syncing its segment.
func (l *Log) createGuard(guard uint64) {
	if createEmpty(l.disk.fs, l.guardPath(guard)) != nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.journal.guard = guard
	l.sync.dir = true
}

// journaled records that a write is durable in the journal file with the given sequence number. The
// flusher calls it in the order of the writes. first is true for the log's first entry in that file.
func (l *Log) journaled(w *journaledWrite, sequence uint64) (raised, first bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	u := &l.journal
	// The entry may have been revoked while it was being written, for example by a truncation.
	if u.guard != w.guard || l.disk.failure.Load() != nil {
		return false, false
	}
	first = u.sequence != sequence
	u.sequence = sequence
	// If writes that bypassed the journal came in between, start a new held range. The sync that they have requested
	// also covers the old range.
	if u.heldTo != w.from {
		u.heldFrom = w.from
	}
	u.heldTo = w.to
	return l.releaseHeldLocked(), first
}

// releaseHeldLocked counts the held offsets as durable if all offsets before them are durable, and reports whether the
// flushed offset advanced.
func (l *Log) releaseHeldLocked() bool {
	u := &l.journal
	if u.heldFrom == u.heldTo || l.durableLocked() < u.heldFrom {
		return false
	}
	u.end = max(u.end, u.heldTo)
	u.heldFrom = u.heldTo
	return l.raiseLocked(u.end)
}

// needsJournal reports whether the log may have records that are durable only in the journal.
func (l *Log) needsJournal() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.journal.guard != 0 && l.sync.synced < l.EndOffset()
}

// hasGuard reports whether the journal may have valid entries of the log.
func (l *Log) hasGuard() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.journal.guard != 0
}

// leaveJournal syncs the log's segments and revokes its journal entries (invariant J2). A caller that will change bytes
// of a segment sets durably, so that a crash cannot bring the guard back. leaveJournal runs on the log's writer, needs
// no disk space, and returns an error only if the log directory has failed.
func (l *Log) leaveJournal(durably bool) error {
	if !l.hasGuard() {
		return nil
	}
	l.jobs.Lock()
	defer l.jobs.Unlock()
	return l.revoke(durably)
}

// revoke is leaveJournal for a caller that holds l.jobs, which keeps sync jobs from using the same
// descriptors.
func (l *Log) revoke(durably bool) error {
	l.mu.Lock()
	guard := l.journal.guard
	marked := l.journal.marked
	var dirty []*handle
	for _, s := range l.segments {
		if guard != 0 && s.dirty != nil {
			dirty = append(dirty, s.dirty.share())
		}
	}
	l.mu.Unlock()
	if guard == 0 {
		return nil
	}

	// Sync the segments first: until then, the entries are the only durable copy of acknowledged records.
	err := l.disk.Failed()
	for _, h := range dirty {
		if err == nil {
			err = h.f.Sync()
		}
		h.unpin()
	}
	if err == nil {
		err = vfs.RemoveIfExists(l.disk.fs, l.guardPath(guard))
	}
	if err == nil {
		err = l.removeMark(marked)
	}
	// The removal of a mark is always synced. If a crash brought the mark back after a later truncation, recovery would
	// report the truncated records as lost.
	if err == nil && (durably || marked > 0) {
		if err = l.disk.fs.SyncDir(l.dir); errors.Is(err, fs.ErrNotExist) { // the guard has vanished with its directory
			err = nil
		}
	}
	if err != nil {
		return l.disk.fail(err)
	}
	l.mu.Lock()
	l.journal = journalUse{end: l.journal.end}
	l.mu.Unlock()
	if durably {
		// Entries that are still being written no longer advance the flushed offset, so a sync job has to.
		l.wantSync(false)
	}
	return nil
}
