package storage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"time"

	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file opens a log, and recovers it after a crash. A power failure can leave half a batch at the end of a segment,
// which is called a torn tail, and indexes that do not match the segment. Reading every segment would find such faults,
// but would take hours on a large disk. Recovery therefore starts at the checkpointed recovery point, below which all
// files are known to be synced. doc.go lists the invariants that the comments cite.
//
// Opening a log has five steps:
//
//  1. Complete or roll back the operations that a crash interrupted (compaction_recovery.go).
//  2. After an unclean shutdown, scan every batch, starting with the segment that contains the
//     recovery point, and check its magic, size, CRC, and that offsets and epochs ascend. The scan
//     rebuilds indexes, leader epochs and producer state. A torn tail is truncated. Any other fault
//     is corruption (recovery_table.go): a partition's log is then salvaged (salvage.go) and opened again.
//  3. Also scan any segment whose index files are missing or corrupt, and any log that is smaller
//     than its recorded extent (extent.go).
//  4. Sync the scanned segments, which may be only in the page cache (invariant D3). After a failed
//     sync that is not enough, so they are rewritten first (failure_marker.go).
//  5. Load the producer state from the newest snapshot at or below the log end offset, and replay
//     the batches after it.

// OpenLog opens or creates a log that is not a partition of a LogDir: the Raft log or
// __cluster_metadata-0. s must outlive the log.
func OpenLog(dir string, o LogOptions, s *Syncer) (*Log, error) {
	return openLog(s, nil, dir, model.TopicPartition{}, o)
}

// openLog opens or creates the log in dir. logDir is nil for a log that is not in a LogDir.
func openLog(s *Syncer, logDir *LogDir, dir string, tp model.TopicPartition, o LogOptions) (*Log, error) {
	return openAfter(newRecoveryCheck(&o), s, logDir, dir, tp, o)
}

// openAfter is like openLog, for a caller that has already entered in q which parts of the log must be verified.
func openAfter(
	q *recoveryCheck, s *Syncer, logDir *LogDir, dir string, tp model.TopicPartition, o LogOptions,
) (*Log, error) {
	if err := s.Failed(); err != nil {
		return nil, err
	}
	s.noteFlushPolicy(o.Config)
	// Each attempt starts with a new Log, so that no state from corrupt files carries over.
	for attempt := 1; ; attempt++ {
		l := &Log{
			disk: s, logDir: logDir, dir: dir, tp: tp, id: o.TopicID,
			guarded: guarded{cfg: s.shared(o.Config)},
			owned:   owned{leader: model.NoEpoch, term: model.NoEpoch, snapshot: model.NoOffset},
		}
		l.noProducers = o.NoProducers
		l.repair.log = l
		l.alive.Store(true)
		l.publishOpenTxns()
		l.sync.rolled = model.NoOffset
		l.sync.fresh = attempt > 1 // an earlier attempt may have created directory entries

		ld := loader{log: l, options: o, check: q, wasCut: attempt > 1}
		err := ld.open()
		if err == nil {
			err = ld.loadArrivals()
		}
		if err == nil {
			l.notify = o.Notify
			// The existing records count as old, so that fetches verify them (Log.Cold).
			l.cold.Store(l.end.Load())
			l.warm.Store(l.end.Load())
			s.register(l)
			return l, nil
		}

		// prepareRetry returns nil if it has dealt with the cause, for example by salvaging a corrupt segment.
		if o.partition && attempt < maxAttempts {
			err = q.prepareRetry(l, err)
		}
		ld.abandon()
		if err != nil {
			return nil, fmt.Errorf("opening log %s: %w", dir, err)
		}
	}
}

// loader makes one attempt to open a log: it builds the state of an empty Log from the files. No other goroutine
// knows the log yet, so the loader acts as its writer, and its own fields need no lock.
type loader struct {
	log     *Log
	options LogOptions
	check   *recoveryCheck // shared with the other attempts

	names  map[string]bool // the files in the log's directory
	wasCut bool            // this attempt or an earlier attempt may have removed bytes
}

// abandon releases all files of a log that failed to open.
func (ld *loader) abandon() {
	l := ld.log
	l.alive.Store(false)
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, a := range l.aux {
		a.h.unpin()
	}
	l.aux = nil
	for _, s := range l.segments {
		if s.dirty != nil {
			s.dirty.unpin()
			s.dirty = nil
		}
		s.closeFiles()
	}
}

