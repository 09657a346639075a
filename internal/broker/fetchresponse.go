package broker

import (
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker/divergence"
	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/broker/replication"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
)

// After a follower has appended the records of a Fetch response (replicate.go), this file handles the rest of each
// partition's result. Usually that is a new high watermark. But a former leader may have offsets 90 to 99 that the new
// leader never got, and must truncate them. A replica that was down for a week may end below the leader's log start
// offset, and must restart its log there. Most other errors pause only the affected partition.

// finish processes the rest of a response after its records have been appended.
func (f *fetcher) finish(resp *kmsg.FetchResponse, ready map[model.TopicIDPartition]*followed) error {
	var failed error
	f.touched = f.touched[:0]
	for i := range resp.Topics {
		for j := range resp.Topics[i].Partitions {
			rp := &resp.Topics[i].Partitions[j]
			it := ready[model.TopicIDPartition{ID: resp.Topics[i].TopicID, Partition: rp.Partition}]
			if it == nil {
				continue
			}
			f.touched = append(f.touched, it)
			if err := f.applyPartition(it, rp); err != nil {
				failed = err
			}
		}
	}

	// The next request reports the new log start offsets to the leader, which then acknowledges
	// DeleteRecords. They must be durable first, or the records could reappear if all replicas lose
	// power.
	for _, logDir := range f.starts {
		if err := logDir.SaveStarts(); err != nil {
			f.b.cfg.Log.Warn("cannot checkpoint log start offsets; deleted records may reappear after a crash",
				"leader", f.leader, "error", err)
		}
	}
	f.starts = f.starts[:0]
	return failed
}

// applyPartition applies one partition's part of a response. It returns an error only if the connection
// must be closed.
func (f *fetcher) applyPartition(it *followed, rp *kmsg.FetchResponseTopicPartition) error {
	p := it.p
	err := it.err
	it.appliedAll = err == nil && !it.partial && rp.ErrorCode == 0 && rp.DivergingEpoch.EndOffset < 0
	// The leader's log start offset may be inside a batch, which then begins below the local log end offset.
	if errors.Is(err, storage.ErrOffset) && p.Log().EndOffset() <= model.Offset(rp.LogStartOffset) {
		err = it.restartAtBatch(rp.RecordBatches)
	}
	if err == nil {
		err = kerr.ErrorForCode(rp.ErrorCode)
	}

	again, _ := errors.AsType[*restart](err)
	switch {
	case err == nil && rp.DivergingEpoch.EndOffset >= 0:
		// The leader has sent the end of the last epoch that both logs may share (KIP-595).
		epoch := model.Epoch(rp.DivergingEpoch.Epoch)
		end := model.Offset(rp.DivergingEpoch.EndOffset)
		own, ownEnd := p.Log().EpochEnd(epoch)
		to := replication.TruncationOffset(epoch, end, own, ownEnd, p.Log().EndOffset())
		err = f.truncate(it, to, model.Offset(rp.LogStartOffset))
	case err == nil:
		f.followOffsets(it, rp)
		it.behind = model.Offset(rp.HighWatermark) > p.Log().EndOffset()
		if n := int64(len(rp.RecordBatches)); n > 0 {
			f.b.events.fetched.Add(n)
			if it.throttled() {
				f.b.inbound.record(n)
			}
			if f.addedByBalancer(it) {
				f.b.balanced.record(n)
			}
		}
		it.failures = 0
		return nil
	case errors.Is(err, storage.ErrFull):
		f.followOffsets(it, rp) // only a higher log start offset lets retention free space on a follower
	case errors.Is(err, kerr.IneligibleReplica):
		// The leader has accepted a loss of records, and the replicas must compare their skipped offsets (package
		// repair).
		f.b.repairer.DemandComparison(asReplica{p})
	case again != nil:
		err = f.discard(it, again.at, again.why)
	case errors.Is(err, ErrMovedToTier), errors.Is(err, kerr.OffsetMovedToTieredStorage):
		// The records are only in the object store, and a follower starts after them (tier_follower.go).
		err = f.seed(it)
	case errors.Is(err, kerr.OffsetOutOfRange):
		err = f.realign(it)
		// A Kafka error code or a fenced log concerns only this partition. Any other error makes the whole fetcher back
		// off.
		var e *kerr.Error
		if err != nil && !errors.As(err, &e) && !errors.Is(err, storage.ErrFenced) &&
			!errors.Is(err, divergence.ErrTailKept) {
			return err
		}
	}

	// A fenced or closed log is no failure of the fetch: the replica's role or its log has changed since the request.
	if err != nil && !errors.Is(err, storage.ErrFenced) && !errors.Is(err, storage.ErrClosed) {
		f.b.cfg.Log.Debug("replica fetch failed for a partition; backing off",
			"partition", p.Name().String(), "leader", f.leader, "error", err, "backoff", f.backoff(it.failures+1))
		f.pause(it)
	}
	return nil
}

