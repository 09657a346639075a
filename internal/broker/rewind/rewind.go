// Package rewind truncates the replicas of a standby's topics to the offsets that the metadata orders.
//
// Say a standby cluster has copied a partition up to offset 120, but its last consistent checkpoint is at 100. A
// failover must remove offsets 100 to 119 from every replica, even if it is down at the time. The controller
// therefore stores a rewind order (mirror.Rewind) in the metadata, and raises the leader epoch. A resync and a failback
// use the same orders.
//
// While the order exists, each replica checks its log against it in every leader epoch, before it leads or fetches. So
// a log with a record of the order's epoch or a later epoch has already been rewound, and is not truncated again after
// a restart. Likewise, a follower that fetches has been rewound. When all followers have fetched, the leader asks the
// controller to remove the order (report.go).
//
// To run the main tests of this package:
//
//	go test ./internal/test/mirrored ./internal/standby
package rewind

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/broker/replication"
	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// Rewinder applies rewind orders to this node's replicas, and reports to the controller when an order is done.
type Rewinder struct {
	replica.Env

	Preparer     *replica.Preparer
	Disks        *replica.Disks
	Hosted       func(model.TopicIDPartition) (Replica, bool)
	ChangeMirror func(context.Context, mirror.Change) error

	states  replica.Table[state]
	rewinds replica.Preparations
	orders  pendingOrders
}

// Replica is what a rewind needs of a replica.
type Replica interface {
	replica.Follower

	// Mirror returns the topic's relation to another cluster.
	Mirror() mirror.Topic
	// RewindFloor returns the lowest offset to which the replica can rewind without being copied again.
	RewindFloor() model.Offset
	// StartKnown reports whether StartOffset is exact.
	StartKnown() bool
	// AllFetched reports whether the replica leads in an epoch, and every follower has fetched in that epoch.
	AllFetched(epoch model.Epoch) bool

	// ClampHigh moves the high watermark between the log's start and end offsets, unless the epoch is over.
	ClampHigh(epoch model.Epoch)
	// CopyFromScratch tells the replica fetcher that the log starts empty, and so cannot have missed a tombstone.
	CopyFromScratch()
}

// state is what the Rewinder knows about a replica that has been a mirror, or has had an order.
type state struct {
	order        atomic.Pointer[mirror.Rewind] // in the metadata, or nil
	appliedEpoch atomic.Int32                  // the epoch of the last order that this process has carried out
	limit        atomic.Int64                  // see SetLimit
}

// order returns the replica's rewind order, or nil.
func (rw *Rewinder) order(p replica.Replica) *mirror.Rewind {
	if s := rw.states.Find(p); s != nil {
		return s.order.Load()
	}
	return nil
}

// Pending reports whether the metadata has a rewind order for the replica.
func (rw *Rewinder) Pending(p replica.Replica) bool { return rw.order(p) != nil }

// AppliedAfter reports whether this process has carried out an order of a later epoch than the given one.
func (rw *Rewinder) AppliedAfter(p replica.Replica, epoch model.Epoch) bool {
	return model.Epoch(rw.states.Of(p).appliedEpoch.Load()) > max(epoch, 0)
}

func (rw *Rewinder) hasApplied(p Replica, order *mirror.Rewind) bool {
	return model.Epoch(rw.states.Of(p).appliedEpoch.Load()) >= order.Epoch
}

// errRewindAwaitsRepair delays the rewind of a log that has lost records. They may have been written after the order,
// and a truncation would hide their loss.
var errRewindAwaitsRepair = errors.New("the log must get its lost records back before it is rewound")

// NoteOrders copies the partition's rewind order from the image that is being applied. It returns the partition's
// handover, which records where the copy ended at a promotion, or nil. The caller holds Preparer.Applying.
func (rw *Rewinder) NoteOrders(p Replica) *mirror.Handover {
	stored := mirror.OfPartition(rw.Cluster.IncomingImage(), p.ID())
	if stored.Rewind != nil || rw.Pending(p) {
		rw.states.Of(p).order.Store(stored.Rewind)
	}
	return stored.Handover
}

// AwaitsRewind reports whether the replica must check its log against a rewind order before it takes a role. If so, it
// starts the rewind in the background, and the role is applied again afterwards. The caller holds Preparer.Applying.
func (rw *Rewinder) AwaitsRewind(p Replica, r *replica.Role) bool {
	// A running rewind may still truncate the log, so wait for it even if its order has been removed since.
	inProgress := rw.rewinds.Started(p, r.Epoch)
	if rw.rewinds.Finished(p, r.Epoch) || !rw.Pending(p) && !inProgress {
		return false
	}
	rw.Preparer.Prepare(p, &rw.rewinds, r.Epoch, replica.Work{
		What: "rewind its log",
		Try:  func() error { return rw.rewind(p, r) },
	})
	return true
}

