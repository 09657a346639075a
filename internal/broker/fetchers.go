package broker

import (
	"hash/fnv"
	"sync"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/storage"
)

// fetchers assigns each followed partition to a replica fetcher. There are num.replica.fetchers of them for each pair
// of a leader and a local log directory.
//
// The log directory is part of the key because a fetcher waits for its appends. If one fetcher served two disks and one
// disk hung, the replicas on the healthy disk would fall out of their ISRs too. Each fetcher has its own connection,
// and a goroutine while it has partitions.
type fetchers struct {
	b     *Broker
	count int // num.replica.fetchers at startup

	mu       sync.Mutex
	byLeader map[source]*fetcher
	byPart   map[*Partition]*fetcher
}

// source identifies one fetcher.
type source struct {
	leader model.NodeID
	index  int // fetcher index, below num.replica.fetchers
	dir    *storage.LogDir
}

func newFetchers(b *Broker) fetchers {
	return fetchers{
		b: b, count: 1,
		byLeader: make(map[source]*fetcher), byPart: make(map[*Partition]*fetcher),
	}
}

// follow starts replicating the partition if another broker leads it, and stops otherwise. The
// metadata goroutine calls it after each role change.
func (fs *fetchers) follow(p *Partition) {
	role := p.role.Load()
	if role.Dead != nil || role.Leader == model.NoNode || role.Leader == fs.b.cfg.NodeID {
		fs.unfollow(p)
		return
	}
	fs.mu.Lock()
	defer fs.mu.Unlock()
	f := fs.byPart[p]
	// Keep the fetcher even if the log has moved to another directory. Only the fetcher knows a safe moment to give the
	// partition up (passOnMoved).
	if f != nil && f.leader == role.Leader {
		f.add(p, role.Epoch)
		return
	}
	fs.assignLocked(p, role.Leader, role.Epoch)
}

// assignLocked moves the partition to the fetcher for the given leader and its log directory.
func (fs *fetchers) assignLocked(p *Partition, leader model.NodeID, epoch model.Epoch) {
	if old := fs.byPart[p]; old != nil {
		old.remove(p)
	}
	to := source{leader: leader, index: fs.fetcherIndex(p), dir: p.Log().LogDir()}
	f := fs.byLeader[to]
	if f == nil {
		f = newFetcher(fs.b, to)
		fs.byLeader[to] = f
	}
	fs.byPart[p] = f
	f.add(p, epoch)
}

// passOnMoved reassigns the partitions whose logs have moved to another log directory. The fetcher calls it between two
// rounds, so that no log gets responses from two fetchers in one leader epoch.
func (f *fetcher) passOnMoved() {
	for _, it := range f.touched {
		f.passOnIfMoved(it)
	}
	// An idle partition can stay until it gets records, unless this fetcher's directory is stalled or full and would
	// hold the partition back.
	if f.impaired() {
		for _, it := range f.have {
			f.passOnIfMoved(it)
		}
	}
}

func (f *fetcher) passOnIfMoved(it *followed) {
	if it.p.Log().LogDir() == f.dir {
		return
	}
	fs := &f.b.fetchers
	fs.mu.Lock()
	defer fs.mu.Unlock()
	// A role change may have removed or reassigned the partition since the fetcher copied its list.
	f.mu.Lock()
	current := f.parts[it.p.id()] == it
	f.mu.Unlock()
	if current {
		fs.assignLocked(it.p, f.leader, it.epoch)
	}
}

// impaired reports whether the fetcher's log directory is reported as impaired.
func (f *fetcher) impaired() bool { return f.b.dirHealth[f.dir].impaired.Load() }

// unfollow stops replicating the partition. The log fences any append that is still in flight.
func (fs *fetchers) unfollow(p *Partition) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if f := fs.byPart[p]; f != nil {
		f.remove(p)
		delete(fs.byPart, p)
	}
}

// fetcherIndex distributes partitions over a leader's fetchers.
func (fs *fetchers) fetcherIndex(p *Partition) int {
	h := fnv.New32a()
	_, _ = h.Write(p.Topic.ID[:]) // never fails
	return int((h.Sum32() + uint32(p.Index)) % uint32(fs.count))
}

// changed interrupts the fetchers whose leader's registration has changed, since it may have a new
// address.
func (fs *fetchers) changed(d *image.Delta) {
	if len(d.Brokers) == 0 {
		return
	}
	fs.mu.Lock()
	defer fs.mu.Unlock()
	for s, f := range fs.byLeader {
		if _, ok := d.Brokers[s.leader]; ok {
			f.interrupt()
		}
	}
}
