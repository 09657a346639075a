package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"strconv"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// A log cannot detect from its own files that some of them are missing. If the last segment, with the offsets 900 to
// 999, is lost while the node is down, the rest looks like a healthy log that ends at 900. As a leader, this replica
// would then make its followers truncate acknowledged records.
//
// The log directory therefore records the extent of each log, meaning its offset range and size, in .ottla_durable
// (docs/formats/ottla.md). The broker calls SaveExtents periodically. A log that opens with less than its recorded
// extent has lost data. The file may lag behind a growing log, but it must never be ahead, or recovery would report a
// loss that did not happen:
//
//	D10  The recorded extent never exceeds the log. It is replaced before a truncation,
//	     retention or compaction removes anything that it counts.

// extent describes the offsets and bytes that a log is known to have contained.
type extent struct {
	id model.UUID // topic ID

	// Offsets in [start, synced) were on disk, in a segment or in the journal. Offsets below written were on disk or
	// in the page cache, which outlives the process. syncedEpoch and writtenEpoch are the leader epochs of the records
	// at synced-1 and written-1.
	start, synced, written    model.Offset
	syncedEpoch, writtenEpoch model.Epoch

	// sealed is the base offset of the segment that contains synced. The segments before it no longer grow, and bytes
	// is their total size, counted from the segment that contains start. The size reveals a missing segment in the
	// middle of the log. It is -1 if it is unknown.
	sealed model.Offset
	bytes  int64
	resize *resize // the rewrite that bytes allows for, or nil; not stored

	refill model.Offset // copy of Loss.Refill, in case the partition directory is lost while the log is being refetched
}

// exceeds reports whether the recorded extent e claims offsets or bytes that the log no longer has.
// now is the log's current extent. The zero extent never exceeds another.
func (e extent) exceeds(now extent) bool {
	return e != extent{} &&
		(e.id != now.id || e.start != now.start || e.written > now.written || e.sealed > now.sealed ||
			e.refill > now.refill || e.bytes >= 0 && e.sizeExceeds(now))
}

// sizeExceeds reports whether the recorded size may be above the current size of the same segments.
func (e extent) sizeExceeds(now extent) bool {
	if e.sealed == now.sealed {
		return e.bytes > now.bytes
	}
	// The two sizes count different segments, so only a new rewrite tells that the older segments are changing.
	return now.bytes < 0 || now.resize != nil && now.resize != e.resize
}

// outdated is like exceeds, but also reports segments that have grown. A size that is too low could hide a loss.
func (e extent) outdated(now extent) bool {
	return e.exceeds(now) || e != extent{} && e.sealed == now.sealed && e.bytes != now.bytes
}

// extents is a LogDir's in-memory state for .ottla_durable, the file that records the offset range
// and size of each log.
type extents struct {
	// unopened holds the recorded extents of logs that are not open. Guarded by LogDir.mu.
	unopened map[model.TopicPartition]extent

	// recorded and closedBy mirror the file's contents. recorded is nil if there is no file. closedBy is the broker
	// epoch of a clean shutdown, or stillOpen. Guarded by LogDir.writing.
	recorded map[model.TopicPartition]extent
	closedBy string

	// Lines may be appended to the file at appendAt, up to appendLimit, which is 0 unless this process has written the
	// file (extent_file.go). isUncertain means that an append has failed. Guarded by LogDir.writing.
	appendAt, appendLimit int64
	isUncertain           bool

	unreadable bool // the file was corrupt at startup; immutable
	sameBoot   bool // the operating system has not restarted since the file was written; immutable
}

