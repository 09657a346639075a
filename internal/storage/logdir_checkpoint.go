package storage

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"maps"
	"path/filepath"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file maintains a log directory's offset checkpoints, in Kafka's format. There is one file for each kind of
// offset, and each file covers all logs:
//
//   - the recovery point, from which a log is scanned after a crash;
//   - the log start offset, below which records are deleted;
//   - the first dirty offset, at which compaction resumes;
//   - the high watermark.
//
// A recovery point that is too low only costs time, so it is saved periodically. A recovery point that is too high is
// dangerous: if a log is truncated from 1000 to 500 and grows again, a checkpoint of 1000 would keep recovery from
// checking the new records. A truncation therefore lowers the checkpoints before the next append (invariant D7 in
// doc.go).

// checkpoints holds the contents of the checkpoint files, for both open and unopened logs.
type checkpoints struct {
	recovery, start map[model.TopicPartition]model.Offset
	cleaned         map[model.TopicPartition]model.Offset // first dirty offset, where compaction resumes
}

// readOffsets reads one checkpoint file of a log directory. A malformed file is treated as empty. An I/O error is
// returned instead: the file may be intact, and overwriting its log start offsets could bring deleted records back.
func readOffsets(c LogDirConfig, name string) (map[model.TopicPartition]model.Offset, error) {
	text, err := vfs.ReadFile(c.FS, filepath.Join(c.Path, name), format.MaxCheckpoint)
	var offsets map[model.TopicPartition]model.Offset
	switch {
	case err == nil:
		offsets, err = format.ParseOffsets(text)
	case errors.Is(err, fs.ErrNotExist):
		err = nil
	case !errors.Is(err, vfs.ErrTooLarge):
		return nil, err
	}
	if err != nil {
		c.Log.Warn("invalid checkpoint file; treating it as empty", "log_dir", c.Path, "file", name, "error", err)
	}
	if offsets == nil {
		offsets = make(map[model.TopicPartition]model.Offset)
	}
	return offsets, nil
}

// Checkpoint writes the recovery points and log start offsets. Call it periodically, so that
// recovery after a crash has little to scan.
func (f *LogDir) Checkpoint() error {
	if err := f.Failed(); err != nil {
		return err
	}
	return f.writePoints()
}

// lower rewrites the checkpoints if their offsets exceed the log's (invariant D7). The log's writer
// calls it after a truncation.
func (f *LogDir) lower(l *Log) error {
	f.mu.Lock()
	recovery := f.points.recovery[l.tp]
	start := f.points.start[l.tp]
	dirty := f.points.cleaned[l.tp] > l.EndOffset()
	if dirty {
		f.points.cleaned[l.tp] = l.EndOffset()
	}
	f.mu.Unlock()
	if recovery <= l.RecoveryPoint() && start <= l.StartOffset() && !dirty {
		return nil
	}
	return f.writePoints()
}

// writePoints replaces the checkpoint files. The offsets are collected while f.writing is held, so
// the files reflect every change made before the call.
func (f *LogDir) writePoints() error {
	return f.write(format.RecoveryName, format.StartName, format.CleanerName)
}

