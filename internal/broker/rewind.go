package broker

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker/replication"
	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/iolock"
)

// Say a standby cluster has copied a partition up to offset 120, but its last consistent checkpoint is at 100. A
// failover must remove offsets 100 to 119 from every replica, even if it is down at the time. The controller
// therefore stores a rewind order (mirror.Rewind) in the metadata, and raises the leader epoch. A resync and a failback
// use the same orders.
//
// While the order exists, each replica checks its log against it in every leader epoch, before it leads or fetches. So
// a log with a record of the order's epoch or a later epoch has already been rewound, and is not truncated again after
// a restart. Likewise, a follower that fetches has been rewound. When all followers have fetched, the leader asks the
// controller to remove the order (rewind_report.go).

// rewinder applies rewind orders to this node's replicas, and reports to the controller when an order is done.
type rewinder struct {
	env

	meta     metadataView
	host     rewindHost
	peers    peerCaller
	preparer *preparer

	dirs   map[*storage.LogDir]*dirRewinds // immutable, with an entry for each log directory
	orders pendingOrders
}

// rewindHost lists the other methods of Broker that a rewind calls.
type rewindHost interface {
	Peer(node model.NodeID) kmsg.Requestor
	ChangeMirror(ctx context.Context, change mirror.Change) error
	highWatermarks(dir *storage.LogDir) iter.Seq2[model.TopicPartition, model.Offset]
}

// rewinds is the state of one replica's rewinds.
type rewinds struct {
	preparation

	order        atomic.Pointer[mirror.Rewind] // in the metadata, or nil
	appliedEpoch atomic.Int32                  // the epoch of the last order that this process has carried out
	limit        atomic.Int64                  // see SetRewindLimit
}

func (r *rewinds) hasApplied(order *mirror.Rewind) bool {
	return model.Epoch(r.appliedEpoch.Load()) >= order.Epoch
}

// errRewindAwaitsRepair delays the rewind of a log that has lost records. They may have been written after the order,
// and a truncation would hide their loss.
var errRewindAwaitsRepair = errors.New("the log must get its lost records back before it is rewound")

// noteOrders copies the partition's rewind order from the image that is being applied. It returns the partition's
// handover, which records where the copy ended at a promotion, or nil. The caller holds Broker.applying.
func (rw *rewinder) noteOrders(p *Partition) *mirror.Handover {
	stored := mirror.OfPartition(rw.meta.incomingImage(), p.id())
	p.rewinds.order.Store(stored.Rewind)
	return stored.Handover
}

// awaitsRewind reports whether the replica must check its log against a rewind order before it takes a role. If so, it
// starts the rewind in the background, and the role is applied again afterwards. The caller holds Broker.applying.
func (rw *rewinder) awaitsRewind(p *Partition, r *Role) bool {
	// A running rewind may still truncate the log, so wait for it even if its order has been removed since.
	inProgress := p.rewinds.started == r.Epoch
	if p.rewinds.finished == r.Epoch || p.rewinds.order.Load() == nil && !inProgress {
		return false
	}
	rw.preparer.prepare(p, &p.rewinds.preparation, r.Epoch, preparatoryWork{
		what: "rewind its log",
		try:  func() error { return rw.rewind(p, r) },
	})
	return true
}

// rewind makes one attempt to apply the partition's order, before the replica takes the role r.
func (rw *rewinder) rewind(p *Partition, r *Role) error {
	log := p.Log()
	// Fence the appends of earlier epochs. A leader does that as a follower too, because its own epoch must begin at
	// the end of the rewound log.
	if err := log.SetFollowerEpoch(r.Epoch); err != nil {
		return err
	}
	order := p.rewinds.order.Load()
	part, hosted := rw.meta.current(p)
	// An order of a later epoch is left to the role that comes with it.
	if order == nil || !hosted || order.Epoch > r.Epoch {
		return nil
	}
	if p.hasHoles() && !p.sole(part) {
		return errRewindAwaitsRepair
	}

	end := log.EndOffset()
	// A replica that was down may have missed several orders, and applies them oldest first.
	for _, o := range order.All() {
		step := replication.PlanRewind(o, p.describeFor(&o))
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
		rw.logger.Info("rewound the log", "partition", p.Name().String(), "from", end, "to", log.EndOffset())
	}
	p.clampHigh(r.Epoch)
	p.rewinds.appliedEpoch.Store(int32(order.Epoch))
	rw.checkpointHighs(log.LogDir())
	return nil
}

