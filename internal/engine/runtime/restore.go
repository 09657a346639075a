package runtime

import (
	"context"
	"fmt"
	"time"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/engine/task"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/kafka/batch"
)

const (
	// touchInterval is how often the checkpoint of an unchanged store is written again. A store with an old checkpoint
	// may be discarded at the next start, because it could have missed tombstones.
	touchInterval = 10 * time.Minute
	// restoreBatchBytes is how much of a topic is written to Pebble at once.
	restoreBatchBytes = 512 << 10
)

// A restorer copies a topic into a local store. When a task moves to this instance, its store is empty or behind, and a
// restorer applies the changelog from the store's checkpoint up to the end before the task may run. For a standby or a
// global store, the restorer keeps following the topic. It reads one changelog partition, or all partitions of a global
// topic.
//
// The work is done in small steps, so that the worker's other tasks keep running. Each step saves the checkpoint with
// the entries, so an interrupted restore continues where it stopped.
type restorer struct {
	store  *localStore
	feeds  []*feed
	ranges []logRange // for each feed, the offset at which the restore started, and the offset that completes it
	apply  func(*topology.Record) error
	// flush, if not nil, ends each series of calls of apply. partition is that of their records, for a global store.
	flush     func(task.Writer) error
	partition int32
	// expired is StoreSpec.Expired.
	expired func(dst []byte, time int64) []byte
}

// partitionsOf returns the partitions from which a store is restored.
func (s *session) partitionsOf(id storeID, topic int) []partitionID {
	t := &s.plan.Topics[topic]
	if id.partition != globalPartition {
		return []partitionID{{t.Name, id.partition}}
	}
	partitions := make([]partitionID, t.Partitions)
	for i := range partitions {
		partitions[i] = partitionID{t.Name, int32(i)}
	}
	return partitions
}

// locateStore returns the ranges of a store's partitions, and validates its checkpoint with their leaders. It
// may run in the background, before the store is opened.
func (s *session) locateStore(ctx context.Context, c *conn, id storeID, topic int) ([]logRange, error) {
	store, err := s.storage.load(id)
	if err != nil {
		return nil, err
	}
	// A changelog is restored up to its high watermark, because committed records can follow the open transaction of a
	// crashed owner.
	isolation := fetch.ReadUncommitted
	if id.partition == globalPartition {
		isolation = fetch.ReadCommitted // an open transaction of another producer must not delay the start
	}
	var ranges []logRange
	for i, p := range s.partitionsOf(id, topic) {
		var truncation *fetch.TruncationError
		if i < len(store.offsets) && store.topicID == s.plan.info[topic].id {
			if _, truncation, err = c.validate(ctx, s.plan.cursor(p, store.position(i))); err != nil {
				return nil, err
			}
		}
		r, err := c.listRange(ctx, p, isolation)
		if err != nil {
			return nil, err
		}
		r.diverged = truncation != nil
		ranges = append(ranges, r)
	}
	return ranges, nil
}

// openStore loads a local store. It empties the store if the checkpoint cannot be continued in the given ranges of its
// topic.
func (s *session) openStore(id storeID, topic int, ranges []logRange) (*localStore, error) {
	store, err := s.storage.load(id)
	if err != nil {
		return nil, err
	}
	info := s.plan.info[topic]
	transactional := id.partition != globalPartition && !s.cfg.AtLeastOnce
	reason := store.outdated(info, ranges, time.Now().UnixMilli(), transactional)
	if store.number != 0 && reason != "" {
		s.log.Warn("discarding the local state of a store",
			"store", id.name, "partition", id.partition, "reason", reason)
	}
	if store.number == 0 || reason != "" {
		err = store.recreate(info.id)
	}
	// A new store has no offsets yet, and a global topic may have got more partitions.
	for len(store.offsets) < len(ranges) {
		store.offsets = append(store.offsets, unknownOffset)
		store.epochs = append(store.epochs, fetch.NoEpoch)
	}
	return store, err
}

