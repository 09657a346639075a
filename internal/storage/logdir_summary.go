package storage

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io/fs"
	"path/filepath"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// Opening a log reads half a dozen small files, which dominates the start of a node with tens of thousands of
// partitions. At a clean shutdown, a log directory with many logs therefore saves each log's offsets, segments, leader
// epochs and producer state in a single file, the summary (.ottla_summary in docs/formats/ottla.md). The next start
// builds each log from the summary, and opens the log's files only on first use.
//
// The summary is a cache. Startup still checks that every segment exists and has its recorded size,
// so it knows whether each replica is complete. A log whose directory or segments have changed, or
// that is not in the summary, is opened from its files.

const (
	// summarizeFrom is the number of logs from which a log directory writes a summary.
	summarizeFrom = 1000

	// maxLogSummary limits the size of one log's summary.
	maxLogSummary = 16 << 10

	summaryVersion = 0
)

// logSummary is the state of a cleanly closed log.
type logSummary struct {
	id         model.UUID
	stamp      int64 // see stampOf
	start, end model.Offset
	snapshot   model.Offset // end, or NoOffset if the log is empty and has no producer snapshot
	segments   []*segment
	epochs     epochs
	producers  []format.ProducerEntry
}

// stampOf returns the sum of the modification times of a log's directory and segments. The sum changes if a file is
// added or removed, or a segment is written. ok is false if a segment is missing or has another size.
func stampOf(fsys vfs.FS, dir string, segments []*segment) (stamp int64, ok bool) {
	info, err := fsys.Stat(dir)
	if err != nil {
		return 0, false
	}
	stamp = info.ModTime().UnixNano()
	for _, s := range segments {
		info, err = fsys.Stat(format.SegmentPath(dir, s.base, format.LogSuffix))
		if err != nil || info.Size() != s.size {
			return 0, false
		}
		stamp += info.ModTime().UnixNano()
	}
	return stamp, true
}

// prepareSummary removes a closed log's obsolete producer snapshots, which a start from the summary would not do. It
// returns the sorted names of the log's files. It returns nil if there are unexpected or missing files, which only a
// regular open can deal with.
func (l *Log) prepareSummary() []string {
	names, err := vfs.Names(l.disk.fs, l.dir)
	if err != nil {
		return nil
	}
	for _, name := range names {
		_, suffix, _ := format.ParseName(name)
		switch suffix {
		case format.LogSuffix, format.IndexSuffix, format.TimeSuffix, format.TxnSuffix, format.SnapshotSuffix:
		default:
			if name != format.EpochName && name != format.TopicIDName {
				return nil
			}
		}
	}
	slices.Sort(names)
	logs := 0
	for _, name := range names {
		if format.KindOf(name) == format.SegmentFile {
			logs++
		}
	}
	for _, s := range l.segments {
		if s.size > 0 && !(hasFile(names, s, format.IndexSuffix) && hasFile(names, s, format.TimeSuffix)) {
			return nil
		}
	}
	if _, ok := slices.BinarySearch(names, format.TopicIDName); !ok || logs != len(l.segments) {
		return nil
	}
	if _, err := l.dropStraySnapshots(format.SnapshotsIn(slices.Values(names)), l.EndOffset()); err != nil {
		return nil
	}
	return names
}

func hasFile(sorted []string, s *segment, suffix string) bool {
	_, ok := slices.BinarySearch(sorted, format.SegmentName(s.base, suffix))
	return ok
}