// rewind makes one attempt to apply the partition's order, before the replica takes the role r.
func (rw *Rewinder) rewind(p Replica, r *replica.Role) error {
	log := p.Log()
	// Fence the appends of earlier epochs. A leader does that as a follower too, because its own epoch must begin at
	// the end of the rewound log.
	if err := log.SetFollowerEpoch(r.Epoch); err != nil {
		return err
	}
	order := rw.order(p)
	part, hosted := p.Assignment()
	// An order of a later epoch is left to the role that comes with it.
	if order == nil || !hosted || order.Epoch > r.Epoch {
		return nil
	}
	if replica.HasHoles(p) && !replica.Sole(p, part) {
		return errRewindAwaitsRepair
	}

	end := log.EndOffset()
	// A replica that was down may have missed several orders, and applies them oldest first.
	for _, o := range order.All() {
		step := replication.PlanRewind(o, rw.describeFor(p, &o))
		// Whether the log may be discarded depends on which replica is elected. The election starts a new epoch, which
		// repeats the check.
		if step == replication.CopyAgain && r.Leader == model.NoNode {
			return nil
		}
		if err := rw.takeStep(p, r, step, o.Offset); err != nil {
			return fmt.Errorf("rewinding the log to offset %d: %w", o.Offset, err)
		}
	}
	if log.EndOffset() != end {
		rw.Logger.Info("rewound the log", "partition", p.Name().String(), "from", end, "to", log.EndOffset())
	}
	p.ClampHigh(r.Epoch)
	rw.states.Of(p).appliedEpoch.Store(int32(order.Epoch))
	rw.Disks.CheckpointHighs(log.LogDir())
	return nil
}

// describeFor returns the facts about the local log from which replication.PlanRewind chooses a step.
func (rw *Rewinder) describeFor(p Replica, order *mirror.Rewind) replication.Replica {
	log := p.Log()
	return replication.Replica{
		Start:     log.StartOffset(),
		End:       log.EndOffset(),
		Cleaned:   log.CleanedOffset(),
		LastEpoch: replica.LastRecordEpoch(log),
		Applied:   rw.hasApplied(p, order),
		Mirror:    p.IsMirror(),
		Tiered:    p.Tiered(),
	}
}

func (rw *Rewinder) takeStep(p Replica, r *replica.Role, step replication.RewindStep, to model.Offset) error {
	switch step {
	case replication.Truncate:
		defer rw.Disks.AcquireSlot(p.Log().LogDir())()
		return p.Log().Truncate(r.Epoch, to, rewindCause(p))
	case replication.Restart:
		defer rw.Disks.AcquireSlot(p.Log().LogDir())()
		return p.Log().Restart(r.Epoch, to, rewindCause(p))
	case replication.CopyAgain:
		return rw.copyAgain(p, r, to)
	}
	return nil
}

// copyAgain handles a log that cannot return to its state at an offset, because compaction or local retention has
// passed it. It empties the log, which is then filled from another replica or from the source cluster.
func (rw *Rewinder) copyAgain(p Replica, r *replica.Role, to model.Offset) error {
	log := p.Log()
	isMirror := p.IsMirror()
	// A promoted partition has no source any more, so this log may be the best copy left (promoted.go).
	if !isMirror {
		found, err := rw.hasBetterReplica(p, r, to)
		if err != nil {
			return err
		}
		if !found {
			return rw.rewindInexactly(p, r, to)
		}
	}

	rw.Logger.Warn("copying the log again, because compaction or local retention has passed the offset of a rewind",
		"partition", p.Name().String(), "offset", to)
	start := min(to, p.StartOffset())
	// Mark the log as incomplete, so that it does not lead before it has the records again. A mirror's leader is
	// exempt, because it must lead to copy from the source.
	if r.Leader != p.Self() || !isMirror {
		if err := log.Repair().Refill(r.Epoch, log.StartOffset(), to); err != nil {
			return err
		}
	}
	p.CopyFromScratch()
	return log.Restart(r.Epoch, start, rewindCause(p))
}

// Rewound returns a chain, the list of a partition's remote segments, without the offsets that the pending rewind
// orders remove. now is in milliseconds since the Unix epoch.
func (rw *Rewinder) Rewound(p replica.Replica, c chain.Chain, now int64) chain.Chain {
	for _, order := range rw.order(p).All() {
		// A chain that was committed in the order's epoch or later has already been rewound.
		switch {
		case c.Version == 0 || c.LeaderEpoch >= order.Epoch:
		case order.Restart:
			c = c.Reset(order.Offset, now)
		default:
			c = c.Cut(order.Offset, now)
		}
	}
	return c
}

// rewindCause returns the cause for which a replica of a standby topic returns to an earlier offset.
func rewindCause(p Replica) destructive.Cause {
	if p.IsMirror() {
		return destructive.Rewind.Because("the source cluster lacks the records")
	}
	return destructive.Rewind.Because("the promotion ends before the records")
}

// SetLimit sets the Limit of a mirror's replica. It is 0 until the first call.
func (rw *Rewinder) SetLimit(p Replica, to model.Offset) { rw.states.Of(p).limit.Store(int64(to)) }

// Limit returns the lowest offset to which the replica may yet have to rewind.
func (rw *Rewinder) Limit(p Replica) model.Offset {
	// Load the state before the order. A promotion stores them in the opposite order, so a reader that sees the
	// promoted state also sees its rewind order.
	topic := p.Mirror()
	order := rw.order(p)
	switch {
	case order != nil && !rw.hasApplied(p, order), topic.State == mirror.ReadOnly, topic.Rehearsal:
		// A rewind is pending, or may follow when a read-only or rehearsed topic becomes a mirror. Keep everything.
		return 0
	case topic.State == mirror.Mirroring:
		return model.Offset(rw.states.Of(p).limit.Load())
	}
	return replica.NoEnd
}