// extent returns the log's current offset range and size, or the zero extent if the log never had
// records. A log that retention has emptied still has an extent, so that its offsets are not reused
// if its files are lost.
func (l *Log) extent() extent {
	l.mu.Lock()
	defer l.mu.Unlock()
	e := extent{id: l.id, start: max(l.StartOffset(), l.segments[0].base), written: l.EndOffset(), bytes: -1}
	// A truncation records its target before it removes anything (invariant D10).
	if l.truncating != nil {
		e.written = min(e.written, *l.truncating)
	}
	if x := l.loss.Load(); x != nil {
		e.refill = x.Refill
	}
	// A log that was emptied in order to fetch it again must still be known as incomplete.
	if e.written <= e.start && e.refill > 0 {
		return extent{id: l.id, bytes: -1, refill: e.refill}
	}
	if e.written <= e.start && (e.written == 0 || l.truncating != nil) {
		return extent{}
	}
	e.synced = min(l.durableLocked(), e.written)
	// The later records of a journaled log may be only in the segment's tail, which does not outlive the process.
	if l.journal.guard != 0 && l.cfg.FlushMessages == 1 {
		e.written = e.synced
	}
	e.syncedEpoch, _ = l.epochs.at(e.synced - 1)
	e.writtenEpoch, _ = l.epochs.at(e.written - 1)
	e.sealed = l.segments[l.findLocked(e.synced)].base
	e.bytes = l.bytesWithin(e.start, e.sealed)
	if e.resize = l.resize; e.resize != nil {
		e.bytes = max(e.bytes-e.resize.shrinks, 0)
	}
	return e
}

// bytesWithin returns the total size of the segments whose base offsets are below sealed, beginning with the segment
// that contains the offset start.
func (l *Log) bytesWithin(start, sealed model.Offset) (n int64) {
	for _, s := range l.segments[l.findLocked(start):] {
		if s.base >= sealed {
			break
		}
		n += s.size
	}
	return n
}

// SaveExtents records the offset range and size of each of the directory's logs in .ottla_durable,
// if any have changed. Calling it more often reduces the data loss that can go undetected after a
// crash.
func (f *LogDir) SaveExtents() error {
	// A log counts as active from its first write until the Syncer releases it as idle. The release
	// syncs the log.
	f.disk.logsMu.Lock()
	busy := len(f.disk.active) > 0
	f.disk.logsMu.Unlock()
	// Appends do not set changed. Storing busy in it causes one more save after the last log has become idle.
	if err := f.Failed(); err != nil || !f.disk.changed.Swap(busy) && !busy {
		return err
	}
	f.mu.Lock()
	for _, l := range f.logs {
		if l != nil { // the periodic saves also serve as the clock for Log.Cold
			l.cold.Store(l.warm.Swap(l.end.Load()))
		}
	}
	f.mu.Unlock()
	f.writing.Lock()
	defer f.writing.Unlock()
	return f.saveExtentsLocked(stillOpen)
}

// Cold reports whether the record at an offset is old: it was written before the second most recent call of
// SaveExtents, or before the log was opened. Such a record may have to be read from the disk, so fetches of it may be
// verified and paced.
func (l *Log) Cold(offset model.Offset) bool { return int64(offset) < l.cold.Load() }

// stillOpen is the value of the closedBy field in .ottla_durable while the log directory is in use.
const stillOpen = "open"

// saveExtentsLocked replaces .ottla_durable. If the disk is full, the old file is kept if it is
// still accurate, and removed otherwise.
func (f *LogDir) saveExtentsLocked(closedBy string) error {
	f.mu.Lock()
	now := make(map[model.TopicPartition]extent, len(f.recorded))
	maps.Copy(now, f.unopened)
	logs := maps.Clone(f.logs)
	f.mu.Unlock()
	for tp, l := range logs {
		if l == nil { // the log is being opened, and keeps its entry from f.unopened
			continue
		}
		if now[tp] = l.extent(); now[tp] == (extent{}) {
			delete(now, tp)
		}
	}
	if !f.isUncertain && maps.Equal(now, f.recorded) && (closedBy == f.closedBy || f.recorded == nil) {
		return nil
	}
	path := filepath.Join(f.path, format.DurableName)
	text := appendExtents(now, f.boot, closedBy)
	f.appendLimit = 0
	err := vfs.WriteFileSync(f.disk.fs, path, text, 0o644)
	if err == nil {
		f.appendAt = int64(len(text))
		f.appendLimit = min(2*f.appendAt, format.MaxCheckpoint)
		f.isUncertain = false
		f.recorded = now
		f.closedBy = closedBy
		return nil
	}

	// The write has failed, so the next SaveExtents must try again.
	f.disk.changed.Store(true)
	if !isNoSpace(err) && !vfs.Shortage(err) {
		return fmt.Errorf("checkpoint %s: %w", path, f.disk.writeError(err))
	}
	// Retention must be able to free a full disk. Removing the file needs no space, and satisfies invariant D10.
	for tp, e := range f.recorded {
		if f.isUncertain || e.exceeds(now[tp]) {
			if err := errors.Join(vfs.RemoveIfExists(f.disk.fs, path), f.disk.fs.SyncDir(f.path)); err != nil {
				return f.disk.writeError(err)
			}
			f.recorded = nil
			f.isUncertain = false
			break
		}
	}
	return nil
}

