package storage

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file keeps the replay of the write-ahead journal from hiding data loss. Say that a small batch A goes through
// the journal, and a large batch B then syncs the segment directly and is acknowledged. If a faulty disk loses both,
// replay restores A. The result looks exactly like a harmless power failure just after A, and the loss of B would go
// unnoticed unless .ottla_durable, the periodic record of each log's end offset, already included B.
//
// Before it acknowledges B, the sync job therefore leaves a mark: an empty file whose name has the synced offset
// (format.SyncedName, invariant J6 in journal.go). A log that ends below its mark has lost records.
//
// The mark must be created after the sync of the segment, or a power failure in between would look like a loss. One
// mark after the last journal entry is enough. If the damage starts after that entry, replay restores none of it, and
// the end offset in .ottla_durable reveals the loss as it does without a journal.

// markInterval is the shortest time between two marks of a log. A mark for every switch from the journal to a direct
// sync would halve the throughput of a log that alternates between small and large writes. Skipping a mark can hide
// only the loss of the newest records, which the periodically written .ottla_durable cannot show either.
const markInterval = 500 * time.Millisecond

// needsMark reports whether a sync of the segments up to end must leave a mark: it acknowledges records that are not in
// the journal, and there is no mark above the log's latest journal entry yet.
func (u *journalUse) needsMark(end model.Offset, now time.Time) bool {
	unmarkedEntries := u.taken > 0 && u.marked <= u.taken
	age := now.Sub(time.UnixMilli(u.markedAt))
	justMarked := u.marked > 0 && age >= 0 && age < markInterval // the clock may have been set back
	return unmarkedEntries && !justMarked && end > u.end && end > u.marked
}

// markSynced durably records that the segments are synced up to end, if invariant J6 requires it. Several sync
// jobs may call it at once.
func (l *Log) markSynced(end model.Offset) error {
	now := l.disk.now()
	l.mu.Lock()
	needed := l.journal.needsMark(end, now)
	previous := l.journal.marked
	l.mu.Unlock()
	if !needed {
		return nil
	}

	err := l.moveMark(previous, end)
	// On a full disk, do without the mark. Syncs must keep working there, because the deletions that free space need
	// them.
	if isNoSpace(err) {
		return nil
	}
	if err == nil {
		err = l.disk.fs.SyncDir(l.dir)
	}
	// The partition's directory was removed. Report that for repair, which will list the records as lost. Return no
	// error, because a job that runs concurrently with other jobs cannot be postponed, and its error would fail the
	// whole log directory.
	if l.vanished(err) {
		_ = l.fail(err)
		return nil
	}
	if err != nil {
		return err
	}

	// Concurrent jobs can finish in any order. Keep the higher mark and remove the lower mark.
	l.mu.Lock()
	other := l.journal.marked
	l.journal.marked = max(other, end)
	l.journal.markedAt = now.UnixMilli()
	l.mu.Unlock()
	if other == end || other == previous { // moveMark has left no file for the previous mark
		return nil
	}
	return l.removeMark(min(other, end))
}

// moveMark creates the mark for the offset end from the mark for previous, which is 0 if there is none. A follower under
// load needs two marks a second for each partition, and a rename costs a fraction of a new file. If a concurrent job has
// already taken the previous mark, moveMark creates a file. It does not sync the directory.
func (l *Log) moveMark(previous, end model.Offset) error {
	if previous > 0 {
		if err := l.disk.fs.Rename(l.markPath(previous), l.markPath(end)); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return createEmpty(l.disk.fs, l.markPath(end))
}

func (l *Log) markPath(end model.Offset) string { return filepath.Join(l.dir, format.SyncedName(end)) }

// removeMark removes the mark for the offset end. It does nothing if end is 0, and does not sync the directory.
func (l *Log) removeMark(end model.Offset) error {
	if end == 0 {
		return nil
	}
	return vfs.RemoveIfExists(l.disk.fs, l.markPath(end))
}

// createEmpty creates an empty file. It does not sync the directory.
func createEmpty(fsys vfs.FS, name string) error {
	f, err := fsys.OpenFile(name, os.O_WRONLY|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	return f.Close()
}

// markedEnd returns the highest offset that a file in a partition's directory marks as synced, or 0.
func markedEnd(names map[string]bool) (end model.Offset) {
	for name := range names {
		if marked, ok := format.ParseSynced(name); ok {
			end = max(end, marked)
		}
	}
	return end
}

// isMarker reports whether a file is a mark or a gap marker (journal_gap.go), both of which recovery needs.
func isMarker(name string) bool {
	_, gap := format.ParseGap(name)
	_, synced := format.ParseSynced(name)
	return gap || synced
}

// removeMarkers durably removes the marks and gap markers, after recovery has recorded any loss that they show.
func removeMarkers(fsys vfs.FS, dir string, names map[string]bool) error {
	removed := false
	for name := range names {
		if !isMarker(name) {
			continue
		}
		if err := vfs.RemoveIfExists(fsys, filepath.Join(dir, name)); err != nil {
			return err
		}
		removed = true
	}
	if !removed {
		return nil
	}
	return fsys.SyncDir(dir)
}
