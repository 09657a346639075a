package storage

import (
	"os"
	"path/filepath"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// A segment that lacks its journaled batches is normal after a power failure. But if a write that bypassed the
// journal followed them, they were synced with it, and a segment without them has lost that write too. The two
// cases leave the same segment and the same journal, so the sync job leaves a mark (format.SyncedName) before it
// acknowledges the write (invariant J6). A log that ends below its mark has lost records.
//
// The mark must follow the sync of the segment, or a power failure in between would look like a loss. One mark
// after the last entry is enough: if the damage starts later, replay hides nothing from .ottla_durable.

// markInterval is the shortest time between two marks of a log. A mark for every switch would halve the throughput of
// a log that gets small and large writes in turn. Damage that starts after a younger mark concerns only the newest
// records, whose loss .ottla_durable cannot show in a log without a journal either.
const markInterval = 500 * time.Millisecond

// needsMark reports whether a sync of the segments up to end acknowledges records that follow journal entries,
// and that no mark separates from them.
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
	l.mu.Unlock()
	if !needed {
		return nil
	}

	err := createEmpty(l.disk.fs, l.markPath(end))
	if isNoSpace(err) { // like .ottla_durable, the mark gives way to a full disk, where deletions need syncs
		return nil
	}
	if err == nil {
		err = l.disk.fs.SyncDir(l.dir)
	}
	if l.vanished(err) { // a concurrent job cannot be postponed, and recovery will report the records as lost
		_ = l.fail(err)
		return nil
	}
	if err != nil {
		return err
	}

	l.mu.Lock()
	other := l.journal.marked
	l.journal.marked = max(other, end)
	l.journal.markedAt = now.UnixMilli()
	l.mu.Unlock()
	if other == end {
		return nil
	}
	return l.removeMark(min(other, end))
}

func (l *Log) markPath(end model.Offset) string { return filepath.Join(l.dir, format.SyncedName(end)) }

// removeMark removes the mark of an offset, unless that is 0. It does not sync the directory.
func (l *Log) removeMark(end model.Offset) error {
	if end == 0 {
		return nil
	}
	return removeFile(l.disk.fs, l.markPath(end))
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

// isMarker reports whether a file is evidence that the journal has left for recovery.
func isMarker(name string) bool {
	_, gap := format.ParseGap(name)
	_, synced := format.ParseSynced(name)
	return gap || synced
}

// removeMarkers durably removes the markers, after recovery has recorded what they mean.
func removeMarkers(fsys vfs.FS, dir string, names map[string]bool) error {
	removed := false
	for name := range names {
		if !isMarker(name) {
			continue
		}
		if err := removeFile(fsys, filepath.Join(dir, name)); err != nil {
			return err
		}
		removed = true
	}
	if !removed {
		return nil
	}
	return fsys.SyncDir(dir)
}