// lowerExtent updates .ottla_durable if it records offsets or bytes that the log no longer has
// (invariant D10), or another size for the same segments.
func (l *Log) lowerExtent() error { return l.saveExtentIf(extent.outdated) }

// saveExtentIf updates .ottla_durable if the log's recorded and current extents meet a condition.
func (l *Log) saveExtentIf(isDue func(recorded, now extent) bool) error {
	f := l.logDir
	if f == nil || f.Log(l.tp) != l {
		return nil
	}
	f.writing.Lock()
	defer f.writing.Unlock()
	now := l.extent()
	if !f.isUncertain && !isDue(f.recorded[l.tp], now) {
		return nil
	}
	if appended, err := f.appendExtentLocked(l.tp, now); appended || err != nil {
		return err
	}
	return f.saveExtentsLocked(stillOpen)
}

// forgetExtent removes the entry for an earlier log of the same partition from .ottla_durable
// (invariant D10).
func (f *LogDir) forgetExtent(tp model.TopicPartition) error {
	f.writing.Lock()
	defer f.writing.Unlock()
	f.mu.Lock()
	delete(f.unopened, tp)
	f.mu.Unlock()
	if _, ok := f.recorded[tp]; !ok {
		return nil
	}
	return f.saveExtentsLocked(stillOpen)
}

// Expects reports whether .ottla_durable lists records for a partition whose log is not open. The
// partition directory need not exist.
func (f *LogDir) Expects(tp model.TopicPartition, id model.UUID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	e, ok := f.unopened[tp]
	return ok && e.id == id
}

// ForgetMissing drops the .ottla_durable entry of each log whose partition directory is missing, unless keep returns
// true for the partition.
func (f *LogDir) ForgetMissing(keep func(model.TopicPartition, model.UUID) bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.unopened, func(tp model.TopicPartition, e extent) bool {
		return f.dirs[tp] == nil && !keep(tp, e.id)
	})
	f.disk.changed.Store(true)
}

// Reidentify corrects the topic ID of a partition whose partition.metadata is corrupt and disagrees
// with the topic ID in .ottla_durable. partition.metadata is rewritten when the log is opened.
func (f *LogDir) Reidentify(d PartitionDir) error {
	if err := vfs.RemoveIfExists(f.disk.fs, filepath.Join(d.Path, format.TopicIDName)); err != nil {
		return err
	}
	f.disk.corruptions.Inc()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.dirs[d.TopicPartition].TopicID = model.ZeroUUID
	f.dirs[d.TopicPartition].summary = nil
	return nil
}

