package copier

import (
	"time"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
)

// A hole is a range of offsets whose records compaction has removed. A copy with a hole is right only once it has the
// later records that replaced them. If the source loses those first, in an unclean election, its new leader can have
// the removed records again, and no comparison of the ends of the logs shows that. This file tracks the holes that wait
// for their later records. If the source may have lost any, a proof (proof.go) decides.

// A doubt describes the holes of a log whose later records it may still lack. Its zero value means that there are none.
type unresolvedHoles struct {
	// from is at or before the first of them.
	from model.Offset
	// since is a time at which the source had nothing that the log lacks.
	since time.Time
	// until is a high watermark of the source below which the later records are. If it is model.NoOffset, the next
	// response that needs no proof provides it.
	until model.Offset
	// epoch is that of the source's leader that had those records.
	epoch int32
	// canValidate means that the source's log has leader epochs, which the old message formats lack.
	canValidate bool
	// isConfirmed means that the leader to which the partition is assigned has those records too.
	isConfirmed bool
}

func (d *unresolvedHoles) exist() bool { return d.until != 0 }

// isUnbounded reports whether it is unknown what the holes wait for, as it is until a proof has ended.
func (d *unresolvedHoles) isUnbounded() bool { return d.until == model.NoOffset }

// noteHoles is called before the holes of a result are copied.
func (p *partition) noteHoles(r *fetch.Result) {
	if !p.holes.exist() {
		p.holes = unresolvedHoles{from: p.end, since: p.progress.clock.since, isConfirmed: true}
		p.publish(func(s *status) { s.holes = HolesKnown })
	}
	if !p.holes.isUnbounded() && int64(p.holes.until) < r.HighWatermark {
		p.awaitReplacements(r)
	}
}

// awaitReplacements makes the holes, and with them all checkpoints, wait for the records that the source had at a result.
func (p *partition) awaitReplacements(r *fetch.Result) {
	p.holes.until = max(model.Offset(r.HighWatermark), p.end)
	p.holes.epoch = p.via.leader.Epoch
	p.holes.canValidate = p.via.leader.Epoch != fetch.NoEpoch && r.Cursor.Position().Epoch != fetch.NoEpoch
	p.publishHoles()
}

// publishHoles is called after the offsets of a doubt have changed, except when its later records have been copied. The
// high watermark may not have reached those.
func (p *partition) publishHoles() {
	p.publish(func(s *status) {
		s.holesFrom = p.holes.from
		s.isUnbounded = p.holes.isUnbounded()
		if !s.isUnbounded { // after a loss this lowers it, since the source may never reach its former end again
			s.validFrom = p.holes.until
		}
	})
}

// resolveHoles is called after a result has been copied.
func (p *partition) resolveHoles(r *fetch.Result) {
	if p.holes.isUnbounded() && !p.holeCheck.isDue {
		p.awaitReplacements(r)
	}
	// From here on, a loss of the later records is one of copied records, which stops the copy.
	if !p.holes.isUnbounded() && p.end >= p.holes.until {
		p.holes = unresolvedHoles{}
	}
}
