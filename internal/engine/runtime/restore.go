package runtime

import (
	"time"

	"ottla.dev/ottla/internal/batch"
	"ottla.dev/ottla/internal/engine/topology"
)

// touchInterval is how often the checkpoint of an unchanged store is written, to show that it is current.
const touchInterval = 10 * time.Minute

// A follower applies a topic to a local store: a changelog partition, or all partitions of a global topic.
type follower struct {
	store  *localStore
	feeds  []*feed
	ranges []logRange // from the first offset that is read to the end at which the store is restored
	apply  func(*topology.Record) error
	// expired is StoreSpec.Expired.
	expired func(dst []byte, time int64) []byte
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
		store.offsets = append(store.offsets, -1)
	}
	return store, err
}

// follow opens the feeds of a store. Those of a global store are the partitions from 0 on.
func (s *session) follow(f *fetcher, store *localStore, topic int, ranges []logRange) *follower {
	fo := &follower{store: store}
	for i, r := range ranges {
		r.start = max(r.start, store.offsets[i])
		id := partitionID{s.plan.Topics[topic].Name, max(store.id.partition, 0) + int32(i)}
		fo.feeds = append(fo.feeds, f.open(id, s.plan.info[topic].id, r.start))
		fo.ranges = append(fo.ranges, r)
	}
	return fo
}

// step applies what has been fetched, and reports whether there was anything.
func (fo *follower) step(codecs *batch.Codecs) (progress bool, err error) {
	for i, fd := range fo.feeds {
		if fd.err != nil {
			return false, fd.err
		}
		progress = progress || len(fd.batches) > 0
		if len(fd.batches) == 0 && fd.position == fo.store.offsets[i] {
			continue
		}
		err := fo.store.update(func() error {
			for len(fd.batches) > 0 && fo.store.batch.Len() < 512<<10 {
				if err := fd.read(codecs, fo.apply); err != nil {
					return err
				}
			}
			fo.store.offsets[i] = fd.position
			return nil
		})
		if err != nil {
			return false, err
		}
	}
	if progress && fo.expired != nil {
		if to := fo.expired(nil, fo.store.highest); len(to) > 0 {
			err = fo.store.update(func() error { return fo.store.DeleteRange(nil, to) })
		}
	}
	return progress, err
}

// progress returns the offsets that have been read, and those that remain until the store is restored.
func (fo *follower) progress() (done, left int64) {
	for i, fd := range fo.feeds {
		done = done + fd.position - fo.ranges[i].start
		left = left + max(fo.ranges[i].end-fd.position, 0)
	}
	return done, left
}

// behind returns the number of committed offsets that have not been read.
func (fo *follower) behind() (n int64) {
	for _, fd := range fo.feeds {
		n += max(fd.stable-fd.position, 0)
	}
	return n
}

// touch writes the checkpoint if it is old.
func (l *localStore) touch(now time.Time) error {
	if now.Sub(time.UnixMilli(l.saved)) < touchInterval {
		return nil
	}
	return l.update(func() error { return nil })
}