// loadExtents reads .ottla_durable when the log directory is opened, and removes the file if it is
// out of date.
func (f *LogDir) loadExtents(c LogDirConfig) error {
	f.unopened = make(map[model.TopicPartition]extent)
	file, err := readExtents(c.FS, c.Path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case errors.Is(err, format.ErrCorrupt):
		f.unreadable = true
		c.Log.Error("corrupt checkpoint: missing segments cannot be detected at this start",
			"log_dir", c.Path, "file", format.DurableName, "error", err)
	case err != nil:
		return err
	case file.current(c.FS, c.Path, f.last, f.clean, f.epoch):
		f.recorded = file.logs
		f.closedBy = file.closedBy
		f.sameBoot = file.sameBoot(c.FS, c.Path, c.Boot)
		for tp, e := range file.logs {
			f.unopened[tp] = e.surviving(f.sameBoot)
		}
		return nil
	}
	return errors.Join(vfs.RemoveIfExists(c.FS, filepath.Join(c.Path, format.DurableName)), c.FS.SyncDir(c.Path))
}

// surviving returns the part of a log's recorded offset range that is guaranteed to exist after a restart. If the
// machine has rebooted, that is only the synced records.
func (e extent) surviving(sameBoot bool) extent {
	if !sameBoot {
		e.written = e.synced
		e.writtenEpoch = e.syncedEpoch
	}
	return e
}

// extentFile is the content of .ottla_durable.
type extentFile struct {
	boot, closedBy string
	logs           map[model.TopicPartition]extent
}

// current reports whether .ottla_durable was written by the last process that used the log directory. Apache Kafka
// changes logs without updating that file.
func (x extentFile) current(fsys vfs.FS, path string, last *incarnation, clean bool, closedBy model.BrokerEpoch) bool {
	switch {
	case last != nil && !last.Extents:
		return false
	case clean:
		return x.closedBy == strconv.FormatInt(int64(closedBy), 10)
	}
	return !x.kafkaCrashed(fsys, path)
}

// kafkaCrashed reports whether Apache Kafka opened the logs and did not close them. Kafka opens all
// logs before it removes any records, so checking a few is enough.
func (x extentFile) kafkaCrashed(fsys vfs.FS, path string) bool {
	left := 16
	for _, tp := range format.SortedPartitions(x.logs) {
		dir := filepath.Join(path, tp.String())
		names, _ := vfs.Names(fsys, dir) // opening the log reports an error
		active := model.NoOffset
		for _, name := range names {
			if base, suffix, ok := format.ParseName(name); ok && suffix == format.LogSuffix {
				active = max(active, base)
			}
		}
		if active == model.NoOffset {
			continue
		}
		if preallocated(fsys, dir, active) {
			return true
		}
		if left--; left == 0 {
			break
		}
	}
	return false
}

// preallocated reports whether a segment's indexes look the way a running Kafka broker keeps them for an active
// segment: both padded with zeros to segment.index.bytes, rounded down to whole entries. Ottla never pads indexes, and
// its recovery replaces padded indexes. Small indexes do not count, because corruption could make them look the same.
func preallocated(fsys vfs.FS, dir string, base model.Offset) bool {
	const least = 64 << 10
	var sizes [2]int64
	for i, suffix := range [...]string{format.IndexSuffix, format.TimeSuffix} {
		f, err := fsys.Open(filepath.Join(dir, format.SegmentName(base, suffix)))
		if err != nil {
			return false
		}
		var last [format.TimeEntrySize]byte
		if sizes[i], err = f.Size(); err == nil && sizes[i] >= least {
			_, err = f.ReadAt(last[:], sizes[i]-format.TimeEntrySize)
		}
		if errors.Join(err, f.Close()) != nil || sizes[i] < least || last != [format.TimeEntrySize]byte{} {
			return false
		}
	}
	return max(sizes[0]-sizes[1], sizes[1]-sizes[0]) < format.TimeEntrySize
}

// sameBoot reports whether the machine has not rebooted since .ottla_durable was written. In that
// case the page cache has survived, and no unsynced write was lost.
func (x extentFile) sameBoot(fsys vfs.FS, path, boot string) bool {
	// After a failed sync the page cache may have dropped data, even without a reboot (failure_marker.go).
	_, err := fsys.Stat(filepath.Join(path, suspectFile))
	return boot != "" && x.boot == boot && err != nil
}
