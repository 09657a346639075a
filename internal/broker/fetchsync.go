package broker

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/wakeup"
)

// When a follower fetches at offset 100, the leader counts the offsets below 100 as replicated, and may acknowledge
// them to the producer. If they were only in the follower's page cache, a power failure could lose acknowledged
// records. A replica fetcher therefore waits for the syncs of its logs before its next request. The logs sync in
// parallel, and each reports through Partition.Flushed. With a flush.messages other than 1, a log counts every written
// record as flushed, so the fetcher does not wait for it.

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
				disk = new(pendingSyncs)
				disk.start(wakeup.New())
			}
			it.p.awaitDurable(end, disk)
		}
	})
	if disk == nil {
		return ready, next
	}
	disk.done()
	// Wait only for a limited time. A log that cannot be synced is left out of the request, and the others go on.
	disk.wait(f.b.ctx, f.millis(config.ReplicaFetchWaitMaxMs))
	f.each(ready, func(_ model.TopicIDPartition, it *followed) {
		if _, ok := it.onDisk(); !ok {
			f.pauseUnsynced(it)
		}
	})
	if f.paused == 0 {
		return ready, next
	}
	return f.ready(time.Now())
}

// pauseUnsynced pauses a partition whose records are not on disk, unless it is paused already.
func (f *fetcher) pauseUnsynced(it *followed) {
	if !it.after.IsZero() {
		return
	}
	log := it.p.Log()
	f.b.cfg.Log.Debug("pausing replication of a partition until its log is synced",
		"partition", it.p.Name().String(), "leader", f.leader, "end", log.EndOffset(), "synced", log.FlushedOffset())
	f.pause(it)
}

// onDisk returns the log end offset and whether the whole log has been synced.
func (it *followed) onDisk() (end model.Offset, ok bool) {
	end = it.p.Log().EndOffset()
	return end, it.p.Log().FlushedOffset() >= end
}

// pendingSyncs counts the partitions whose records are not synced yet.
type pendingSyncs struct {
	left atomic.Int64 // the count, plus one until all partitions have been added
	all  wakeup.Signal
}

// start prepares the count. The signal all is raised when the count reaches zero. The caller must call done once after
// adding the partitions, so that an early sync cannot end the count too soon.
func (l *pendingSyncs) start(all wakeup.Signal) {
	l.all = all
	l.left.Store(1)
}

func (l *pendingSyncs) done() {
	if l.left.Add(-1) == 0 {
		l.all.Raise()
	}
}

func (l *pendingSyncs) finished() bool { return l.left.Load() == 0 }

// wait blocks until all syncs are done, limit has passed or ctx ends.
func (l *pendingSyncs) wait(ctx context.Context, limit time.Duration) {
	if l.finished() {
		return
	}
	t := time.NewTimer(limit)
	defer t.Stop()
	select {
	case <-l.all:
	case <-t.C:
	case <-ctx.Done():
	}
}

// durable is a waiter for a log's flushed offset.
type durable struct {
	at      model.Offset
	pending *pendingSyncs
}

// awaitDurable counts the partition in pending until all records below at are on disk, or the leader epoch ends.
func (p *Partition) awaitDurable(at model.Offset, pending *pendingSyncs) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.lead == nil && p.role.Load().Dead == nil && p.Log().FlushedOffset() < at {
		pending.left.Add(1)
		p.durable = append(p.durable, durable{at: at, pending: pending})
	}
}

// wakeDurableLocked releases the waiters for offsets up to flushed. A role change passes replica.NoEnd to release all
// of them.
func (p *Partition) wakeDurableLocked(flushed model.Offset) {
	p.durable = slices.DeleteFunc(p.durable, func(d durable) bool {
		if d.at > flushed {
			return false
		}
		d.pending.done()
		return true
	})
}
