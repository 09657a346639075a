package broker

import (
	"iter"
	"sync/atomic"

	"ottla.dev/ottla/internal/broker/tiered"
	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/model"
)

// A tiered partition has two start offsets. If offsets 0 to 999 have left the disk for the object store, its
// storage.Log starts at 1000, the local start, but clients must still see a log start offset of 0. That offset is in
// the partition's chain: the list of its remote segments, which leaders commit to a catalog in an internal topic.
//
// Package tier uploads the segments and loads the chains. This file holds each replica's copy of its chain, and derives
// the log start offset from it.

// remote is a replica's knowledge of the part of its log that is in the object store.
type remote struct {
	// chain is the latest committed chain that this replica has seen, or nil.
	chain atomic.Pointer[chain.Chain]
	// noChain is set once a lookup in the catalog has found no chain, for a partition whose topic is not tiered.
	noChain atomic.Bool
	// leaderStart is, on a follower, the log start offset that a leader has last reported.
	leaderStart atomic.Int64
}

// Partitions yields all partitions that have a replica on this node.
func (b *Broker) Partitions() iter.Seq[*Partition] { return b.partitions }

// ID returns the partition's topic ID and index.
func (p *Partition) ID() model.TopicIDPartition { return p.id() }

// TieringEnabled reports whether the partition's topic has remote.storage.enable=true.
func (p *Partition) TieringEnabled() bool { return p.Topic.Settings().RemoteStorage }

// Tiered reports whether a part of the log may be in the object store.
func (p *Partition) Tiered() bool { return p.TieringEnabled() || p.switchingOff() }

// Chain returns the committed chain as it was last loaded, or nil. It must not be modified.
func (p *Partition) Chain() *chain.Chain { return p.remote.chain.Load() }

// SetChain publishes a committed chain, unless a later version is known. Version 0 means that the partition has no
// chain.
func (p *Partition) SetChain(c chain.Chain) {
	if c.Version == 0 {
		p.remote.noChain.Store(!p.TieringEnabled())
		return
	}
	for {
		old := p.remote.chain.Load()
		if old != nil && old.Version > c.Version {
			return
		}
		if p.remote.chain.CompareAndSwap(old, &c) {
			// Parked fetches of remote offsets may be waiting for this chain.
			p.wakeConsumers()
			p.notifyWatchers() // the chain has the log start offset
			return
		}
	}
}

// StartKnown reports whether StartOffset is exact. A leader of a tiered partition knows it once it has
// committed the chain in its own epoch, and a follower once it has loaded a chain.
func (p *Partition) StartKnown() bool {
	if !p.Tiered() {
		return true
	}
	c := p.Chain()
	role := p.Role()
	// Until a leader has committed the chain in its own epoch, an earlier leader can still change it.
	return c != nil && c.Version > 0 && (!role.Leading || c.LeaderEpoch == role.Epoch)
}

// StartOffset returns the log start offset, which for a tiered partition may be in the object store. Unless StartKnown
// is true, the result may be too low. That is the safe direction: a start that was too high would make followers delete
// records, and consumers skip them.
func (p *Partition) StartOffset() model.Offset {
	local := p.Log().StartOffset()
	if !p.Tiered() {
		return local
	}
	start := model.Offset(p.remote.leaderStart.Load())
	if c := p.Chain(); c != nil {
		start = max(start, c.Start)
	}
	return min(start, local)
}

// SetChains gives the broker the catalog of remote segments. It must be called before Load.
func (b *Broker) SetChains(c tiered.Chains) { b.store.Chains = c }
