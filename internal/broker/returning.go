package broker

import (
	"errors"
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

// The other replicas do not always keep tombstones for a replica that is away (tombstones.go).
// Apache Kafka and earlier versions of Ottla never do, and no broker does for a replica that was
// reassigned away and later added again. In those cases a returning follower discards its log and
// copies the leader's, if it may have missed a tombstone or a marker: its last record is older than
// delete.retention.ms, and the leader has compacted records that it lacks. Such a follower is below
// the high watermark, so no election relies on its log.

// errMissedTombstones means that a follower must discard its log.
var errMissedTombstones = errors.New("the leader may have removed tombstones that this replica lacks")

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
	if p.behindSince.Load() == notBehind {
		since := int64(fromScratch)
		if last, ok := p.Log().LastTimestamp(); ok {
			since = max(last, notBehind+1)
		}
		p.behindSince.Store(since)
	}
	away := f.b.cfg.Clock.Latest().UnixMilli() - p.behindSince.Load()
	return away >= s.cleanup.DeleteRetentionMs && !f.b.tombstonesKeptFor(p) && hasGap(rp.RecordBatches, end)
}

// tombstonesKeptFor reports whether all other replicas have kept their tombstones for this one.
func (b *Broker) tombstonesKeptFor(p *Partition) bool {
	if b.cfg.FirstRun && !p.caughtUp.Load() { // they may have been upgraded only while this node was down
		return false
	}
	img := b.Image()
	part, ok := b.current(p)
	return ok && !contains(part.Adding, p.self) &&
		!slices.ContainsFunc(part.Replicas, func(id model.NodeID) bool {
			return id != p.self && !coordinatesCompaction(img, id)
		})
}

// hasGap reports whether fetched batches lack any record from the offset next on.
func hasGap(data []byte, next model.Offset) bool {
	for b, err := range batch.All(data) {
		if err != nil {
			break
		}
		if b.BaseOffset() > next || b.Count() <= b.LastOffsetDelta() {
			return b.Check() == nil // a corrupt header proves nothing
		}
		next = b.NextOffset()
	}
	return false
}

// truncate removes the follower's records from an offset on. After an unclean election, compaction may have replaced
// earlier records with those, and only the leader still has them. leaderStart is negative if it is unknown.
func (f *fetcher) truncate(it *followed, to, leaderStart model.Offset) error {
	log := it.p.Log()
	if it.p.Topic.Settings().Compact && log.StartOffset() < to && to < log.CleanedOffset() {
		start := log.StartOffset()
		if leaderStart >= 0 { // the leader may have missed a DeleteRecords that has put the local start inside a batch
			start = min(start, leaderStart)
		}
		return f.discard(it, start, "it has been compacted with records that the leader lacks")
	}
	if err := log.Truncate(it.epoch, to); err != nil {
		return err
	}
	it.p.lowerHigh()
	return nil
}

// startOver discards the follower's log, so that it copies the leader's from the given offset.
func (f *fetcher) startOver(it *followed, leaderStart model.Offset) error {
	const why = "the replica was away for longer than delete.retention.ms and may have missed tombstones"
	return f.discard(it, leaderStart, why)
}

func (f *fetcher) discard(it *followed, start model.Offset, why string) error {
	p := it.p
	f.b.cfg.Log.Warn(
		"discarding a compacted log to copy it again, because "+why,
		"partition", p.Name().String(),
		"leader", f.leader,
		"end", p.Log().EndOffset(),
	)
	if err := p.Log().Restart(it.epoch, start); err != nil {
		return err
	}
	p.behindSince.Store(fromScratch)
	p.lowerHigh()
	return nil
}
