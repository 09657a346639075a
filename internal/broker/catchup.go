package broker

import (
	"errors"
	"slices"
	"sync"

	"ottla.dev/ottla/internal/batch"
	"ottla.dev/ottla/internal/image"
	"ottla.dev/ottla/internal/model"
	"ottla.dev/ottla/internal/storage"
)

// An eligible replica that cannot restore its lost records may still be the only one with the newest
// records. While the partition has no leader, the complete replicas copy those from it. An operator
// who accepts the loss then need not choose between old records and new ones.

// awaitedReplicas returns the replicas of a leaderless partition that could lead if they were complete.
func awaitedReplicas(part *image.Partition) (awaited []model.NodeID) {
	if part.Leader != model.NoNode {
		return nil
	}
	eligible := slices.Concat(part.ISR, part.ELR, part.LastKnownELR)
	for i, id := range part.Replicas {
		incomplete := i < len(part.Dirs) && part.Dirs[i] == model.DirLost
		if incomplete && contains(eligible, id) {
			awaited = append(awaited, id)
		}
	}
	return awaited
}

// mayCatchUp reports whether the partition waits for other replicas, which may be ahead of this one.
func (p *Partition) mayCatchUp() bool {
	awaited := p.Role().awaited
	return len(awaited) > 0 && !contains(awaited, p.self)
}

// catchUp makes one attempt to extend the log, which is complete, from an awaited replica.
func (r *repair) catchUp(log *storage.Log) (progress bool, err error) {
	if !r.p.mayCatchUp() {
		return false, nil
	}
	role := r.p.Role()
	for _, source := range role.awaited {
		if !r.canCopyFrom(source) {
			continue
		}
		from := log.EndOffset()
		err = errors.Join(err, r.extend(log, source, role.Epoch))
		if end := log.EndOffset(); end > from {
			r.b.cfg.Log.Info("copied newer records from an incomplete replica",
				"partition", r.p.Name().String(), "source", source, "from", from, "end", end)
			return true, err
		}
	}
	return false, err
}

// extend appends the result of one fetch from the source. It never truncates, because the source's
// history is in doubt. The log rejects the batches if a leader has been elected after the given epoch.
func (r *repair) extend(log *storage.Log, source model.NodeID, epoch model.Epoch) error {
	end := log.EndOffset()
	lastEpoch, known := log.EpochOf(end - 1)
	if !known {
		if end > log.StartOffset() { // nothing could show that the logs have the same history
			return storage.ErrMisfit
		}
		lastEpoch = model.NoEpoch
	}
	data, err := r.fetch(source, end, lastEpoch)
	if err != nil {
		return err
	}
	// If this replica has led since its last record, later records of older epochs were never committed.
	minEpoch, _ := log.LatestEpoch()
	size, count := continuation(data, end, minEpoch)
	follower := followed{p: r.p, epoch: epoch, fetchOffset: end}
	var written sync.WaitGroup
	follower.append(data[:size], make([]storage.Append, count), &written, false)
	written.Wait()
	return follower.err
}

// continuation returns the size and number of the first batches in data that have every offset from
// next on, and are not older than minEpoch. It stops where compaction has removed a record, because
// that may have been the tombstone of an earlier one.
func continuation(data []byte, next model.Offset, minEpoch model.Epoch) (size, count int) {
	for {
		length, err := batch.Peek(data[size:])
		if err != nil || length > len(data)-size {
			return size, count
		}
		b := batch.Batch(data[size : size+length])
		compacted := b.BaseOffset() != next || b.Count() <= b.LastOffsetDelta()
		if compacted || b.LeaderEpoch() < minEpoch {
			return size, count
		}
		next = b.NextOffset()
		size += length
		count++
	}
}
