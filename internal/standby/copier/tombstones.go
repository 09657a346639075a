package copier

import (
	"time"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// This file deals with a copy that has been behind for delete.retention.ms, and so may lack tombstones or markers. A
// later copy stops. With a short retention no first copy would ever end, so that one gets a proof (proof.go).

func (p *partition) mayMiss(clock tombstoneClock, now time.Time) bool {
	retention := config.Span(p.local.Topic.Settings().DeleteRetentionMs, time.Millisecond)
	return mayCompact(p.local) && clock.mayMiss(retention, now)
}

// checkTombstones is called before offsets without records are copied, which the source had at the given time or later.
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

// deriveTombstoneClock finds out how fresh a log is that an earlier leader, or this cluster's producers, have filled.
func (p *partition) deriveTombstoneClock(saved Saved, now time.Time) {
	g := &p.progress
	// What the log lacks was written after its last record.
	last, _ := p.local.Log().LastTimestamp()
	g.clock = tombstoneClock{since: time.UnixMilli(last)}
	if saved.End > p.local.StartOffset() {
		if saved.End <= p.end {
			g.clock.since = later(g.clock.since, saved.Time)
		}
		return
	}
	// No checkpoint has any of its records. Those that were copied have been read since this time.
	first := tombstoneClock{since: later(p.topic.Since, saved.Time), isFirstCopy: true}
	if p.holes.exist() && p.mayMiss(first, now) { // the earlier leader may have owed it
		p.requireHoleCheck()
	}
	if !p.topic.Adopted {
		g.clock = first
	}
}
