package storage

import (
	"context"
	"fmt"
	"maps"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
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
