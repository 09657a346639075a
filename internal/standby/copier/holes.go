package copier

import (
	"time"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
)

// This file tracks holes: offsets whose records the source had already compacted away when they were copied.
//
// Say the source had k=1 at offset 5 and k=2 at offset 900, and compaction has removed offset 5. A mirror that has
// copied up to offset 100 has no value of k at all, a state that the source never had. It is correct again only once it
// has the replacing record at 900. Until then the hole is unresolved, which has two consequences:
//
//   - No checkpoint or switch-over may end before the replacing records. Their offsets are unknown, but they are below
//     the source's high watermark at the time of the fetch, which the partition reports as Report.ValidFrom.
//   - An unclean election in the source can lose offset 900 and bring back offset 5. Both logs still agree at offset
//     100, so comparing their ends does not show that the mirror lacks k. A new leader of the source must therefore
//     show that it has the replacing records (epochs.go), or else a hole check compares the logs (holecheck.go).

// unresolvedHoles describes the holes of a log whose replacing records may not have been copied yet. The zero value
// means that there are none.
type unresolvedHoles struct {
	// from is at or before the first unresolved hole.
	from model.Offset
	// since is a time before the first hole at which the log had missed nothing. Once it is delete.retention.ms old, a
	// hole may have held a tombstone that has expired.
	since time.Time
	// until is a high watermark of the source, and all replacing records are below it. It is model.NoOffset if that
	// bound is unknown. The next response that arrives while no hole check is due then provides it.
	until model.Offset
	// epoch is the epoch of the source's leader that had the replacing records.
	epoch int32
	// canValidate means that the source's log has leader epochs, which the old message formats lack.
	canValidate bool
	// isConfirmed means that the leader from which the partition is now fetched is known to have the replacing records
	// too.
	isConfirmed bool
}

func (d *unresolvedHoles) exist() bool { return d.until != 0 }

// isUnbounded reports whether it is unknown how far the copy must get to resolve the holes. That is so until a due hole
// check has ended.
func (d *unresolvedHoles) isUnbounded() bool { return d.until == model.NoOffset }

// noteHoles records that a fetch result has holes. It must be called before the result is appended.
func (p *partition) noteHoles(r *fetch.Result) {
	if !p.holes.exist() {
		// The leader that has sent these holes has the replacing records, so it needs no confirmation.
		p.holes = unresolvedHoles{from: p.end, since: p.progress.clock.since, isConfirmed: true}
		p.publish(func(s *status) { s.holes = HolesKnown })
	}
	// The new holes may have been replaced by any record below this result's high watermark.
	if !p.holes.isUnbounded() && int64(p.holes.until) < r.HighWatermark {
		p.awaitReplacements(r)
	}
}

// awaitReplacements keeps the holes unresolved until the log reaches a result's high watermark. Checkpoints wait for
// that too.
func (p *partition) awaitReplacements(r *fetch.Result) {
	p.holes.until = max(model.Offset(r.HighWatermark), p.end)
	p.holes.epoch = p.fetchRoute.leader.Epoch
	p.holes.canValidate = p.fetchRoute.leader.Epoch != fetch.NoEpoch && r.Cursor.Position().Epoch != fetch.NoEpoch
	p.publishHoles()
}

// publishHoles makes a change of the holes' offsets visible in the partition's reports.
func (p *partition) publishHoles() {
	p.publish(func(s *status) {
		s.holesFrom = p.holes.from
		s.isUnbounded = p.holes.isUnbounded()
		// After a loss this lowers validFrom. That is intended, since the source may never reach its former end again.
		if !s.isUnbounded {
			s.validFrom = p.holes.until
		}
	})
}

// resolveHoles is called after a result has been copied. It forgets the holes once the log has their replacing records.
func (p *partition) resolveHoles(r *fetch.Result) {
	// No hole check is pending, so this result's high watermark provides the missing bound.
	if p.holes.isUnbounded() && !p.holeCheck.isDue {
		p.awaitReplacements(r)
	}
	// If the source loses the replacing records from here on, it loses copied records, which stops the copy anyway. The
	// published offsets stay, because the mirror's high watermark may not have reached the records yet.
	if !p.holes.isUnbounded() && p.end >= p.holes.until {
		p.holes = unresolvedHoles{}
	}
}
