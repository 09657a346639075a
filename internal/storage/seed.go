package storage

import (
	"ottla.dev/ottla/internal/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/vfs"
)

// ProducersAt returns the producer state at the base offset of one of the log's segments.
func (l *Log) ProducersAt(base model.Offset) ([]format.ProducerEntry, error) {
	return l.producersAt(base)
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
		return l.finish(l.moveTo(start))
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
