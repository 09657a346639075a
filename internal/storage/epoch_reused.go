package storage

import (
	"errors"
	"io/fs"
	"path/filepath"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// Say the controllers have lost the end of the metadata log, and have started leader epoch 7 of a partition a second
// time. Two replicas can then have different records with the same offsets and the same epoch, which the usual check
// for diverging logs cannot see.
//
// A node that gives up its metadata therefore marks its log directories. At the next start, each log gets a skip
// (lost_accepted.go) that covers all its records. That skip makes followers copy their leader's log again, and its
// epoch tells the broker above which epoch the log may lead.

// MarkOtherHistory durably marks a log directory whose logs may have been written under metadata that the cluster does
// not have. The directory must not be open.
func MarkOtherHistory(fsys vfs.FS, logDir string) error {
	return vfs.WriteFileSync(fsys, filepath.Join(logDir, format.OtherHistoryFile), nil, 0o644)
}

// skipOtherHistory adds the skip to a log of a marked directory.
func (f *LogDir) skipOtherHistory(l *Log) error {
	if !f.otherHistory.Load() || l.EndOffset() == 0 {
		return nil
	}
	// A log without records gets a skip too, because its start offset and its deleted batches are of that history.
	last, _ := l.LatestEpoch()
	return l.repair.AddSkip(Skip{From: l.StartOffset(), To: l.EndOffset(), Node: model.NoNode, Epoch: last})
}

// EndOtherHistory removes the mark, unless a log has not been opened and therefore lacks its skip. The broker calls it
// before any log changes.
func (f *LogDir) EndOtherHistory() error {
	if !f.otherHistory.Load() || !f.allOpen() {
		return nil
	}
	f.otherHistory.Store(false)
	err := f.disk.fs.Remove(filepath.Join(f.path, format.OtherHistoryFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return f.disk.fs.SyncDir(f.path)
}

func (f *LogDir) allOpen() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	for tp := range f.dirs {
		if f.logs[tp] == nil {
			return false
		}
	}
	return true
}
