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

// While a partition has a mirror.Rewind, each replica checks its log against it in every leader epoch, before it leads
// or fetches. So a record of the order's epoch or a later one proves that the log has obeyed, and a fetch proves it to
// the leader (obeyed.go).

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

// rewinds is a replica's state of the orders.
type rewinds struct {
	preparation

	order        atomic.Pointer[mirror.Rewind] // in the metadata, or nil
	appliedEpoch atomic.Int32                  // the epoch of the last order that this process has carried out
	limit        atomic.Int64                  // see SetRewindLimit
}

func (r *rewinds) hasApplied(order *mirror.Rewind) bool {
	return model.Epoch(r.appliedEpoch.Load()) >= order.Epoch
}

// errRewindAwaitsRepair keeps a truncation from hiding the loss of records that came after the order.
var errRewindAwaitsRepair = errors.New("the log must get its lost records back before it is rewound")

// noteOrders takes the partition's order from the image that is being applied, and returns its handover or nil. The
// caller holds b.applying.
func (rw *rewinder) noteOrders(p *Partition) *mirror.Handover {
	stored := mirror.OfPartition(rw.meta.incomingImage(), p.id())
	p.rewinds.order.Store(stored.Rewind)
	return stored.Handover
}

// awaitsRewind reports whether a replica must not act in a role yet. It then starts to obey the order, which applies
// the role again. The caller holds b.applying.
func (rw *rewinder) awaitsRewind(p *Partition, r *Role) bool {
	inProgress := p.rewinds.started == r.Epoch // its order may have been removed since
	if p.rewinds.finished == r.Epoch || p.rewinds.order.Load() == nil && !inProgress {
		return false
	}
	rw.preparer.prepare(p, &p.rewinds.preparation, r.Epoch, preparatoryWork{
		what: "rewind its log",
		try:  func() error { return rw.rewind(p, r) },
	})
	return true
}

// rewind makes one attempt to obey the partition's order before a role.
func (rw *rewinder) rewind(p *Partition, r *Role) error {
	log := p.Log()
	if err := log.SetFollowerEpoch(r.Epoch); err != nil { // also on a leader, whose epoch must begin at the new end
		return err
	}
	order := p.rewinds.order.Load()
	part, hosted := rw.meta.current(p)
	if order == nil || !hosted || order.Epoch > r.Epoch {
		return nil
	}
	if p.hasHoles() && !p.sole(part) {
		return errRewindAwaitsRepair
	}

	end := log.EndOffset()
	for _, o := range order.All() {
		step := replication.PlanRewind(o, p.describeFor(&o))
		if step == replication.CopyAgain && r.Leader == model.NoNode { // what to do depends on who is elected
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

func (p *Partition) describeFor(order *mirror.Rewind) replication.Replica {
	log := p.Log()
	r := replication.Replica{
		Start:     log.StartOffset(),
		End:       log.EndOffset(),
		Cleaned:   log.CleanedOffset(),
		LastEpoch: model.NoEpoch,
		Applied:   p.rewinds.hasApplied(order),
		Mirror:    p.Topic.isMirror(),
		Tiered:    p.Tiered(),
	}
	if last := log.EpochStarts(1); len(last) > 0 {
		r.LastEpoch = model.Epoch(last[0][0])
	}
	return r
}

func (rw *rewinder) takeStep(p *Partition, r *Role, step replication.RewindStep, to model.Offset) error {
	switch step {
	case replication.Truncate:
		defer rw.dirs[p.Log().LogDir()].acquireSlot()()
		return p.Log().Truncate(r.Epoch, to)
	case replication.Restart:
		defer rw.dirs[p.Log().LogDir()].acquireSlot()()
		return p.Log().Restart(r.Epoch, to)
	case replication.CopyAgain:
		return rw.copyAgain(p, r, to)
	}
	return nil
}

// copyAgain empties a log that cannot return to an offset, so that it is filled from another replica or the source.
func (rw *rewinder) copyAgain(p *Partition, r *Role, to model.Offset) error {
	log := p.Log()
	isMirror := p.Topic.isMirror()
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
	if r.Leader != p.self || !isMirror { // it must not lead before it has the records again
		if err := log.Repair().Refill(r.Epoch, log.StartOffset(), to); err != nil {
			return err
		}
	}
	p.behindSince.Store(fromScratch)
	return log.Restart(r.Epoch, start)
}

// clampHigh moves the high watermark into the log, unless the epoch is over.
func (p *Partition) clampHigh(epoch model.Epoch) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.lead == nil && p.Role().Epoch == epoch {
		p.high.Store(int64(min(max(p.High(), p.Log().StartOffset()), p.Log().EndOffset())))
	}
}

// diskSlots limits the truncations and gaps in a log directory. Each has a thread while it waits for the disk, and Go
// ends a process that has 10,000.
const diskSlots = 256

// dirRewinds is what the concurrent rewinds in a log directory share.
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

// acquireSlot waits until another log may be truncated, or get a gap.
func (d *dirRewinds) acquireSlot() (release func()) {
	d.slots <- struct{}{}
	return func() { <-d.slots }
}

// checkpointHighs saves the high watermarks of a log directory. After a crash, one from before a rewind would make
// new records count as committed.
func (rw *rewinder) checkpointHighs(f *storage.LogDir) {
	c := rw.dirs[f]
	before := c.begun.Load()
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.begun.CompareAndSwap(before, before+1) { // another write has begun and ended since the call
		return
	}
	if err := f.CheckpointHighWatermarks(rw.host.highWatermarks(f)); err != nil { // a full disk must not stop a failover
		rw.logger.Warn("cannot checkpoint high watermarks", "log_dir", f.Path(), "error", err)
	}
}

// Rewound returns a chain without what the partition's orders remove. now is in milliseconds since the Unix epoch.
func (p *Partition) Rewound(c chain.Chain, now int64) chain.Chain {
	for _, order := range p.rewinds.order.Load().All() {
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