// describeFor returns the facts about the local log from which replication.PlanRewind chooses a step.
func (p *Partition) describeFor(order *mirror.Rewind) replication.Replica {
	log := p.Log()
	return replication.Replica{
		Start:     log.StartOffset(),
		End:       log.EndOffset(),
		Cleaned:   log.CleanedOffset(),
		LastEpoch: lastRecordEpoch(log),
		Applied:   p.rewinds.hasApplied(order),
		Mirror:    p.Topic.isMirror(),
		Tiered:    p.Tiered(),
	}
}

func (rw *rewinder) takeStep(p *Partition, r *Role, step replication.RewindStep, to model.Offset) error {
	switch step {
	case replication.Truncate:
		defer rw.dirs[p.Log().LogDir()].acquireSlot()()
		return p.Log().Truncate(r.Epoch, to, p.rewindCause())
	case replication.Restart:
		defer rw.dirs[p.Log().LogDir()].acquireSlot()()
		return p.Log().Restart(r.Epoch, to, p.rewindCause())
	case replication.CopyAgain:
		return rw.copyAgain(p, r, to)
	}
	return nil
}

// copyAgain handles a log that cannot return to its state at an offset, because compaction or local retention has
// passed it. It empties the log, which is then filled from another replica or from the source cluster.
func (rw *rewinder) copyAgain(p *Partition, r *Role, to model.Offset) error {
	log := p.Log()
	isMirror := p.Topic.isMirror()
	// A promoted partition has no source any more, so this log may be the best copy left (rewind_promoted.go).
	if !isMirror {
		found, err := rw.hasBetterReplica(p, r, to)
		if err != nil {
			return err
		}
		if !found {
			return rw.rewindInexactly(p, r, to)
		}
	}

	rw.logger.Warn("copying the log again, because compaction or local retention has passed the offset of a rewind",
		"partition", p.Name().String(), "offset", to)
	start := min(to, p.StartOffset())
	// Mark the log as incomplete, so that it does not lead before it has the records again. A mirror's leader is
	// exempt, because it must lead to copy from the source.
	if r.Leader != p.self || !isMirror {
		if err := log.Repair().Refill(r.Epoch, log.StartOffset(), to); err != nil {
			return err
		}
	}
	p.behindSince.Store(fromScratch)
	return log.Restart(r.Epoch, start, p.rewindCause())
}

// clampHigh moves the high watermark between the log's start and end offsets, unless the epoch is over.
func (p *Partition) clampHigh(epoch model.Epoch) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.lead == nil && p.Role().Epoch == epoch {
		p.high.Store(int64(min(max(p.High(), p.Log().StartOffset()), p.Log().EndOffset())))
	}
}

// diskSlots limits how many logs of a directory are truncated, or skip offsets, at the same time. A failover does that
// to all partitions at once. Each operation occupies a thread while it waits for the disk, and Go ends a process that
// has 10,000 threads.
const diskSlots = 256

// dirRewinds is the state that the concurrent rewinds in a log directory share.
type dirRewinds struct {
	slots chan struct{} // a semaphore

	begun atomic.Int64 // number of writes of the high watermark checkpoint
	mu    iolock.Mutex // held during such a write
}

func newDirRewinds(logDirs []*storage.LogDir) map[*storage.LogDir]*dirRewinds {
	dirs := make(map[*storage.LogDir]*dirRewinds)
	for _, dir := range logDirs {
		dirs[dir] = &dirRewinds{slots: make(chan struct{}, diskSlots)}
	}
	return dirs
}

// acquireSlot waits for one of the directory's diskSlots.
func (d *dirRewinds) acquireSlot() (release func()) {
	d.slots <- struct{}{}
	return func() { <-d.slots }
}

// checkpointHighs saves the high watermarks of a log directory. If a crash brought back a high watermark from before a
// rewind, new records at the same offsets would count as committed.
func (rw *rewinder) checkpointHighs(f *storage.LogDir) {
	c := rw.dirs[f]
	before := c.begun.Load()
	c.mu.Lock()
	defer c.mu.Unlock()
	// Concurrent rewinds share a write. If another write has begun and ended since this call, it has saved this
	// caller's high watermark too.
	if !c.begun.CompareAndSwap(before, before+1) {
		return
	}
	if err := f.CheckpointHighWatermarks(rw.host.highWatermarks(f)); err != nil { // a full disk must not stop a failover
		rw.logger.Warn("cannot checkpoint high watermarks", "log_dir", f.Path(), "error", err)
	}
}

// Rewound returns a chain, the list of a partition's remote segments, without the offsets that the pending rewind
// orders remove. now is in milliseconds since the Unix epoch.
func (p *Partition) Rewound(c chain.Chain, now int64) chain.Chain {
	for _, order := range p.rewinds.order.Load().All() {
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