func (ld *loader) open() error {
	l := ld.log
	o := &ld.options
	q := ld.check
	// The summary of a clean shutdown makes it unnecessary to read the log's files (logdir_summary.go).
	if ld.restore() {
		return nil
	}

	if err := ld.listFiles(); err != nil {
		return err
	}
	if err := ld.openTopicID(); err != nil {
		return err
	}
	left := leftovers{fs: l.disk.fs, dir: l.dir, names: ld.names}
	if err := left.cleanUp(); err != nil {
		return err
	}
	q.all = q.all || left.corruptSwap

	// The write-ahead journal may have left marker files that reveal lost records (journal_gap.go, journal_mark.go).
	q.gaps = markedGaps(ld.names)
	q.marked = markedEnd(ld.names)
	if q.marked <= o.Start { // the marked records have been deleted, so their absence is no loss
		q.marked = 0
	}
	fresh := ld.listSegments()
	if fresh {
		if err := ld.createFirst(max(o.Start, 0)); err != nil {
			return err
		}
	}

	// Select the segments to scan: after a crash, all from the recovery point on. The checks below add more if an index
	// or the leader epochs are unusable, or if the log's size differs from its recorded size.
	q.unsyncedFrom = noLimit
	q.gapsUpTo = max(o.RecoveryPoint, o.Start, o.Cleaned)
	if o.Clean {
		q.gapsUpTo = noLimit
	} else if !fresh {
		q.unsyncedFrom = l.segments[l.findLocked(o.RecoveryPoint)].base
	}

	if err := ld.loadEpochs(); err != nil {
		return err
	}
	if err := ld.checkIndexes(); err != nil {
		return err
	}
	unknown, err := l.repair.load(ld.names, q.skips)
	if err != nil {
		return err
	}
	// A log of another history can have later epochs than the metadata (epoch_reused.go).
	if q.EpochLimit > 0 {
		q.EpochLimit = max(q.EpochLimit, l.repair.SkipEpoch()+1)
	}
	if err := q.compare(l); err != nil {
		return err
	}

	end, scanned, err := ld.recover()
	if err != nil {
		return err
	}
	if err := ld.finishOpen(end, scanned, fresh); err != nil {
		return err
	}

	// The markers stay until here, so that a crash during recovery does not lose what they show.
	if err := removeMarkers(l.disk.fs, l.dir, ld.names); err != nil {
		return err
	}
	if unknown { // the list of lost offsets is corrupt, so any offset may be lost
		everything := without([]Hole{{0, end, model.NoEpoch}}, 0, l.first())
		return l.loss.save(l.disk.fs, l.dir, Loss{Holes: everything})
	}
	// Lost ranges beyond the end of the log are left by a crash that interrupted a truncation.
	if x := l.loss.Load(); x != nil && len(x.Holes) > 0 && x.Holes[len(x.Holes)-1].To > l.EndOffset() {
		return l.trimLoss()
	}
	return nil
}

// listFiles sets ld.names, and creates the log's directory if necessary.
func (ld *loader) listFiles() error {
	l := ld.log
	list, err := vfs.Names(l.disk.fs, l.dir)
	ld.names = make(map[string]bool, len(list))
	if errors.Is(err, fs.ErrNotExist) {
		l.sync.fresh = true
		if l.logDir != nil { // never recreate a missing log directory, because it would lack meta.properties
			return l.disk.fs.Mkdir(l.dir, 0o755)
		}
		return l.disk.fs.MkdirAll(l.dir, 0o755)
	}
	if err != nil {
		return err
	}
	for _, name := range list {
		ld.names[name] = true
	}
	return nil
}

