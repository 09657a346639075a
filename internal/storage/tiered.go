package storage

import (
	"errors"
	"os"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// A tiered log loses its local segments soon after they are closed, while producers may still retry their
// batches. It cannot replay them, so the snapshot at its first segment must have the whole producer state.

// snapshotEntries returns the producer state as the log's snapshots store it.
func (l *Log) snapshotEntries() []format.ProducerEntry {
	if l.cfg.Tiered {
		return l.producers.FullSnapshot()
	}
	return l.producers.Snapshot()
}

// keepProducers makes the snapshot durable with which a tiered log will begin once the segments below its
// start are deleted. A repair or a crash may have removed that snapshot.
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
	if valid {
		file, err := l.disk.fs.OpenFile(name, os.O_RDWR, 0)
		if err != nil {
			return err
		}
		return errors.Join(file.Sync(), file.Close(), l.disk.fs.SyncDir(l.dir))
	}
	entries, err := l.ProducersAt(base)
	if err != nil {
		return err
	}
	return vfs.WriteFileSync(l.disk.fs, name, format.AppendSnapshot(nil, entries), 0o644)
}

// RestartWith is like Restart, for a log whose records below start still exist elsewhere. producers is the
// producer state at that offset: without it, the log would not know the transactions that are open there.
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
		if err := l.truncateAll(l.segments[0].base); err != nil {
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
