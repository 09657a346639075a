package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"slices"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file rebuilds a log's producer state after a start or a truncation. Say that the node crashes after writing the
// batch with sequence 7, but before responding. The producer sends the batch again, and only the producer state keeps
// it from being written twice.
//
// Reading the whole log for that would be slow, so each segment roll and each clean shutdown writes a snapshot of the
// state. Loading takes the newest usable snapshot and replays the batches after it. A corrupt snapshot is removed, and
// an older snapshot is used instead. For the replay of the write-ahead journal, see journal_replay.go.

// loadProducers rebuilds the producer state as of offset end from the newest snapshot at or below
// end and the batches after that snapshot. It is called by the writer, or while the log is being
// opened.
func (l *Log) loadProducers(end model.Offset) error {
	all, err := listSnapshots(l.disk.fs, l.dir)
	if err != nil {
		return err
	}
	return l.loadProducersFrom(all, end, 0)
}

// snapshotEntries returns the producer state as the log's snapshots store it. A tiered or compacted log may have lost
// a producer's recent batches by the next start, so its snapshots have them all.
//
// A follower that copies a log only after its compaction never sees the removed batches. If it then becomes the leader
// while the producer still retries one, it rejects the retry, and the producer writes the records again.
func (l *Log) snapshotEntries() []format.ProducerEntry {
	if l.cfg.Tiered || l.cfg.Compact {
		return l.producers.FullSnapshot()
	}
	return l.producers.Snapshot()
}

// backfillBytes is how much of a log is replayed after a crash, even if a newer snapshot covers it.
// A snapshot has only the last batch of each producer, but a producer that received no responses
// retries all its in-flight batches.
const backfillBytes = 4 << 20

// loadProducersFrom is like loadProducers, given the snapshot offsets in ascending order. It
// prefers an older snapshot as long as at most back bytes have to be replayed.
func (l *Log) loadProducersFrom(all []model.Offset, end model.Offset, back int64) error {
	l.producers.Clear()
	l.publishOpenTxns()
	l.snapshot = model.NoOffset
	if l.noProducers {
		return nil
	}

	first := l.segments[0].base
	from := first
	for _, at := range slices.Backward(all) {
		if at > end {
			continue
		}
		// Once a snapshot is loaded, an older snapshot is better only if the log still has the batches after it, and
		// they are few enough to replay.
		if l.snapshot != model.NoOffset && (at < first || l.bytesFrom(at) > back) {
			break
		}

		name := l.name(at, format.SnapshotSuffix)
		data, err := vfs.ReadFile(l.disk.fs, name, format.MaxSnapshot)
		var entries []format.ProducerEntry
		if err == nil {
			entries, err = format.ParseSnapshot(data)
		}
		if errors.Is(err, fs.ErrNotExist) { // removed as corrupt earlier in recovery
			continue
		}
		if errors.Is(err, format.ErrCorrupt) || errors.Is(err, vfs.ErrTooLarge) {
			l.disk.log.Warn("producer snapshot is corrupt; falling back to an older one",
				"log", l.dir, "offset", int64(at), "error", err)
			if err := vfs.RemoveIfExists(l.disk.fs, name); err != nil {
				return err
			}
			continue
		}
		if err != nil {
			return err
		}

		l.producers.Restore(entries)
		l.snapshot = max(l.snapshot, at)
		from = max(first, at)
	}

	if back > 0 && first == 0 && l.bytesFrom(0) <= back { // the log's entire history is small enough to replay
		l.producers.Clear()
		from = 0
	}
	if err := l.replay(from, end); err != nil {
		return fmt.Errorf("loading producer state: %w", err)
	}
	// Empty the undo list, so that no rollback can undo a replayed batch.
	l.producers.Begin()
	l.needsBackfill = l.snapshot != model.NoOffset
	l.publishOpenTxns()
	return nil
}