// newRestorer starts to fetch a store's topic from the store's checkpoint. The caller sets apply.
func (s *session) newRestorer(f *fetcher, store *localStore, topic int, ranges []logRange) *restorer {
	rs := &restorer{store: store}
	for i, p := range s.partitionsOf(store.id, topic) {
		from := store.position(i)
		if from.Offset < ranges[i].start {
			from = fetch.At(ranges[i].start)
		}
		truncated := func(truncation *fetch.TruncationError) {
			s.reportTruncation(p, truncation, fmt.Sprintf("restoring store %q without the lost records", store.id.name))
			rs.feeds[i].err = rs.abandon(i, truncation)
		}
		rs.feeds = append(rs.feeds, f.open(s.plan.cursor(p, from), truncated))
		rs.ranges = append(rs.ranges, logRange{start: from.Offset, end: ranges[i].end, gaps: ranges[i].gaps})
	}
	return rs
}

// abandon ends a restorer whose topic was truncated. It returns an abortError, after which the store is opened again.
func (rs *restorer) abandon(i int, truncation *fetch.TruncationError) error {
	// The store has applied records that are now lost, and cannot undo them. It may have readers, so it is only marked
	// here, and openStore discards it.
	if rs.store.offsets[i] > truncation.Divergence {
		rs.store.epochs[i] = divergedEpoch
		if err := rs.store.saveCheckpoint(); err != nil {
			return err
		}
	}
	return abortError{rs.feeds[i].wrap(truncation)}
}

// step applies up to about restoreBatchBytes of each feed, and reports whether there were any records.
func (rs *restorer) step(codecs *batch.Codecs) (progress bool, err error) {
	for i, fd := range rs.feeds {
		if err := rs.check(i); err != nil {
			return false, err
		}
		// Even without records, the position may have moved past transaction markers, and is then saved.
		if len(fd.batches) == 0 && fd.position == rs.store.offsets[i] {
			continue
		}
		progress = progress || len(fd.batches) > 0
		rs.partition = int32(i)
		err := rs.store.update(func() error {
			for len(fd.batches) > 0 && rs.store.batch.Len() < restoreBatchBytes {
				if err := fd.read(codecs, rs.apply); err != nil {
					return err
				}
			}
			rs.store.offsets[i] = fd.position
			rs.store.epochs[i] = fd.cursor.PositionAt(fd.position).Epoch
			if rs.flush != nil {
				return rs.flush(rs.store)
			}
			return nil
		})
		if err != nil {
			return false, err
		}
	}
	// Expired windows have no tombstones in the changelog, so remove them here.
	if progress && rs.expired != nil {
		if to := rs.expired(nil, rs.store.highest); len(to) > 0 {
			err = rs.store.update(func() error { return rs.store.DeleteRange(nil, to) })
		}
	}
	return progress, err
}

// check returns the error of a feed.
func (rs *restorer) check(i int) error {
	fd := rs.feeds[i]
	end := rs.ranges[i].end
	// The log has been truncated ahead of the position. The restore would wait for ever for the end that it expects.
	if fd.err == nil && fd.position < end && fd.highWatermark != unknownOffset && fd.highWatermark < end {
		return abortError{fd.wrap(fmt.Errorf("the log ends at offset %d, but ended at %d when the restore started",
			fd.highWatermark, end))}
	}
	return fd.err
}

// progress returns how many offsets have been read, and how many remain until the store is restored.
func (rs *restorer) progress() (done, left int64) {
	for i, fd := range rs.feeds {
		r := rs.ranges[i]
		done += r.gaps.Count(r.start, fd.position)
		left += r.gaps.Count(fd.position, r.end)
	}
	return done, left
}

// behind returns the number of committed offsets that have not been read.
func (rs *restorer) behind() (n int64) {
	for i, fd := range rs.feeds {
		n += rs.ranges[i].gaps.Count(fd.position, fd.lastStable)
	}
	return n
}

// touch writes the checkpoint if it is old.
func (l *localStore) touch(now time.Time) error {
	if now.Sub(time.UnixMilli(l.saved)) < touchInterval {
		return nil
	}
	return l.saveCheckpoint()
}

func (l *localStore) saveCheckpoint() error {
	return l.update(func() error { return nil })
}
