package broker

import (
	"context"

	"ottla.dev/ottla/internal/broker/pin"
	"ottla.dev/ottla/internal/broker/replication"
	"ottla.dev/ottla/internal/kafka/model"
)

// A backup needs the end offsets of many partitions at one instant. Say it reads the end of orders, an application then
// writes an order and its payment, and the backup reads the end of payments. A restore would have a payment without its
// order.
//
// Package cut therefore freezes all partitions for about one round trip. A frozen leader acknowledges no new write and
// shows consumers no new record, so no client can act on a record above the cut. For a backup's restore point, the
// replica is also pinned: nothing may remove its records until they have been copied (package pin).

// Cut has the offsets of a leader at the moment of Freeze.
type Cut struct {
	// End is the end of the log. Every record that has been acknowledged or consumed is below it.
	End         model.Offset
	High        model.Offset
	Settled     bool // see Partition.Settled
	LeaderEpoch model.Epoch
}

// Frozen is one freeze of a partition. Several can be in effect at once.
type Frozen struct {
	Cut
	Partition *Partition
	lead      *replication.Leader // nil after Thaw; guarded by Partition.mu
}

// Freeze stops the high watermark and the acknowledgements until Thaw or the end of the leader epoch.
// Appends and replication go on. ok is false if this node is not the leader.
func (p *Partition) Freeze() (_ *Frozen, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.lead == nil {
		return nil, false
	}
	p.lead.Pause()
	at := Cut{
		End:         p.Log().EndOffset(),
		High:        p.High(),
		Settled:     p.lead.Settled(),
		LeaderEpoch: p.Role().Epoch,
	}
	return &Frozen{Cut: at, Partition: p, lead: p.lead}, true
}

// Thaw ends the freeze, and reports whether the freeze has lasted until now. It has not if the leader epoch has ended
// in between, or Thaw was called before.
func (f *Frozen) Thaw() bool {
	p := f.Partition
	p.mu.Lock()
	if p.lead == nil || p.lead != f.lead {
		p.mu.Unlock()
		return false
	}
	f.lead = nil
	p.wakeAndUnlock(p.lead.Resume())
	return true
}

// acknowledgedLocked returns the offset up to which a leader may acknowledge writes with acks=1.
func (p *Partition) acknowledgedLocked() model.Offset {
	// During a freeze, writes with acks=1 are held back together with the high watermark.
	if p.lead.Paused() {
		return p.lead.High()
	}
	return p.Log().FlushedOffset()
}

// Pin keeps compaction, retention and DeleteRecords from removing the replica's records; see pin.Set.Add.
func (p *Partition) Pin() *pin.Pin { return p.broker().pins.Add(asReplica{p}) }

// Pinned reports whether compaction and retention must leave the replica alone.
func (p *Partition) Pinned() bool { return p.broker().pins.Holds(asReplica{p}) }

// AwaitUnpinned waits for the release of the current pin, if there is one. It returns ErrTimeout if ctx
// ends first.
func (p *Partition) AwaitUnpinned(ctx context.Context) error {
	if !p.broker().pins.Await(ctx, asReplica{p}) {
		return ErrTimeout
	}
	return nil
}