// openTopicID validates partition.metadata, or writes it.
func (ld *loader) openTopicID() error {
	l := ld.log
	name := l.dir + "/" + format.TopicIDName
	if ld.names[format.TopicIDName] {
		id := ld.options.found // zero if the LogDir has not read the file
		unread := error(nil)
		if id == model.ZeroUUID {
			text, err := vfs.ReadFile(l.disk.fs, name, format.MaxMeta)
			if err != nil {
				return err
			}
			id, unread = format.ParseTopicID(text)
		}
		switch {
		case unread == nil && l.id == model.ZeroUUID:
			l.id = id
			return nil
		case unread == nil && id != l.id:
			return fmt.Errorf("%w: the partition directory has topic ID %s, expected %s", ErrMismatch, id, l.id)
		case unread == nil:
			return nil
		}
		// The file is torn: it was created shortly before a crash and never synced.
	}
	if l.id == model.ZeroUUID {
		return nil
	}
	f, err := l.disk.fs.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o644)
	if err != nil {
		return err
	}
	// Leave the sync to the first sync job, so that creating a partition needs no fsync.
	l.sync.fresh = true
	_, err = f.WriteAt(format.AppendTopicID(nil, l.id), 0)
	return errors.Join(err, f.Close())
}

// listSegments adds a segment for each .log file. fresh is true if there are none.
func (ld *loader) listSegments() (fresh bool) {
	l := ld.log
	now := l.disk.now().UnixMilli()
	for name := range ld.names {
		if base, suffix, ok := format.ParseName(name); ok && suffix == format.LogSuffix {
			s := newSegment(base, now)
			if ld.names[format.SegmentName(base, format.TxnSuffix)] {
				l.hasTxns = true
			} else {
				s.txns.count = 0
			}
			l.segments = append(l.segments, s)
		}
	}
	slices.SortFunc(l.segments, func(a, b *segment) int {
		if a.base < b.base {
			return -1
		}
		return 1
	})
	return len(l.segments) == 0
}

// createFirst creates the first segment of an empty log. The first sync job syncs the directory.
func (ld *loader) createFirst(base model.Offset) error {
	l := ld.log
	s := newSegment(base, l.disk.now().UnixMilli())
	s.index.count = 0
	s.times.count = 0
	s.txns.count = 0
	s.known = true
	l.segments = []*segment{s}
	l.sync.dir = true
	l.sync.fresh = true
	f, err := l.disk.fs.OpenFile(l.name(base, format.LogSuffix), os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o644)
	if err != nil {
		return err
	}
	return f.Close()
}

// loadEpochs reads the leader epoch checkpoint. If the file is corrupt, the epochs are rebuilt by
// scanning the whole log.
func (ld *loader) loadEpochs() error {
	l := ld.log
	q := ld.check
	if !q.rebuild && ld.names[format.EpochName] {
		text, err := vfs.ReadFile(l.disk.fs, l.dir+"/"+format.EpochName, format.MaxCheckpoint)
		if err != nil && !errors.Is(err, vfs.ErrTooLarge) {
			return err
		}
		if err == nil {
			l.epochs, err = format.ParseEpochs(text)
		}
		if q.rebuild = err != nil; q.rebuild {
			l.disk.log.Warn("cannot read the leader epoch checkpoint; rebuilding it from the log",
				"log", l.dir, "error", err)
		}
	}
	if q.rebuild {
		l.epochs = nil
		l.sync.epochs = true
		q.all = true
	}
	return nil
}

// checkIndexes reads the segment sizes and marks for scanning the segments whose indexes are
// missing or corrupt.
func (ld *loader) checkIndexes() error {
	l := ld.log
	q := ld.check
	for _, s := range l.segments {
		info, err := l.disk.fs.Stat(l.name(s.base, format.LogSuffix))
		if err != nil {
			return err
		}
		s.size = info.Size()
		s.synced = s.size
		if q.walks(s) || s.size == 0 {
			continue
		}
		if !ld.names[format.SegmentName(s.base, format.IndexSuffix)] ||
			!ld.names[format.SegmentName(s.base, format.TimeSuffix)] {
			l.disk.log.Warn("segment index is missing; rebuilding it", "log", l.dir, "segment", int64(s.base))
			q.walk[s.base] = true
			continue
		}
		if s.txns.count != 0 {
			if _, err := l.readTxns(s); errors.Is(err, format.ErrCorrupt) {
				l.disk.log.Warn("transaction index is corrupt; rebuilding it",
					"log", l.dir, "segment", int64(s.base), "error", err)
				q.walk[s.base] = true
			} else if err != nil {
				return err
			}
		}
	}
	return nil
}

