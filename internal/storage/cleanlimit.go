package storage

import (
	"context"
	"math"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

// A tombstone or a transaction marker gives earlier records their meaning. Each replica compacts on
// its own, and a follower copies from whichever replica leads. A replica may therefore remove a
// tombstone or a marker only when no replica still has the records that depend on it. That every
// replica has fetched it is not enough: a new replica could copy the old value from one leader, and
// then continue with another leader that has removed the tombstone.

// Replicas represents the other replicas of a log that is being compacted.
type Replicas interface {
	// CleanedOffset returns an offset below which all of them have compacted their logs, or
	// model.NoOffset if that is unknown.
	CleanedOffset(ctx context.Context) model.Offset
	// Held reports how many expired tombstones and markers a compaction has kept for their sake.
	Held(records int64)
}

// CleanedOffset returns the offset below which the log has been compacted: the log has no record
// that a record below this offset replaces or deletes. It returns model.NoOffset for an incomplete
// log, which may yet be restored from a replica that has such records.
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

// horizonSlack is how far a delete horizon may exceed the one that would be set now. A later horizon
// was set by a clock that was ahead, or with a longer delete.retention.ms, and is replaced.
const horizonSlack = 24 * time.Hour

// horizon returns the delete horizon for a batch that needs one.
func (r *rules) horizon() int64 {
	from := max(r.now, r.horizonFrom)
	if r.deleteRetention >= math.MaxInt64-from {
		return math.MaxInt64
	}
	return from + r.deleteRetention
}

// hasHorizon reports whether the batch has a plausible delete horizon.
func (r *rules) hasHorizon(b batch.Batch) bool {
	return b.HasHorizon() && b.BaseTimestamp()-horizonSlack.Milliseconds() <= r.horizon()
}

// expired reports whether the batch's delete horizon has passed.
func (r *rules) expired(b batch.Batch) bool { return b.HasHorizon() && b.BaseTimestamp() <= r.now }