// backfillProducers scans the tail of the log for each producer's recent batches, of which a snapshot has only the
// last. A producer retries an earlier batch if it had several in flight when all replicas stopped. If the retry were
// rejected as out of order, the producer would write duplicates. Most logs never see such a retry, so the scan runs
// only when a batch is out of sequence, and at most once for each load of the state.
func (l *Log) backfillProducers() {
	l.needsBackfill = false
	// Find the segment in which the last backfillBytes of the log begin.
	i := len(l.segments) - 1
	left := int64(backfillBytes)
	for ; i > 0 && l.segments[i].size < left; i-- {
		left -= l.segments[i].size
	}
	err := l.producers.Backfill(func(add func(batch.Batch)) error {
		for ; i < len(l.segments); i, left = i+1, math.MaxInt64 {
			if err := l.backfillFrom(l.segments[i], left, add); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		l.disk.log.Warn("cannot read recent batches to restore producer state; retried batches may be rejected",
			"log", l.dir, "error", err)
	}
}

// backfillFrom calls add with the header of each batch in the tail of a segment. last is the
// approximate size of the tail in bytes.
func (l *Log) backfillFrom(s *segment, last int64, add func(batch.Batch)) error {
	h, err := l.acquire(&s.file, s.base, format.LogSuffix, 0)
	if err != nil {
		return err
	}
	defer h.unpin()
	from, err := l.lookupBatch(s, format.IndexPos, max(0, s.size-last))
	if err != nil {
		return err
	}
	return l.scan(h, from.pos, s.size, func(b batch.Batch, _ int64) bool {
		add(b)
		return true
	})
}

// bytesFrom returns the total size of the segment that contains the offset and all later segments.
func (l *Log) bytesFrom(at model.Offset) (n int64) {
	for _, s := range l.segments[l.findLocked(at):] {
		n += s.size
	}
	return n
}

// listSnapshots lists the producer snapshots' offsets, ascending.
func listSnapshots(fsys vfs.FS, dir string) ([]model.Offset, error) {
	names, err := vfs.Names(fsys, dir)
	if err != nil {
		return nil, err
	}
	return format.SnapshotsIn(slices.Values(names)), nil
}

// readSnapshot reads a producer snapshot. ok is false if it is missing or corrupt.
func readSnapshot(fsys vfs.FS, dir string, at model.Offset) (entries []format.ProducerEntry, ok bool, err error) {
	data, err := vfs.ReadFile(fsys, format.SegmentPath(dir, at, format.SnapshotSuffix), format.MaxSnapshot)
	if err == nil {
		entries, err = format.ParseSnapshot(data)
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, format.ErrCorrupt) || errors.Is(err, vfs.ErrTooLarge) {
		return nil, false, nil
	}
	return entries, err == nil, err
}

// replay applies the batches in [from, end) to the producer state. It reads only the headers of
// data batches, but transaction markers in full.
func (l *Log) replay(from, end model.Offset) error {
	if from >= end {
		return nil
	}
	for i := l.findLocked(from); i < len(l.segments); i++ {
		s := l.segments[i]
		if s.base >= end {
			break
		}
		if err := l.replaySegment(s, from, end); err != nil {
			return err
		}
	}
	return nil
}

func (l *Log) replaySegment(s *segment, from, end model.Offset) error {
	h, err := l.acquire(&s.file, s.base, format.LogSuffix, 0)
	if err != nil {
		return err
	}
	defer h.unpin()
	v := view{s: s, size: s.size}
	pos := int64(0)
	if from > s.base && s.index.count != 0 {
		if pos, err = l.indexed(v, from); err != nil {
			return err
		}
	}
	var failed error
	err = l.scan(h, pos, s.size, func(b batch.Batch, p int64) bool {
		if b.BaseOffset() >= end {
			return false
		}
		if b.BaseOffset() < from || b.Producer().ID < 0 {
			return true
		}
		l.producers.Begin() // replay never rolls back, so this only keeps the undo list from growing
		if b.Control() {
			if b, failed = l.readBatch(h, p, s.size); failed != nil {
				return false
			}
		}
		l.applyProducer(b)
		return true
	})
	return errors.Join(failed, err)
}

// dropTornSnapshots removes the unreadable producer snapshots above base, which a crash may have left half written
// (invariant D2 in doc.go). Otherwise such a snapshot would go unnoticed until all newer snapshots were removed.
func (ld *loader) dropTornSnapshots(all []model.Offset, base model.Offset) (left []model.Offset, err error) {
	l := ld.log
	for _, at := range all {
		if at > base && !l.noProducers {
			data, err := vfs.ReadFile(l.disk.fs, l.name(at, format.SnapshotSuffix), format.MaxSnapshot)
			if err == nil {
				_, err = format.ParseSnapshot(data)
			}
			if errors.Is(err, format.ErrCorrupt) {
				err = vfs.RemoveIfExists(l.disk.fs, l.name(at, format.SnapshotSuffix))
				l.sync.dir = true
				if err == nil {
					continue
				}
			}
			if err != nil {
				return nil, err
			}
		}
		left = append(left, at)
	}
	return left, nil
}

// dropStraySnapshots removes the producer snapshots that recovery will never use, and returns the offsets of the rest.
// Of the snapshots up to the log end offset, it keeps the newest, and each snapshot at a segment's base offset.
func (l *Log) dropStraySnapshots(all []model.Offset, end model.Offset) (left []model.Offset, err error) {
	newest := model.NoOffset
	for _, at := range all {
		if at <= end {
			newest = at
		}
	}
	for _, at := range all {
		atSegmentStart := at <= end && l.segments[l.findLocked(at)].base == at
		if at == newest || atSegmentStart {
			left = append(left, at)
			continue
		}
		if err := vfs.RemoveIfExists(l.disk.fs, l.name(at, format.SnapshotSuffix)); err != nil {
			return nil, err
		}
		l.sync.dir = true
	}
	return left, nil
}
