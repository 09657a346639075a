package runtime

import (
	"context"
	"fmt"
	"time"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/kafka/batch"
)

const (
	// touchInterval is how often the checkpoint of an unchanged store is written, to show that it is current.
	touchInterval = 10 * time.Minute
	// restoreBatchBytes is how much of a topic is written to Pebble at once.
	restoreBatchBytes = 512 << 10
)

// A follower applies a topic to a local store: a changelog partition, or all partitions of a global topic.
type restorer struct {
	store  *localStore
	feeds  []*feed
	ranges []logRange // from the first offset that is read to the end at which the store is restored
	apply  func(*topology.Record) error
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
	isolation := fetch.ReadUncommitted // see worker.locate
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

// openStore loads a local store, and makes it empty unless it can continue in the given ranges of its topic.
func (s *session) openStore(id storeID, topic int, ranges []logRange) (*localStore, error) {
	store, err := s.storage.load(id)
	if err != nil {
		return nil, err
	}
	info := s.plan.info[topic]
	reason := store.outdated(info, ranges, time.Now().UnixMilli())
	if store.number != 0 && reason != "" {
		s.log.Warn("discarding the local state of a store",
			"store", id.name, "partition", id.partition, "reason", reason)
	}
	if store.number == 0 || reason != "" {
		err = store.recreate(info.id)
	}
	for len(store.offsets) < len(ranges) {
		store.offsets = append(store.offsets, unknownOffset)
		store.epochs = append(store.epochs, fetch.NoEpoch)
	}
	return store, err
}

// newRestorer opens the feeds of a store.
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

// abandon ends a follower whose topic was truncated, and returns the error that opens its store again. A record
// cannot be taken out of a store, so one that has lost records is marked to be discarded then. It cannot be
// discarded now, since it may have readers.
func (rs *restorer) abandon(i int, truncation *fetch.TruncationError) error {
	if rs.store.offsets[i] > truncation.Divergence {
		rs.store.epochs[i] = divergedEpoch
		if err := rs.store.saveCheckpoint(); err != nil {
			return err
		}
	}
	return abortError{rs.feeds[i].wrap(truncation)}
}

// step applies what has been fetched, and reports whether there was anything.
func (rs *restorer) step(codecs *batch.Codecs) (progress bool, err error) {
	for i, fd := range rs.feeds {
		if err := rs.check(i); err != nil {
			return false, err
		}
		if len(fd.batches) == 0 && fd.position == rs.store.offsets[i] {
			continue
		}
		progress = progress || len(fd.batches) > 0
		err := rs.store.update(func() error {
			for len(fd.batches) > 0 && rs.store.batch.Len() < restoreBatchBytes {
				if err := fd.read(codecs, rs.apply); err != nil {
					return err
				}
			}
			rs.store.offsets[i] = fd.position
			rs.store.epochs[i] = fd.cursor.PositionAt(fd.position).Epoch
			return nil
		})
		if err != nil {
			return false, err
		}
	}
	if progress && rs.expired != nil {
		if to := rs.expired(nil, rs.store.highest); len(to) > 0 {
			err = rs.store.update(func() error { return rs.store.DeleteRange(nil, to) })
		}
	}
	return progress, err
}

// check returns the error of a feed. That includes a log that has lost records which the restore has yet to
// reach, because it would wait for them for ever.
func (rs *restorer) check(i int) error {
	fd := rs.feeds[i]
	end := rs.ranges[i].end
	if fd.err == nil && fd.position < end && fd.highWatermark != unknownOffset && fd.highWatermark < end {
		return abortError{fd.wrap(fmt.Errorf("the log ends at offset %d, but ended at %d when the restore started",
			fd.highWatermark, end))}
	}
	return fd.err
}

// progress returns the offsets that have been read, and those that remain until the store is restored.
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
