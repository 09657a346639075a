package copier

import (
	"fmt"
	"time"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/gap"
)

// This file reports how far each partition has been copied. The broker that coordinates standbys polls the reports of
// all brokers, for the status, and to decide whether this cluster has all records of a checkpoint, a state of the
// source to which a failover can return.
//
// The high watermark alone does not show that. A new leader's log may reach offset 100 with records that the source has
// lost (see Validated). Or it may have holes: offsets that the source had compacted away in favor of records beyond 100
// (see ValidFrom).

// sourceEndMaxAge is how long after the source's last response its high watermark counts as known.
const sourceEndMaxAge = 10 * time.Second

// Unknown is the value of Report.Unstable until the partition is stopped and its leader has found the open
// transactions.
const Unknown = -1

// Holes describes whether a leader has examined its log for holes, from Report.HolesFrom on.
type Holes int8

// The values are sent between brokers, so they must not change.
const (
	HolesKnown   Holes = iota + 1 // if the report has a range of holes, the leader has seen a hole in it
	HolesPending                  // the leader is new, and is still scanning its log
	HolesUnknown                  // the scan has failed or timed out
)

// Report is the state of the copy of a partition.
type Report struct {
	ID          model.TopicIDPartition `json:"id"`
	LeaderEpoch model.Epoch            `json:"leader_epoch"`
	Start       model.Offset           `json:"start"`
	Stable      model.Offset           `json:"stable"`
	High        model.Offset           `json:"high"`
	End         model.Offset           `json:"end"`
	// Position is High with the source's leader epoch at that offset. The epoch is fetch.NoEpoch if it is unknown.
	Position fetch.Position `json:"position"`
	// SourceEnd is the source's high watermark, or model.NoOffset if the source has not responded recently.
	SourceEnd model.Offset `json:"source_end"`
	// Skipped counts the offsets from High to SourceEnd that the source has skipped in a restore or a failover.
	Skipped int64 `json:"skipped,omitempty"`
	// ValidFrom is the lowest offset at which a checkpoint of this log may end. Truncated to a lower offset, the log
	// would lack records that the source had at that point, but compacted or deleted before they were copied.
	ValidFrom model.Offset `json:"valid_from"`
	// HolesFrom is at or before the first offset whose record is missing for that reason. Unbounded means that
	// ValidFrom is not known yet for these holes.
	HolesFrom model.Offset `json:"doubt_from,omitempty"`
	Unbounded bool         `json:"unbounded,omitempty"`
	Holes     Holes        `json:"holes,omitempty"`
	// Unstable is set for a stopped partition. mirror.Stop.Agreed is the offset below which its log equals the
	// source's, and `ottla standby resync` truncates the log to Agreed minus Unstable. That is the start of the
	// transactions that are open at Agreed, or model.NoOffset to copy everything again.
	Unstable int64 `json:"unstable,omitempty"`
	// Appended is when this leader has last copied records, or zero.
	Appended time.Time `json:"appended,omitzero"`
	// Validated means that the log has been compared with the source in this leader epoch. Nothing counts as copied
	// without it.
	Validated bool   `json:"validated"`
	Problem   string `json:"problem,omitempty"`
	// Permanent means that retries are known not to end Problem.
	Permanent bool `json:"permanent,omitempty"`
}

// MayLackKeysAt reports whether the log, truncated to end, may have holes without the records that replaced them.
func (r Report) MayLackKeysAt(end model.Offset) bool {
	return r.HolesFrom < end && (r.Unbounded || end < r.ValidFrom)
}

// status is the part of a partition's state that any goroutine may read, under partition.mu.
type status struct {
	cursor    fetch.Cursor // at or beyond the log end, if validated
	validated bool
	unstable  int64
	problem   string
	permanent bool
	appended  time.Time

	holesFrom, validFrom model.Offset
	isUnbounded          bool
	holes                Holes

	sourceGaps gap.List
	sourceEnd  model.Offset
	seen       time.Time // when the source had that end
	// tail is the fetcher whose fetch session has the partition, or nil. A session omits unchanged partitions, so each
	// of its responses confirms sourceEnd, without an update of every idle partition.
	tail *fetcher
}

// lastSeen returns the latest time at which the source is known to have had sourceEnd.
func (s *status) lastSeen() time.Time {
	if s.tail == nil {
		return s.seen
	}
	return later(s.seen, s.tail.lastResponse())
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// Reports returns a report for each partition of a standby that this broker leads, in no order. It does no I/O.
func (c *Copier) Reports(standby string) (reports []Report) {
	c.mu.Lock()
	l := c.links[standby]
	c.mu.Unlock()
	if l == nil {
		return nil
	}
	now := time.Now()
	for _, p := range l.all() {
		r := p.report(now)
		// Check the leadership after reading the offsets, so that they are known to be from this epoch.
		if _, err := p.local.Lead(p.epoch); err == nil {
			reports = append(reports, r)
		}
	}
	return reports
}

func (p *partition) report(now time.Time) Report {
	r := Report{ID: p.local.ID(), LeaderEpoch: p.epoch, SourceEnd: model.NoOffset}
	r.Start = p.local.StartOffset()
	r.High = p.local.High()
	r.Stable = p.local.Log().LastStable(r.High)
	r.End = p.local.Log().EndOffset()
	// Read the status after the offsets. The fetcher publishes its cursor and its holes before it appends, so the
	// status then covers all records below High.
	s := p.readStatus()
	r.Position = fetch.At(int64(r.High))
	// During the comparison with the source, the cursor is before the log's end, and may not know the epoch at High.
	if s.validated {
		r.Position = s.cursor.PositionAt(int64(r.High))
	}
	r.Problem = s.problem
	r.Permanent = s.permanent
	if seen := s.lastSeen(); now.Sub(seen) < sourceEndMaxAge {
		r.SourceEnd = s.sourceEnd
		r.Skipped = int64(max(0, r.SourceEnd-r.High)) - s.sourceGaps.Count(int64(r.High), int64(r.SourceEnd))
	} else if s.validated && s.problem == "" {
		// A fetch that hangs has not caused an error yet.
		r.Problem = fmt.Sprintf("the source has not responded for %v", now.Sub(seen).Round(time.Second))
	}
	r.ValidFrom = s.validFrom
	r.HolesFrom = s.holesFrom
	r.Unbounded = s.isUnbounded
	r.Holes = s.holes
	r.Unstable = s.unstable
	r.Appended = s.appended
	r.Validated = s.validated
	return r
}