// summarize encodes the state of a closed log. It returns nil if the log must be opened from its files.
func (l *Log) summarize() []byte {
	end := l.EndOffset()
	active := l.active()
	damaged := l.repair.Suspect() || l.Loss() != nil || len(l.repair.Skips()) > 0
	// A summary must give the same result as the log's files, so everything in memory must have been written out. The
	// last condition excludes the unfinished copy of a move between log directories.
	if !l.sync.sealed || l.sync.epochs || l.sync.trimmed ||
		damaged || l.noProducers || !active.known ||
		end > 0 && l.snapshot != end || filepath.Base(l.dir) != l.tp.String() {
		return nil
	}
	// Removing snapshots changes the directory's modification time, so it must precede the stamp.
	names := l.prepareSummary()
	stamp, ok := stampOf(l.disk.fs, l.dir, l.segments)
	if names == nil || !ok {
		return nil
	}
	b := slices.Clone(l.id[:])
	put := func(all ...int64) {
		for _, n := range all {
			b = binary.AppendVarint(b, n)
		}
	}
	put(stamp, int64(max(l.StartOffset(), l.segments[0].base)), int64(end), int64(l.snapshot), int64(len(l.segments)))
	for _, s := range l.segments {
		var txns int64
		if hasFile(names, s, format.TxnSuffix) {
			txns = -1 // the index exists, and its entries are counted on first use
		}
		put(int64(s.base), s.size, txns)
	}
	begun := l.epochs.begun(end)
	put(active.firstTime, active.maxTime, active.lastTime, int64(active.maxOffset), int64(len(begun)))
	for _, e := range begun {
		put(int64(e.Epoch), int64(e.Start))
	}
	if b = format.AppendSnapshot(b, l.snapshotEntries()); len(b) > maxLogSummary {
		return nil
	}
	return b
}

// parseSummary decodes the summary of one log. It returns nil if b is invalid.
func parseSummary(b []byte, now int64) *logSummary {
	x := new(logSummary)
	bad := len(b) < len(model.UUID{})
	b = b[copy(x.id[:], b):]
	// The fields are read in the order in which summarize writes them. After invalid input, bad ends the loops and
	// rejects the result.
	next := func() int64 {
		v, n := binary.Varint(b)
		bad = bad || n <= 0
		b = b[max(n, 0):]
		return v
	}
	x.stamp = next()
	x.start = model.Offset(next())
	x.end = model.Offset(next())
	x.snapshot = model.Offset(next())
	for n := next(); n > 0 && !bad; n-- {
		s := newSegment(model.Offset(next()), now)
		s.size = next()
		s.txns.count = int32(next())
		s.synced = s.size
		x.segments = append(x.segments, s)
	}
	if len(x.segments) == 0 {
		return nil
	}
	// Timestamps are stored only for the active segment. Other segments read them from their time index.
	s := x.segments[len(x.segments)-1]
	s.firstTime = next()
	s.maxTime = next()
	s.lastTime = next()
	s.maxOffset = model.Offset(next())
	s.known = true
	for n := next(); n > 0 && !bad; n-- {
		x.epochs = append(x.epochs, format.EpochStart{Epoch: model.Epoch(next()), Start: model.Offset(next())})
	}
	var err error
	if x.producers, err = format.ParseSnapshot(b); err != nil || bad {
		return nil
	}
	return x
}

// restore builds the log's state from its summary, and reports whether it did. The summary must agree with the offsets
// in .ottla_durable.
func (ld *loader) restore() bool {
	l := ld.log
	x := ld.options.summary
	e := ld.options.recorded
	if x == nil || x.id != l.id || x.start != e.start || x.end != e.written || e.refill > 0 {
		return false
	}
	l.segments = x.segments
	l.epochs = x.epochs
	l.hasTxns = slices.ContainsFunc(x.segments, func(s *segment) bool { return s.txns.count != 0 })
	l.start.Store(int64(x.start))
	l.end.Store(int64(x.end))
	l.flushed.Store(int64(x.end))
	l.sync.synced = x.end
	cut := l.epochs.cutStart(x.start)
	l.sync.epochs = l.epochs.cutEnd(x.end) || cut // as in finishOpen
	if l.Size() == 0 {
		l.sync.fresh = true
		l.sync.dir = true
	}
	if x.snapshot != model.NoOffset {
		l.producers.Restore(x.producers)
		l.snapshot = x.snapshot
		l.needsBackfill = true
	}
	l.producers.Begin()
	l.publishOpenTxns()
	return true
}

