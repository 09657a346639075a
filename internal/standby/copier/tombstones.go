package copier

import (
	"time"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// This file handles a copy of a compacted topic that has been behind for delete.retention.ms. Say the mirror has k=1,
// and is then disconnected for two days. The source deletes k, and a day later compaction removes the tombstone too.
// When the copy resumes, it sees only offsets without records, and would keep k for ever. Transaction markers expire in
// the same way.
//
// So a copy that meets such offsets after so long is stopped. The first copy of a topic is an exception: with a large
// topic and a short delete.retention.ms, it could never finish. It goes on, and is compared with the source once it has
// caught up (holecheck.go).

// mayMiss reports whether the source may have removed a tombstone or a marker since the clock was started.
func (p *partition) mayMiss(clock tombstoneClock, now time.Time) bool {
	retention := config.Span(p.local.Topic.Settings().DeleteRetentionMs, time.Millisecond)
	return mayCompact(p.local) && clock.mayMiss(retention, now)
}

// checkTombstones is called before offsets without records are copied, and returns an error if the copy must stop.
// asked is when their fetch was sent.
func (p *partition) checkTombstones(asked time.Time) error {
	switch {
	case !p.mayMiss(p.progress.clock, asked):
		return nil
	case p.progress.clock.isFirstCopy:
		p.requireHoleCheck()
		return nil
	}
	return newStop(mirror.Compacted, "the copy was behind for longer than delete.retention.ms, and the source "+
		"has compacted its log after offset %d, so it may have removed tombstones or markers", p.end)
}

// deriveTombstoneClock estimates since when a log has been behind, if this leader has not copied its records: an
// earlier leader has, or this cluster's producers wrote them before a failback.
//
// saved is the partition's entry in the last checkpoint, the latest state of the source that was copied completely. It
// is zero if there is none.
func (p *partition) deriveTombstoneClock(saved Saved, now time.Time) {
	g := &p.progress
	// Every record that the log lacks was written after the log's last record.
	last, _ := p.local.Log().LastTimestamp()
	g.clock = tombstoneClock{since: time.UnixMilli(last)}
	if saved.End > p.local.StartOffset() {
		// The last record of an idle topic can be very old. A log that reaches the checkpoint was still complete at the
		// checkpoint's time.
		if saved.End <= p.end {
			g.clock.since = later(g.clock.since, saved.Time)
		}
		return
	}
	// No checkpoint has any of the log's records, so this is a first copy. All copied records were fetched after the
	// topic became a mirror, and after a checkpoint without them.
	first := tombstoneClock{since: later(p.topic.Since, saved.Time), isFirstCopy: true}
	// The log has compacted offsets that are not accounted for yet. The earlier leader may have scheduled a comparison
	// for them, which it kept only in memory.
	if p.holes.exist() && p.mayMiss(first, now) {
		p.requireHoleCheck()
	}
	// After a failback, the log also has older records that were not fetched, so the timestamp stays the estimate.
	if !p.topic.Adopted {
		g.clock = first
	}
}