// write replaces the named checkpoint files.
func (f *LogDir) write(files ...string) error {
	f.writing.Lock()
	defer f.writing.Unlock()
	if err := f.saveExtentsLocked(stillOpen); err != nil { // write .ottla_durable first, because its log start offsets take precedence
		return err
	}

	// Start from the previous entries, which stay valid for the logs that are not open, and update the open logs.
	f.mu.Lock()
	points := checkpoints{
		recovery: maps.Clone(f.points.recovery),
		start:    maps.Clone(f.points.start),
		cleaned:  maps.Clone(f.points.cleaned),
	}
	logs := maps.Clone(f.logs)
	compacted := f.compacted
	maps.Copy(logs, f.copies) // a log directory never has both a partition and its future replica
	f.mu.Unlock()
	for tp, l := range logs {
		if l == nil {
			continue
		}
		l.mu.Lock()
		recovery := l.recoveryLocked()
		start := l.StartOffset()
		first := l.segments[0].base
		dropping := l.dropping
		l.mu.Unlock()
		points.recovery[tp] = recovery
		// No entry is needed if the name of the first segment gives the start offset, unless a crash could still bring
		// back segments that are being deleted (invariant D8).
		if start > first || dropping > 0 {
			points.start[tp] = start
		} else {
			delete(points.start, tp)
		}
	}
	for _, x := range []struct {
		name    string
		to, now map[model.TopicPartition]model.Offset
	}{
		{format.RecoveryName, f.points.recovery, points.recovery},
		{format.StartName, f.points.start, points.start},
		{format.CleanerName, nil, points.cleaned},
	} {
		if !slices.Contains(files, x.name) || x.name == format.CleanerName && !compacted {
			continue
		}
		if err := f.writeOffsets(x.name, x.now); err != nil {
			return err
		}
		if x.to == nil {
			continue
		}
		// Remember the offsets that the file now has. lower compares them with the log after a truncation.
		f.mu.Lock()
		for tp := range logs { // entries of other partitions may have been removed concurrently
			if _, open := f.logs[tp]; open || f.copies[tp] != nil {
				set(x.to, x.now, tp)
			}
		}
		f.mu.Unlock()
	}
	return nil
}

// set makes the entry for tp in to equal to the entry in from, or removes it if from has none.
func set(to, from map[model.TopicPartition]model.Offset, tp model.TopicPartition) {
	if o, ok := from[tp]; ok {
		to[tp] = o
		return
	}
	delete(to, tp)
}

// noteCleaned durably records how far a log that is moving into this directory was compacted, so
// that recovery does not treat its gaps as data loss.
func (f *LogDir) noteCleaned(tp model.TopicPartition, to model.Offset) error {
	if to <= 0 {
		return nil
	}
	f.mu.Lock()
	f.points.cleaned[tp] = to
	f.compacted = true
	f.mu.Unlock()
	return f.write(format.CleanerName)
}

// CheckpointHighWatermarks replaces the high watermark checkpoint with the given offsets.
func (f *LogDir) CheckpointHighWatermarks(highs iter.Seq2[model.TopicPartition, model.Offset]) error {
	if err := f.Failed(); err != nil {
		return err
	}
	offsets := maps.Collect(highs)
	f.writing.Lock()
	defer f.writing.Unlock()
	return f.writeOffsets(format.HighWatermarkName, offsets)
}

// forgetHighs removes the logs that are gone from the high watermark checkpoint. After a crash, such an entry would make
// the records of a new log with the same name count as committed.
func (f *LogDir) forgetHighs() error {
	f.mu.Lock()
	stale := f.staleHighs
	f.mu.Unlock()
	if !stale {
		return nil
	}
	f.writing.Lock()
	defer f.writing.Unlock()
	offsets, err := readOffsets(LogDirConfig{FS: f.disk.fs, Path: f.path, Log: f.disk.log}, format.HighWatermarkName)
	if err != nil {
		return err
	}
	listed := len(offsets)
	f.mu.Lock()
	maps.DeleteFunc(offsets, func(tp model.TopicPartition, _ model.Offset) bool { return f.dirs[tp] == nil })
	f.staleHighs = len(offsets) < listed // the next call then finds the file in order, unless this write fails
	f.mu.Unlock()
	if len(offsets) == listed {
		return nil
	}
	return f.writeOffsets(format.HighWatermarkName, offsets)
}

// writeOffsets durably replaces one checkpoint file. The caller holds f.writing.
func (f *LogDir) writeOffsets(name string, offsets map[model.TopicPartition]model.Offset) error {
	text := format.AppendOffsets(nil, offsets)
	sum := sha256.Sum256(text)
	path := filepath.Join(f.path, name)
	if f.written[name] == sum { // skip the write if the file is unchanged and still exists
		if _, err := f.disk.fs.Stat(path); !errors.Is(err, fs.ErrNotExist) {
			return nil
		}
	}
	delete(f.written, name) // the contents are unknown if the write fails
	if err := vfs.WriteFileSync(f.disk.fs, path, text, 0o644); err != nil {
		err = f.disk.writeError(err)
		return fmt.Errorf("checkpoint %s: %w", path, err)
	}
	f.written[name] = sum
	return nil
}