// countIndexes finds the number of entries in the active segment's index files, which a summary does not have. The
// writer needs them to enforce segment.index.bytes. Errors are ignored here, because the next write to the index
// reports them.
func (l *Log) countIndexes() {
	s := l.active()
	count := func(t *table, suffix string, size int) {
		l.mu.Lock()
		known := t.count >= 0
		l.mu.Unlock()
		if known {
			return
		}
		if info, err := l.disk.fs.Stat(l.name(s.base, suffix)); err == nil {
			l.counted(t, info.Size(), size)
		}
	}
	count(&s.index, format.IndexSuffix, format.IndexEntrySize)
	count(&s.times, format.TimeSuffix, format.TimeEntrySize)
}

// writeSummary saves the summaries of the closed logs, unless there are few or the disk is full.
func (f *LogDir) writeSummary(logs []*Log, epoch model.BrokerEpoch) error {
	if len(logs) < f.summarizeFrom || epoch < 0 {
		return nil
	}
	all := make([][]byte, len(logs))
	each(f.disk.syncs, len(logs), func(i int) { all[i] = logs[i].summarize() })
	b := binary.AppendVarint([]byte{summaryVersion}, int64(epoch))
	for i, l := range logs {
		name := filepath.Base(l.dir)
		// Stay below the size that takeSummary reads. The remaining logs are opened from their files.
		if all[i] != nil && len(b) < format.MaxCheckpoint-2*maxLogSummary {
			b = append(binary.AppendUvarint(b, uint64(len(name))), name...)
			b = append(binary.AppendUvarint(b, uint64(len(all[i]))), all[i]...)
		}
	}
	b = binary.BigEndian.AppendUint32(b, crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)))
	if err := vfs.WriteFileSync(f.disk.fs, filepath.Join(f.path, format.SummaryName), b, 0o644); !isNoSpace(err) {
		return err
	}
	return nil
}

// takeSummary reads and removes the summary. It returns the logs' encoded summaries by directory name,
// or nil unless the file is intact and from the shutdown that wrote the clean shutdown marker.
func (f *LogDir) takeSummary(fsys vfs.FS) (map[string][]byte, error) {
	path := filepath.Join(f.path, format.SummaryName)
	b, err := vfs.ReadFile(fsys, path, format.MaxCheckpoint)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil && !errors.Is(err, vfs.ErrTooLarge) {
		return nil, err
	}
	// The summary is out of date as soon as a log changes. Its removal becomes durable when the caller removes the
	// clean shutdown marker and syncs the directory.
	if err := vfs.RemoveIfExists(fsys, path); err != nil {
		return nil, err
	}
	n := len(b) - crc32.Size
	if n < 2 || b[0] != summaryVersion ||
		binary.BigEndian.Uint32(b[n:]) != crc32.Checksum(b[:n], crc32.MakeTable(crc32.Castagnoli)) {
		return nil, nil
	}
	epoch, size := binary.Varint(b[1:n])
	if size <= 0 || !f.clean || model.BrokerEpoch(epoch) != f.epoch {
		return nil, nil
	}
	b = b[1+size : n]
	field := func() (value []byte) {
		length, size := binary.Uvarint(b)
		if size <= 0 || length > uint64(len(b)-size) {
			b = nil
			return nil
		}
		value = b[size:][:length]
		b = b[size:][length:]
		return value
	}
	logs := make(map[string][]byte, len(f.unopened))
	for len(b) > 0 {
		name := string(field())
		logs[name] = field()
	}
	return logs, nil
}

// identify sets the topic ID of a partition directory, and its summary if the files still match it.
func (d *PartitionDir) identify(c LogDirConfig, summary []byte) {
	if summary != nil {
		if x := parseSummary(summary, c.Now().UnixMilli()); x != nil {
			if stamp, ok := stampOf(c.FS, d.Path, x.segments); ok && stamp == x.stamp {
				d.TopicID = x.id
				d.summary = x
				return
			}
		}
	}
	d.TopicID = format.ReadTopicID(c.FS, d.Path)
}
