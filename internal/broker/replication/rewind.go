package replication

import (
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// A mirror topic is a copy of a topic in another cluster, and sometimes has to give up its newest records, for example
// to return to a consistent checkpoint when a failover promotes it to an ordinary topic. The controller then stores an
// order (mirror.Rewind) such as "before leader epoch 5, remove the records from offset 50 on". The order stays in the
// metadata until all replicas have applied it.
//
// A replica must not apply the order twice. If it truncates to 50, gets offsets 50 to 79 from producers in epoch 5 and
// restarts, a second truncation would lose acknowledged records. No file records that an order was applied, so
// PlanRewind deduces that from the log. The broker calls it before a replica leads or follows.

// Replica is the state of a replica's log from which PlanRewind decides.
type Replica struct {
	Start, End model.Offset // of the local log
	Cleaned    model.Offset // compaction has removed nothing because of a record at or above this offset
	LastEpoch  model.Epoch  // of the last record, or model.NoEpoch
	// Applied means that this process has carried out the order before. A restart forgets that.
	Applied        bool
	Mirror, Tiered bool
}

// RewindStep is the change to a log that carries out an order.
type RewindStep int

// The steps for an order.
const (
	// Keep leaves the log as it is.
	Keep RewindStep = iota
	// Truncate removes the records from the order's offset on.
	Truncate
	// Restart empties the log, and moves it to the order's offset.
	Restart
	// CopyAgain means that the log cannot return to its state at the order's offset, and has to be copied from another
	// replica or from the source cluster. Either compaction has replaced earlier records by later records, or the
	// producer state at the offset was deleted with the local segments.
	CopyAgain
)

// PlanRewind returns the step with which a replica carries out an order.
func PlanRewind(order mirror.Rewind, r Replica) RewindStep {
	empty := r.Start == r.End
	switch {
	case r.LastEpoch >= order.Epoch, empty && r.Applied:
		// A replica applies the order before it accepts a record of the order's epoch, so such a record is proof.
		return Keep
	case empty && r.End > order.Offset && !r.Mirror:
		// Retention has deleted the records that would prove that the order was applied. But a promotion never rewinds
		// below the log start offset, so these offsets must have been used after the rewind. That does not hold for a
		// topic that is still a mirror, which loses nothing by returning to the order's offset once more.
		return Keep
	case order.Restart:
		return Restart
	case r.End <= order.Offset:
		return Keep
	case r.Start > order.Offset && !r.Tiered:
		// All records are above the offset, and no earlier records exist in the object store.
		return Restart
	case max(r.Start, r.Cleaned) > order.Offset:
		return CopyAgain
	}
	return Truncate
}

// AllFetched reports whether every follower has fetched in this epoch, at an offset that agrees with the leader's log.
// A follower applies an order before it fetches, so the leader uses this to tell when the order can be removed.
func (p *Leader) AllFetched() bool {
	for i := range p.followers {
		if p.followers[i].offset == model.NoOffset {
			return false
		}
	}
	return true
}
