package replication

import (
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// Replica is what decides how a replica obeys a mirror.Rewind. Nothing records that it has, so that is derived from
// its log.
type Replica struct {
	Start, End model.Offset // of the local log
	Cleaned    model.Offset // compaction has not passed it
	LastEpoch  model.Epoch  // of the last record, or model.NoEpoch
	// Obeyed means that this process has carried out the order before.
	Applied        bool
	Mirror, Tiered bool
}

// RewindStep is what a log needs for an order.
type RewindStep int

// The steps for an order.
const (
	// Keep leaves the log as it is.
	Keep RewindStep = iota
	// Truncate removes the records from the order's offset on.
	Truncate
	// Restart empties the log, and moves it to the order's offset.
	Restart
	// CopyAgain means that the log cannot return to its state at the offset: compaction has replaced earlier records
	// by later ones, or the state of the producers has gone with the local segments.
	CopyAgain
)

// PlanRewind returns the step with which a replica obeys an order.
func PlanRewind(order mirror.Rewind, r Replica) RewindStep {
	empty := r.Start == r.End
	switch {
	case r.LastEpoch >= order.Epoch, empty && r.Applied:
		return Keep
	case empty && r.End > order.Offset && !r.Mirror:
		// Retention has removed the evidence. A promotion never rewinds below the log start, so these offsets have been
		// used since. A mirror's may be older, and it loses nothing by returning to the offset once more.
		return Keep
	case order.Restart:
		return Restart
	case r.End <= order.Offset:
		return Keep
	case r.Start > order.Offset && !r.Tiered:
		return Restart
	case max(r.Start, r.Cleaned) > order.Offset:
		return CopyAgain
	}
	return Truncate
}

// AllFetched reports whether every follower has fetched in this epoch, at an offset that agrees with the leader's log.
func (p *Leader) AllFetched() bool {
	for i := range p.followers {
		if p.followers[i].offset == model.NoOffset {
			return false
		}
	}
	return true
}