// findEnd derives the log end offset from the indexes of the active segment. If the result is
// implausible, it marks the segment for scanning.
func (ld *loader) findEnd() (model.Offset, error) {
	l := ld.log
	q := ld.check
	s := l.active()
	if q.walks(s) {
		return s.base, nil
	}
	end, err := l.activate(s)
	if err != nil && !corrupt(err) {
		return 0, err
	}
	if err != nil {
		l.disk.log.Warn("active segment is corrupt despite a clean shutdown", "log", l.dir, "error", err)
	}

	// A clean shutdown recorded the exact end offset, so both a lower and a higher result call for a scan. The result
	// comes from the last batch's base offset, which no CRC covers.
	_, short := q.actionFor(l, len(l.segments)-1, intactEnd(end))
	long := q.partition && q.Durable > 0 && end > q.Durable
	if err != nil || short != nil || long {
		q.walk[s.base] = true
	}
	return end, nil
}

// recover scans the segments that ld.check selects for verification, and returns the log end offset. scanned is the
// number of segments from the first selected segment to the end of the log.
func (ld *loader) recover() (end model.Offset, scanned int, err error) {
	l := ld.log
	if end, err = ld.findEnd(); err != nil {
		return 0, 0, err
	}
	from := slices.IndexFunc(l.segments, ld.check.walks)
	if from < 0 {
		return end, 0, nil
	}

	began := time.Now()
	// Many logs open at once, but num.recovery.threads.per.data.dir limits how many of them scan.
	if l.disk.scans != nil {
		l.disk.scans <- struct{}{}
		defer func() { <-l.disk.scans }()
	}
	// toScan feeds the progress report of the start.
	left := int64(len(l.segments) - from)
	l.disk.toScan.Add(left)
	defer func() { l.disk.toScan.Add(-left) }()

	// next is the end offset of the previous segment, or NoOffset if that segment was not scanned. The list of segments
	// shrinks during the loop if a scan truncates the log.
	for i, next := from, model.NoOffset; i < len(l.segments); i++ {
		left--
		l.disk.toScan.Add(-1)
		if ld.check.walks(l.segments[i]) {
			next, err = ld.recoverSegment(i, next)
		} else {
			next = model.NoOffset
			err = ld.syncWalked(i)
		}
		if err != nil {
			return 0, 0, err
		}
		if next != model.NoOffset && i >= len(l.segments)-1 {
			end = next
		}
	}

	l.disk.log.Info("log recovered", "log", l.dir, "from", int64(l.segments[from].base), "end", int64(end),
		"took", time.Since(began))
	return end, len(l.segments) - from, nil
}

// recoverSegment scans the i-th segment and returns the offset that the log has then reached. previous is the end
// offset of the previous segment, or NoOffset if that was not scanned.
func (ld *loader) recoverSegment(i int, previous model.Offset) (model.Offset, error) {
	l := ld.log
	s := l.segments[i]
	// The scan rebuilds the transaction index, for which it needs the producer state at the segment's start. A scan of
	// the previous segment has left that state, and an end offset to compare with this segment's base offset.
	if previous == model.NoOffset {
		if err := l.loadProducers(s.base); err != nil {
			return 0, err
		}
	} else if v := decide(ld.check.atSegmentStart(l, i, previous)); v.action == truncateLog {
		return previous, ld.dropDetached(i, previous)
	} else if err := v.interruption(); err != nil {
		return 0, err
	}

	act, end, err := ld.walk(i)
	switch {
	case err != nil:
	case act == truncateLog && i+1 < len(l.segments):
		err = ld.dropFrom(i + 1)
	case act == truncateSegment && end < ld.check.gapsUpTo:
		l.disk.log.Error(
			"flushed records are corrupt; this replica has lost them and the rest of the segment, but other replicas may have them",
			"log", l.dir, "segment", int64(s.base), "from", int64(end))
	}
	return end, err
}

// dropDetached removes the i-th segment, which does not continue from the offset end, and all after it.
func (ld *loader) dropDetached(i int, end model.Offset) error {
	l := ld.log
	l.disk.log.Warn("segment is not contiguous with the previous one; deleting it and all later segments",
		"log", l.dir, "segment", int64(l.segments[i].base), "expected", int64(end))
	if err := ld.dropFrom(i); err != nil {
		return err
	}
	_, err := ld.check.actionFor(l, i-1, intactEnd(end)) // the log now ends here, which may be too early
	return err
}