// followOffsets applies the leader's high watermark and log start offset.
func (f *fetcher) followOffsets(it *followed, rp *kmsg.FetchResponseTopicPartition) {
	advanced := it.p.follow(it.epoch, model.Offset(rp.HighWatermark), model.Offset(rp.LogStartOffset))
	if dir := it.p.Log().LogDir(); advanced && !slices.Contains(f.starts, dir) {
		f.starts = append(f.starts, dir)
	}
}

// realign handles OFFSET_OUT_OF_RANGE. If the local log ends after the leader's log, realign
// truncates it. If the local log ends before the leader's log start offset, realign restarts it at
// that offset. It does the same for a replica that must be rebuilt (tier_switchoff.go).
func (f *fetcher) realign(it *followed) error {
	p := it.p
	end, err := p.leaderOffset(f.leader, it.epoch, replica.Latest)
	if err != nil {
		return err
	}
	if end < p.Log().EndOffset() {
		return f.truncate(it, end, model.NoOffset)
	}

	start, err := p.leaderOffset(f.leader, it.epoch, replica.Earliest)
	if err != nil {
		return err
	}
	if p.mayRebuild(start) {
		err = p.Log().Restart(it.epoch, start, destructive.CopiedAgain.Because("the topic is no longer tiered"))
		p.lowerHigh()
		return err
	}
	if start <= p.Log().EndOffset() {
		return nil // the fetch offset is in range by now
	}
	// Retention or DeleteRecords has passed this replica while it was away. It loses only records that were deleted.
	return p.Log().Restart(it.epoch, start, replica.FollowedStart())
}

// leaderOffset requests the leader's offset for replica.Latest or replica.Earliest.
func (p *Partition) leaderOffset(leader model.NodeID, epoch model.Epoch, which int64) (model.Offset, error) {
	// Use another connection. In a pipeline the caller is the goroutine that reads the fetcher's connection, so it
	// could never receive the response there.
	resp, err := p.broker().peers.call(leader, p.offsetRequest(epoch, which))
	if err != nil {
		return model.NoOffset, err
	}
	return listedOffset(resp)
}

// offsetRequest is a follower's ListOffsets request for one offset of the partition.
func (p *Partition) offsetRequest(epoch model.Epoch, which int64) kmsg.Request {
	req := kmsg.NewPtrListOffsetsRequest()
	req.SetVersion(7)
	req.ReplicaID = int32(p.self)
	t := kmsg.NewListOffsetsRequestTopic()
	t.Topic = p.Topic.Name
	rp := kmsg.NewListOffsetsRequestTopicPartition()
	rp.Partition = p.Index
	rp.CurrentLeaderEpoch = int32(epoch)
	rp.Timestamp = which
	t.Partitions = append(t.Partitions, rp)
	req.Topics = append(req.Topics, t)
	return req
}

// listedOffset returns the offset from the response to an offsetRequest.
func listedOffset(resp kmsg.Response) (model.Offset, error) {
	topics := resp.(*kmsg.ListOffsetsResponse).Topics
	if len(topics) != 1 || len(topics[0].Partitions) != 1 {
		return model.NoOffset, kerr.UnknownServerError
	}
	p := topics[0].Partitions[0]
	return model.Offset(p.Offset), kerr.ErrorForCode(p.ErrorCode)
}
