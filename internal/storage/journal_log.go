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
)

// This file is a log's side of the journal (journal.go).
//
// A log's entries name a guard: an empty file with a random name in the partition's directory.
// Removing that file revokes them all, needs no disk space, and is also the first thing that Apache
// Kafka or any release of Ottla does when it opens the log. Replay therefore cannot write to a log
// that has since been truncated, compacted, repaired, deleted, moved, or opened by another program.

// journalUse is a log's journal state. It is guarded by Log.mu.
type journalUse struct {
	guard    uint64 // 0 = the log has no valid entries; changed only by the writer
	sequence uint64 // the latest journal file that lists the log

	// end is the offset below which all records are in synced segments or in the journal.
	end model.Offset

	// The offsets [heldFrom, heldTo) are in the journal, but follow records that wait for a sync of the
	// segment (invariant J3).
	heldFrom, heldTo model.Offset

	// taken is the end offset of the latest entry with this guard, and marked the offset of the log's mark
	// (invariant J6). Each is 0 if there is none.
	taken, marked model.Offset
	markedAt      int64 // in Unix milliseconds
}

// durableLocked returns the offset below which all records survive a power failure.
func (l *Log) durableLocked() model.Offset { return max(l.sync.synced, l.journal.end) }

// typicalWrites is about the number of writes that writer.typical is the average of.
const typicalWrites = 8

// journalSize returns the size by which the journal judges the pending write, and adds it to the log's average. A
// small write among medium ones counts as medium, because each change of the way costs a mark (invariant J6), and
// an entry would have to wait for the sync of the write before it anyway (invariant J3).
func (w *writer) journalSize() int64 {
	w.typical += (min(w.bytes, usualLimit) - w.typical) / typicalWrites
	return max(w.bytes, w.typical)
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
	if l.cfg.FlushMessages != 1 {
		l.disk.meter.noteAppend(w.bytes, 0)
		return false
	}
	size := w.journalSize()
	l.disk.meter.noteAppend(w.bytes, size)
	tooLarge := size > l.disk.meter.limit.Load() || s.size > math.MaxInt32
	if tooLarge || l.disk.files.scarce() {
		return false
	}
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
	hold := !slices.ContainsFunc(w.staged, func(a *Append) bool { return !a.More })
	taken, wanted := j.offer(journaledWrite{l: l, guard: guard, from: from, to: w.next}, e, w.vecs, hold)
	if taken {
		l.mu.Lock()
		l.journal.taken = w.next
		l.mu.Unlock()
	}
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
	if u.guard != w.guard || l.disk.failure.Load() != nil {
		return false, false
	}
	first = u.sequence != sequence
	u.sequence = sequence
	if u.heldTo != w.from { // the sync that was requested for the writes in between also covers the held ones
		u.heldFrom = w.from
	}
	u.heldTo = w.to
	return l.releaseHeldLocked(), first
}

// releaseHeldLocked counts the held offsets as durable if all earlier ones are, and reports whether
// the flushed offset advanced.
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

// leaveJournal syncs the log's segments and revokes its journal entries (invariant J2). If the caller
// will change bytes of a segment, it sets durably. leaveJournal runs on the writer, needs no disk
// space, and returns an error only if the log directory has failed.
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
	err := l.disk.Failed()
	for _, h := range dirty {
		if err == nil {
			err = h.f.Sync()
		}
		h.unpin()
	}
	if err == nil {
		err = removeFile(l.disk.fs, l.guardPath(guard))
	}
	if err == nil {
		err = l.removeMark(marked)
	}
	if err == nil && (durably || marked > 0) { // a mark that came back could outlast a truncation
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
		l.wantSync(false) // for the entries in flight, which no longer advance the flushed offset
	}
	return nil
}
