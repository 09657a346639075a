package runtime

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/engine/task"
)

// A commit makes three things take effect together for all tasks of a worker: their output records, their changelog
// records and their input offsets. If the offsets were committed separately, a crash in between would count an input
// twice or not at all. So all three are in one Kafka transaction. With at-least-once there is no transaction, and the
// offsets are committed after the records have been acknowledged.
//
// The local stores are updated last, and so never hold uncommitted data. After a crash they are at worst behind their
// changelogs, and catch up from there.

// purgeInterval is how often processed records are deleted from repartition topics.
const purgeInterval = 30 * time.Second

// commitIsDue reports whether the commit interval has passed, a task has requested a commit, or the uncommitted store
// writes exceed their share of the memory.
func (w *worker) commitIsDue() bool {
	dirty := int64(0)
	for _, s := range w.slots {
		if s.task != nil {
			dirty += s.task.DirtyBytes()
			if s.task.WantsCommit() {
				return true
			}
		}
	}
	return dirty > w.storage.dirtyBytes() || !time.Now().Before(w.nextCommit)
}

// commit commits the outputs, changelog records and offsets of all tasks, and then updates the local stores.
func (w *worker) commit() error {
	defer func() { w.nextCommit = time.Now().Add(w.cfg.CommitInterval) }()

	// Let each running task flush its caches, and hand its changelog records to the producer.
	prepared := map[*slot][]task.Position{}
	for _, s := range w.slots {
		if s.task == nil {
			continue
		}
		positions, err := s.task.Prepare(time.Now().UnixMilli())
		if err != nil {
			return s.narrow(err)
		}
		if positions != nil {
			prepared[s] = positions
		}
	}
	// Commit nothing after a disk failure. Reads of the stores fail too, and a task may have taken such an error for a
	// bad record and skipped the record.
	if err := w.storage.failure(); err != nil || len(prepared) == 0 {
		return err
	}

	// All records must be acknowledged before the offsets are committed.
	rejected, err := w.flushAll()
	if err != nil {
		return w.narrowChangelog(err)
	}
	if err := w.commitPositions(prepared, rejected); err != nil {
		return err
	}

	// The commit has succeeded.
	w.aborts = 0
	w.promptCommits = max(w.promptCommits-1, 0)
	if w.fetcher.lowOnMemory() {
		w.producer.releaseBuffers()
	}
	w.noteWork()
	w.count(func(s *Status) { s.Commits++ })
	for s, positions := range prepared {
		if err := w.committed(s, positions); err != nil {
			return err
		}
	}
	return nil
}

// commitPositions commits the offsets of prepared tasks, and the transaction if there is one.
func (w *worker) commitPositions(prepared map[*slot][]task.Position, rejected bool) (err error) {
	offsets := w.offsetsOf(prepared, rejected)
	for s := range prepared {
		if s.lost != nil {
			return s.lost
		}
	}
	if w.producer.txn != nil {
		err = w.member.commitTransaction(w.producer.txn, offsets)
	} else {
		err = w.member.commitOffsets(offsets)
	}
	if err != nil {
		return w.member.explain(needs("Read", err))
	}
	for s := range prepared {
		for i := range s.location.inputs {
			in := &s.location.inputs[i]
			in.committed = offsets[in.partitionID].inLog()
		}
	}
	return nil
}

// offsetsOf returns the offsets to commit for prepared tasks whose records have been acknowledged. rejected is
// set if the tasks may have counted bad records since they were prepared.
func (w *worker) offsetsOf(prepared map[*slot][]task.Position, rejected bool) positions {
	offsets := positions{}
	for s, inputs := range prepared {
		// The ends of the changelogs are known only now. They go into the offsets' metadata, so that the next owner can
		// detect a truncated changelog.
		if ends := w.advanceEnds(s); len(ends) > 0 || rejected {
			inputs = s.task.Positions(ends)
		}
		for i, fd := range s.feeds {
			if fd != nil {
				offsets[fd.partitionID] = position{
					Position:    inputs[i],
					leaderEpoch: fd.cursor.PositionAt(inputs[i].Offset).Epoch,
					topicID:     fd.cursor.TopicID,
				}
			}
		}
	}
	return offsets
}

// committed writes a task's committed changes to its stores. Each store has its own checkpoint, so a
// crash between two of them is harmless.
func (w *worker) committed(s *slot, positions []task.Position) error {
	for i, store := range s.stores {
		if !s.task.Store(i).Dirty() {
			continue
		}
		// Move the checkpoint past the task's own changelog records, so that a restart does not read them again.
		if topic := w.plan.Subs[s.sub].Changelogs[i]; topic >= 0 {
			if written := w.producer.partition(topic, s.id.Partition).end; written.Offset > store.offsets[0] {
				store.offsets[0] = written.Offset
				store.epochs[0] = written.Epoch
			}
		}
		if err := store.update(func() error { return s.task.Store(i).Apply(store) }); err != nil {
			return err
		}
	}
	// Only this application reads its repartition topics, so their records can be deleted up to the committed offsets.
	for i, in := range w.plan.Topology.Subtopologies[s.sub].Inputs {
		if in.Internal {
			s.purge[i] = positions[i].Offset
		}
	}
	if w.fetcher.lowOnMemory() {
		// Otherwise each task could keep buffers as large as the share of the whole worker.
		s.task.ReleaseBuffers()
	}
	counts := s.task.Committed()
	s.drops.add(counts)
	lastBad := s.task.Status().LastBad
	w.count(func(s *Status) {
		s.Processed = s.Processed + counts.Processed
		s.Late = s.Late + counts.Late
		s.Bad = s.Bad + counts.Bad
		s.Ignored += counts.Ignored
		if counts.Bad > 0 && lastBad != nil {
			s.LastBad = lastBad.Error()
		}
	})
	w.reportLostUpdates(s)
	return nil
}

// purge returns a function that deletes the processed records of repartition topics. purge itself must run on the
// worker's goroutine, but the function may run in the background.
func (w *worker) purge() func() {
	offsets := kadm.Offsets{}
	for _, s := range w.slots {
		for i, offset := range s.purge {
			if offset > 0 {
				offsets.AddOffset(s.feeds[i].topic, s.id.Partition, offset, fetch.NoEpoch)
				s.purge[i] = 0
			}
		}
	}
	return func() {
		if len(offsets) == 0 {
			return
		}
		ctx, cancel := context.WithTimeout(w.conn.ctx, purgeInterval)
		defer cancel()
		resp, err := kadm.NewClient(w.conn.cl).DeleteRecords(ctx, offsets)
		if err == nil {
			err = resp.Error()
		}
		// A failure only costs disk space, and the next purge of the partition covers these records too. If a
		// retriable error lasts, the reads and writes of the partition report it.
		if err != nil && !retriable(err) && w.conn.ctx.Err() == nil {
			w.log.Warn("cannot delete the processed records of repartition topics", "error", needs("Delete", err))
		}
	}
}
