package broker

import (
	"errors"
	"slices"
	"sync"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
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
			r.logger.Info("copied newer records from an incomplete replica",
				"partition", r.p.Name().String(), "source", source, "from", from, "end", end)
			return true, err
		}
	}
	return false, err
}

// extend appends the result of one fetch from the source. It never truncates, because the source's
// history is in doubt. The log rejects the batches once this node has seen an election after the given epoch.
func (r *repair) extend(log *storage.Log, source model.NodeID, epoch model.Epoch) error {
	end := log.EndOffset()
	lastEpoch, known := log.EpochOf(end - 1)
	if !known {
		if end > log.StartOffset() { // nothing could show that the logs have the same history
			return storage.ErrMisfit
		}
		lastEpoch = model.NoEpoch
	}
	rule := catchUpRule{maxEpoch: epoch, gaps: r.host.tombstonesKeptFor(r.p)}
	rule.minEpoch, _ = log.LatestEpoch()
	if err := r.verifyRest(source, end, rule); err != nil {
		return err
	}
	fetched, err := r.fetchPartition(source, end, lastEpoch)
	if err != nil {
		return err
	}
	count, err := rule.check(fetched.RecordBatches, end)
	if err != nil {
		return err
	}
	if err := r.p.noteCopy(log, fetched.RecordBatches, end, noEnd); err != nil {
		return err
	}
	follower := followed{p: r.p, epoch: epoch, fetchOffset: end}
	var written sync.WaitGroup
	follower.append(fetched.RecordBatches, make([]storage.Append, count), &written, false)
	written.Wait()
	r.p.follow(epoch, model.NoOffset, model.Offset(fetched.LogStartOffset)) // deleted records stay deleted
	return follower.err
}

// verifyRest returns an error unless the source's log can be copied from an offset to its end. A part
// of it could have the records of a transaction without their abort marker. The next call resumes
// where this one stopped.
func (r *repair) verifyRest(source model.NodeID, from model.Offset, rule catchUpRule) error {
	v, ok := r.copyable[source]
	if !ok || v.epoch != rule.maxEpoch || from < v.from || from > v.to {
		v = &verified{epoch: rule.maxEpoch, from: from, to: from}
		r.copyable[source] = v
	}
	for {
		data, err := r.fetch(source, v.to, model.NoEpoch)
		if err != nil || len(data) == 0 {
			return err
		}
		if _, err := rule.check(data, v.to); err != nil {
			return err
		}
		if v.to, err = checkBatches(data, v.to); err != nil {
			return err
		}
	}
}

// catchUpRule decides which batches a replica may copy from one that does not lead.
type catchUpRule struct {
	// minEpoch is the log's latest epoch. If the replica has led since its last record, later records of
	// older epochs were never committed.
	minEpoch model.Epoch
	// maxEpoch is the partition's leader epoch, as far as this node knows.
	maxEpoch model.Epoch
	// gaps is set if compaction cannot have removed a tombstone or marker that the replica needs.
	gaps bool
}

// check returns the number of whole batches in data, which was fetched at the given offset. It returns
// storage.ErrMisfit if any of them must not be copied.
func (rule catchUpRule) check(data []byte, from model.Offset) (count int, err error) {
	if !rule.gaps && hasGap(data, from) {
		return 0, storage.ErrMisfit
	}
	for b, err := range batch.All(data) {
		if err != nil {
			break
		}
		if epoch := b.LeaderEpoch(); epoch < rule.minEpoch || epoch > rule.maxEpoch {
			return 0, storage.ErrMisfit
		}
		count++
	}
	return count, nil
}
