package storage

import (
	"context"
	"math"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

// This file decides when compaction may remove a tombstone or a transaction marker. Its delete horizon, a time that an
// earlier compaction has stored in its batch, must have passed. In addition, no replica may still have the records that
// the tombstone deletes or that the marker commits or aborts.
//
// The second rule is needed because each replica compacts on its own. Say that replicas A and B both have k=1 and a
// later tombstone for k. A removes both, while B has not compacted yet. A new replica copies k=1 from leader B, and
// then the leadership moves to A. The new replica never receives the tombstone, and keeps k=1 for ever. So it is not
// enough that every replica has fetched a tombstone: every replica must have compacted past it.

// Replicas represents the other replicas of a log that is being compacted.
type Replicas interface {
	// CleanedOffset returns an offset below which all other replicas have compacted their logs, or model.NoOffset if
	// that is unknown.
	CleanedOffset(ctx context.Context) model.Offset
	// Held is called after a compaction with the number of expired tombstones and markers that were kept because of the
	// other replicas.
	Held(records int64)
}

// CleanedOffset returns the offset below which the log has been compacted. Every value that was overwritten or deleted
// by a record below this offset has been removed. It returns model.NoOffset for a log that has lost records, because a
// repair may copy such values back from another replica.
func (l *Log) CleanedOffset() model.Offset {
	if l.logDir == nil || l.usable() != nil || l.Loss() != nil {
		return model.NoOffset
	}
	return l.logDir.firstDirty(l)
}

// removalLimit restricts the removal of expired tombstones and markers. The zero value allows all.
type removalLimit struct {
	limited bool
	// tombstones and markers are the offsets below which each kind may be removed.
	tombstones, markers model.Offset
}

// newRemovalLimit returns the limit for a log that is compacted below own, and whose other replicas
// are compacted below others.
func newRemovalLimit(own, others model.Offset) removalLimit {
	limit := removalLimit{limited: true, tombstones: min(own, others), markers: model.NoOffset}
	// A marker expires once its transaction has no data left. Any record below own may have replaced
	// that data, so the other replicas must have compacted at least as far.
	if others >= own {
		limit.markers = own
	}
	return limit
}

// allows reports whether a marker, or the tombstones of a data batch, may be removed.
func (x removalLimit) allows(b batch.Batch) bool {
	if b.Control() {
		return !x.limited || b.LastOffset() < x.markers
	}
	return !x.limited || b.LastOffset() < x.tombstones
}

// horizonSlack is how much later a stored delete horizon may be than a horizon that is set now. A horizon beyond that
// was set by a clock that was ahead, or with a longer delete.retention.ms, and is replaced.
const horizonSlack = 24 * time.Hour

// horizon returns the delete horizon for a batch that needs one.
func (r *rules) horizon() int64 {
	from := max(r.now, r.horizonFrom)
	// An unlimited delete.retention.ms must not overflow into the past.
	if r.deleteRetention >= math.MaxInt64-from {
		return math.MaxInt64
	}
	return from + r.deleteRetention
}

// hasHorizon reports whether the batch has a plausible delete horizon.
func (r *rules) hasHorizon(b batch.Batch) bool {
	return b.HasHorizon() && b.BaseTimestamp()-horizonSlack.Milliseconds() <= r.horizon()
}

// expired reports whether the batch's delete horizon, which is stored in place of its base timestamp, has passed.
func (r *rules) expired(b batch.Batch) bool { return b.HasHorizon() && b.BaseTimestamp() <= r.now }
