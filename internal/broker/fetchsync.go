package broker

import (
	"context"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/config"
	"ottla.dev/ottla/internal/model"
)

// awaitDisk waits until all records that the next request would acknowledge are on disk, and pauses
// the partitions that are not synced in time. It returns the remaining ready partitions, and the
// time at which the next paused one becomes ready.
func (f *fetcher) awaitDisk(
	ready map[model.TopicIDPartition]*followed, next time.Time,
) (map[model.TopicIDPartition]*followed, time.Time) {
	var disk *pendingSyncs
	f.each(ready, func(_ model.TopicIDPartition, it *followed) {
		if end, ok := it.onDisk(); !ok {
			if disk == nil {
				disk = newPendingSyncs()
			}
			disk.left.Add(1)
			it.p.awaitDurable(end, disk.done)
		}
	})
	if disk == nil {
		return ready, next
	}
	disk.done()
	disk.wait(f.b.ctx, f.millis(config.ReplicaFetchWaitMaxMs))
	f.each(ready, func(_ model.TopicIDPartition, it *followed) {
		if end, ok := it.onDisk(); !ok && it.after.IsZero() {
			f.b.cfg.Log.Debug("pausing replication of a partition until its log is synced",
				"partition", it.p.Name().String(), "leader", f.leader, "end", end, "synced", it.p.Log().FlushedOffset())
			f.pause(it)
		}
	})
	if f.paused == 0 {
		return ready, next
	}
	return f.ready(time.Now())
}

// onDisk returns the log end offset and whether the whole log has been synced.
func (it *followed) onDisk() (end model.Offset, ok bool) {
	end = it.p.Log().EndOffset()
	return end, it.p.Log().FlushedOffset() >= end
}

// pendingSyncs counts the partitions whose records are not synced yet.
type pendingSyncs struct {
	left atomic.Int64 // the count, plus one until all partitions have been added
	all  chan struct{}
}

func newPendingSyncs() *pendingSyncs {
	l := &pendingSyncs{all: make(chan struct{})}
	l.left.Store(1)
	return l
}

func (l *pendingSyncs) done() {
	if l.left.Add(-1) == 0 {
		close(l.all)
	}
}

// wait blocks until all syncs are done, limit has passed or ctx ends.
func (l *pendingSyncs) wait(ctx context.Context, limit time.Duration) {
	select { // fast path: usually they are done already
	case <-l.all:
		return
	default:
	}
	t := time.NewTimer(limit)
	defer t.Stop()
	select {
	case <-l.all:
	case <-t.C:
	case <-ctx.Done():
	}
}