// syncWalked syncs the scanned segments directly before the i-th segment, which is not scanned. A sync job would miss
// them, because it goes backward from the active segment and stops at the first segment that needs no sync.
func (ld *loader) syncWalked(i int) error {
	l := ld.log
	for i--; i >= 0 && l.segments[i].dirty != nil; i-- {
		s := l.segments[i]
		if err := s.dirty.f.Sync(); err != nil {
			return l.disk.fail(err)
		}
		s.dirty.unpin()
		s.dirty = nil
		s.synced = s.size
	}
	return nil
}

// dropFrom removes the i-th segment and all after it, newest first.
func (ld *loader) dropFrom(i int) error {
	l := ld.log
	ld.wasCut = true
	gone := slices.Clone(l.segments[i:])
	l.segments = l.segments[:i]
	for _, s := range slices.Backward(gone) {
		if err := l.discard(s); err != nil {
			return err
		}
		l.Record(destructive.TornTail.Because("a whole segment follows it"), s.base, s.base, s.size)
	}
	return nil
}

// finishOpen completes recovery: it makes the start offset, leader epochs and producer state
// consistent with the log end offset, and syncs the scanned segments.
func (ld *loader) finishOpen(end model.Offset, scanned int, fresh bool) error {
	l := ld.log
	o := &ld.options
	start := max(o.Start, l.segments[0].base)
	l.end.Store(int64(end))
	l.start.Store(int64(min(start, end)))
	// The remaining records are all below the log start offset, and so count as deleted. Restart the log there.
	if start > end {
		if err := l.reset(start); err != nil {
			return err
		}
		return l.await(context.Background(), l.wantSync(true))
	}

	// Make the leader epochs cover exactly the offsets from start to end.
	if l.epochs.cutEnd(end) {
		l.sync.epochs = true
	}
	if !o.Clean {
		if err := ld.refillEpochs(start, end); err != nil {
			return err
		}
	}
	cut := l.epochs.cutStart(start)
	if l.epochs.cutEnd(end) || cut { // also drop the last epoch if all its records were deleted, as the next startup would
		l.sync.epochs = true
	}

	snapshots, err := l.dropStraySnapshots(format.SnapshotsIn(maps.Keys(ld.names)), end)
	if err == nil && scanned > 0 {
		snapshots, err = ld.dropTornSnapshots(snapshots, l.segments[len(l.segments)-scanned].base)
	}
	if err != nil {
		return err
	}
	// After a crash, producers retry their unacknowledged batches. Replay the log's tail even if a snapshot covers it,
	// because a snapshot has only the last batch of each producer.
	back := int64(0)
	if !o.Clean && !o.Config.Compact && o.Cleaned == 0 { // replaying a compacted log yields less producer state than the snapshot has
		back = backfillBytes
	}
	if err := l.loadProducersFrom(snapshots, end, back); err != nil {
		return err
	}

	l.sync.synced = end
	l.flushed.Store(int64(end))
	if !o.Clean || l.Size() == 0 { // directory entries may be only in the page cache
		l.sync.fresh = true
		l.sync.dir = true
	}
	// A log that has leader epochs may have been emptied by a truncation that is only in the page cache.
	// It must be synced before the next append (invariant D6).
	neverWritten := l.Size() == 0 && !ld.wasCut && len(ld.check.Epochs) == 0
	if fresh || scanned == 0 || neverWritten {
		l.mu.Lock()
		for _, s := range l.segments {
			if s.dirty != nil {
				s.dirty.unpin()
				s.dirty = nil
			}
		}
		l.mu.Unlock()
		ld.closeSegmentFiles()
		return nil
	}

	// The scanned segments may be only in the page cache, so they count as unsynced until a sync job has
	// covered them (invariant D3).
	l.sync.synced = l.segments[len(l.segments)-scanned].base
	l.flushed.Store(int64(l.sync.synced))
	if err := l.await(context.Background(), l.wantSync(true)); err != nil {
		return err
	}
	l.flushed.Store(int64(end))
	ld.closeSegmentFiles()
	return nil
}

// closeSegmentFiles closes the files used during recovery, because most logs are idle after
// startup.
func (ld *loader) closeSegmentFiles() {
	for _, s := range ld.log.segments {
		s.closeFiles()
	}
}
