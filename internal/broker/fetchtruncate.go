package broker

import (
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker/divergence"
	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/defaults"
	"ottla.dev/ottla/internal/storage"
)

// restart is the reason why a follower must discard its log instead of appending a response's records, and the offset
// from which it then copies the leader's log.
type restart struct {
	at  model.Offset
	why string
}

func (r *restart) Error() string { return r.why }

// mustRestart returns a *restart or errNeedsSeed (tier_follower.go) if the follower's log cannot be continued with the
// records of a successful response, and otherwise nil.
func (f *fetcher) mustRestart(it *followed, rp *kmsg.FetchResponseTopicPartition) error {
	leaderStart := model.Offset(rp.LogStartOffset)
	switch log := it.p.Log(); {
	case f.missedTombstones(it.p, rp):
		return &restart{
			leaderStart, "the replica was away for longer than delete.retention.ms and may have missed tombstones",
		}
	case it.wantsSeed(model.Offset(rp.HighWatermark)):
		return errNeedsSeed
	// The check for diverging logs compares batches, so the remaining cases concern a log that has none.
	case log.StartOffset() < log.EndOffset():
	case startsTooLate(it.p, leaderStart):
		return &restart{leaderStart, "it is empty, and starts above the leader's"}
	case !it.begun && hidesLaterEpoch(log, rp.RecordBatches):
		return &restart{log.EndOffset(), "the deleted records have a later leader epoch than the leader's next record"}
	}
	return nil
}

// Say a follower of a compacted topic has k=1 and goes down. The leader gets a tombstone for k, and compaction removes
// k=1 and, after delete.retention.ms, the tombstone too. If the follower then just continued, it would keep k for ever.
//
// Normally the other replicas keep their tombstones for an absent replica (tombstones.go). But Apache Kafka does not,
// and no broker does for a replica that was reassigned away and later added again. And after any restart, the disk may
// have gone back to a time before tombstones that the others know this replica to have had. In these cases a returning
// follower discards its log and copies the leader's, if it may have missed a tombstone or a marker: its last record is
// older than delete.retention.ms, and the leader has compacted records that it lacks. Such a follower is below the high
// watermark, so no election relies on its log.

// Values of Partition.behindSince other than a timestamp.
const (
	notBehind = 0
	// fromScratch marks a replica that began to copy with an empty log. It never starts over, or a
	// copy that takes longer than delete.retention.ms would not end.
	fromScratch = math.MaxInt64
)

// missedTombstones reports whether the follower must discard its log instead of appending the
// records of a fetch response.
func (f *fetcher) missedTombstones(p *Partition, rp *kmsg.FetchResponseTopicPartition) bool {
	end := p.Log().EndOffset()
	if model.Offset(rp.HighWatermark) <= end {
		p.behindSince.Store(notBehind)
		p.caughtUp.Store(true)
		return false
	}
	s := p.Topic.Settings()
	if !s.Compact {
		return false
	}
	// Take the timestamp only once. The records that the follower appends while it catches up would make its absence
	// look shorter.
	if p.behindSince.Load() == notBehind {
		since := int64(fromScratch)
		if last, ok := p.Log().LastTimestamp(); ok {
			since = max(last, notBehind+1)
		}
		p.behindSince.Store(since)
	}
	away := f.b.cfg.Clock.Latest().UnixMilli() - p.behindSince.Load()
	kept := !p.Role().Unverified && f.b.tombstonesKeptFor(p)
	return away >= s.cleanup.DeleteRetentionMs && !kept && replica.HasGap(rp.RecordBatches, end, p.Erased())
}

// tombstonesKeptFor reports whether all other replicas have kept their tombstones for the local replica.
func (b *Broker) tombstonesKeptFor(p *Partition) bool {
	// The other brokers may support this now, but have been upgraded only while this node was down.
	if b.cfg.FirstRun && !p.caughtUp.Load() {
		return false
	}
	img := b.Image()
	part, ok := b.current(p)
	return ok && !contains(part.Adding, p.self) &&
		!slices.ContainsFunc(part.Replicas, func(id model.NodeID) bool {
			return id != p.self && !coordinatesCompaction(img, id)
		})
}

// hidesLaterEpoch reports whether the last deleted batch of an empty log has a later leader epoch than the fetched
// data. That happens after an unclean election: the check for diverging logs does not look below the log start
// offset, but recovery reads the whole segment and takes a decreasing epoch for corruption.
func hidesLaterEpoch(log *storage.Log, data []byte) bool {
	next, err := batch.First(data)
	return err == nil && log.LastStoredEpoch() > next.LeaderEpoch()
}

// startsTooLate reports whether the empty log of a returning follower starts above its leader's log. A leader that
// has lost the end of its log may have used the offsets in between for new records, and the follower has no batch by
// which to notice that.
func startsTooLate(p *Partition, leaderStart model.Offset) bool {
	return 0 <= leaderStart && leaderStart < p.Log().StartOffset() && !p.Tiered() && !contains(p.Role().ISR, p.self)
}

// mustStartEarlier is the leader's view of startsTooLate, which keeps such a follower out of the ISR. Apache Kafka
// would not restart its log.
func (p *Partition) mustStartEarlier(r *Read) bool {
	return r.Start == r.Offset && r.Start > p.Log().StartOffset() && !p.Tiered() && defaults.Adopted(p.isrs.b.Image())
}

// truncate removes the follower's records from an offset on. leaderStart is the leader's log start offset, or negative
// if it is unknown.
func (f *fetcher) truncate(it *followed, to, leaderStart model.Offset) error {
	log := it.p.Log()
	if !f.b.guard.MayTruncate(asReplica{it.p}, it.epoch, divergence.TailFrom(asReplica{it.p}, to)) {
		return divergence.ErrTailKept
	}
	// After a crash, the old high watermark would make the records that replace the truncated ones count as committed.
	if to < it.p.High() {
		defer f.b.disks.CheckpointHighs(log.LogDir())
	}
	// After an unclean election, the truncation can reach into the compacted part. Compaction may have removed a key's
	// earlier record in favor of a record that is now truncated. Only the leader still has the earlier record, so the
	// whole log is copied again.
	if it.p.Topic.Settings().Compact && log.StartOffset() < to && to < log.CleanedOffset() {
		start := log.StartOffset()
		if leaderStart >= 0 { // the leader may have missed a DeleteRecords that has put the local start inside a batch
			start = min(start, leaderStart)
		}
		return f.discard(it, start, "it has been compacted with records that the leader lacks")
	}
	if err := log.Truncate(it.epoch, to, it.p.truncationCause(to)); err != nil {
		return err
	}
	if log.EndOffset() > to { // retention has deleted the segment of that offset
		return f.discard(it, to, "it starts above the end of the leader's log")
	}
	it.p.lowerHigh()
	return nil
}

// discard empties the follower's log and restarts it at an offset. why is for the event.
func (f *fetcher) discard(it *followed, start model.Offset, why string) error {
	p := it.p
	if err := p.Log().Restart(it.epoch, start, destructive.CopiedAgain.Because(why)); err != nil {
		return err
	}
	p.behindSince.Store(fromScratch)
	p.lowerHigh()
	return nil
}
