package copier

import (
	"fmt"
	"time"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
)

// recently is how long the end of a source's log counts as known.
const sourceEndMaxAge = 10 * time.Second

// Unknown is a Report's Unstable until the leader has seen a stop, and has read its log for it.
const Unknown = -1

// Holes is what a leader knows about the holes from a Report's HolesFrom on.
type Holes int8

// The values are sent between brokers.
const (
	HolesKnown   Holes = iota + 1 // it has copied or found one there, if it has a doubt
	HolesPending                  // it is new, and still looks for one
	HolesUnknown                  // it has given up looking
)

// Report is the state of the copy of a partition.
type Report struct {
	ID          model.TopicIDPartition `json:"id"`
	LeaderEpoch model.Epoch            `json:"leader_epoch"`
	Start       model.Offset           `json:"start"`
	Stable      model.Offset           `json:"stable"`
	High        model.Offset           `json:"high"`
	End         model.Offset           `json:"end"`
	// Position is the source's position at High. Its epoch is fetch.NoEpoch if that is unknown.
	Position fetch.Position `json:"position"`
	// SourceEnd is model.NoOffset unless the source has responded recently.
	SourceEnd model.Offset `json:"source_end"`
	// ValidFrom is the lowest end of a checkpoint that this log can complete. Up to an earlier one, it lacks records
	// that the source had then, but has compacted or deleted since.
	ValidFrom model.Offset `json:"valid_from"`
	// HolesFrom is at or before the first offset that it lacks for that reason. Unbounded means that ValidFrom is
	// unknown for the offsets from there on.
	HolesFrom model.Offset `json:"doubt_from,omitempty"`
	Unbounded bool         `json:"unbounded,omitempty"`
	Holes     Holes        `json:"holes,omitempty"`
	// Unstable is how far below the Agreed of the stop a resync must rewind: to the start of the transactions that are
	// open there, or to model.NoOffset.
	Unstable int64 `json:"unstable,omitempty"`
	// Appended is when this leader has last copied records, or zero.
	Appended time.Time `json:"appended,omitzero"`
	// Validated means that the log has been compared with the source in this leader epoch. Nothing counts as copied
	// without it.
	Validated bool   `json:"validated"`
	Problem   string `json:"problem,omitempty"`
}

// MayLackKeysAt reports whether a log that is cut at an offset may have holes without the records that replaced them.
func (r Report) MayLackKeysAt(end model.Offset) bool {
	return r.HolesFrom < end && (r.Unbounded || end < r.ValidFrom)
}

// status is the part of a partition that other goroutines than its owner read.
type status struct {
	cursor    fetch.Cursor // at or beyond the log end, if validated
	validated bool
	unstable  int64
	problem   string
	appended  time.Time

	holesFrom, validFrom model.Offset
	isUnbounded          bool
	holes                Holes

	sourceEnd model.Offset
	seen      time.Time // when the source had that end
	// tail is the fetcher in whose session the partition is, or nil. Each of its responses confirms sourceEnd.
	tail *fetcher
}

// lastSeen returns the last time at which the source is known to have had sourceEnd.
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

// Reports returns the partitions of a standby that this broker leads, in no order. It does no I/O.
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
		if _, err := p.local.Lead(p.epoch); err == nil { // so the offsets are those of the epoch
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
	s := p.read()
	r.Position = fetch.At(int64(r.High))
	if s.validated {
		r.Position = s.cursor.PositionAt(int64(r.High))
	}
	r.Problem = s.problem
	if seen := s.lastSeen(); now.Sub(seen) < sourceEndMaxAge {
		r.SourceEnd = s.sourceEnd
	} else if s.validated && s.problem == "" {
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
