package storage

import (
	"errors"
	"os"

	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file preserves the producer state of a tiered log, whose older segments are only in an object store.
//
// A producer may retry any of its last five batches. An ordinary snapshot stores only the last of them, and the log
// finds the others in its segments. A tiered log may delete a local segment soon after closing it, so after a restart
// it would not recognize such a retry. Its snapshots therefore store all recent batches, and the snapshot at its first
// local segment is made durable before earlier segments are deleted. A replica that starts in the middle of the log
// gets that state through RestartWith.

// keepProducers is called before the segments below the log start offset are deleted. For a tiered log, it makes sure
// that there is a durable snapshot at the first segment that remains.
func (l *Log) keepProducers() error {
	if !l.cfg.Tiered {
		return nil
	}
	l.mu.Lock()
	deleted := l.findLocked(l.StartOffset())
	base := l.segments[deleted].base
	l.mu.Unlock()
	if deleted == 0 {
		return nil
	}
	name := l.name(base, format.SnapshotSuffix)
	_, valid, err := readSnapshot(l.disk.fs, l.dir, base)
	if err != nil {
		return err
	}
	// The roll that wrote the snapshot may not have been synced yet.
	if valid {
		file, err := l.disk.fs.OpenFile(name, os.O_RDWR, 0)
		if err != nil {
			return err
		}
		return errors.Join(file.Sync(), file.Close(), l.disk.fs.SyncDir(l.dir))
	}
	// A repair or a crash has removed the snapshot. Rebuild it while the earlier segments still exist.
	entries, err := l.ProducersAt(base)
	if err != nil {
		return err
	}
	return vfs.WriteFileSync(l.disk.fs, name, format.AppendSnapshot(nil, entries), 0o644)
}

// RestartWith empties a follower's log and restarts it at the offset start, like Restart. It is for a log whose records
// below start still exist elsewhere. producers is the producer state at start: without it, the log would not know the
// transactions that are open there.
//
// Crash safety: the snapshot is durable before the log moves to start. Until then it lies above the log
// end offset, so recovery removes it.
func (l *Log) RestartWith(e model.Epoch, start model.Offset, producers []format.ProducerEntry) error {
	return l.do(func(l *Log) error {
		if e < l.term {
			return ErrFenced
		}
		if start <= l.EndOffset() {
			return &RangeError{Offset: start, Start: l.StartOffset(), End: l.EndOffset()}
		}
		cause := destructive.CopiedAgain.Because("the replica starts after the records that are in the object store")
		if err := l.recordTruncation(cause, func() error { return l.truncateAll(l.segments[0].base) }); err != nil {
			return err
		}
		snapshot := format.AppendSnapshot(nil, producers)
		if err := vfs.WriteFileSync(l.disk.fs, l.name(start, format.SnapshotSuffix), snapshot, 0o644); err != nil {
			return l.writeError(err)
		}
		return l.truncationError(l.moveTo(start))
	})
}

// moveTo moves an empty log to the offset start, and loads the producer state there.
func (l *Log) moveTo(start model.Offset) error {
	l.jobs.Lock()
	defer l.jobs.Unlock()
	if err := l.rebase(start); err != nil {
		return err
	}
	return l.rewind(start)
}
