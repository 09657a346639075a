package broker

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/broker/repair"
	"ottla.dev/ottla/internal/kafka/model"
)

// A follower may replicate 5,000 partitions, of which three get records. Reading all 5,000 for each response would cost
// the leader more than the records do. So the leader's end of a fetch pipeline, Ottla's streaming form of replica
// fetches, registers a Watcher with each partition, and reads only the partitions that have notified it.
//
// This file is the partition's side of that, and package api has the pipeline. See docs/internals/replication.md.

// A Watcher is notified when a follower's read of a partition would have a new result. Unlike a Poll, it
// stays registered, so a fetch does no work for the partitions that have not changed.
type Watcher interface {
	// Changed is called with the partition's lock held, so it must not block or use the partition.
	// If urgent is false, the change can wait for the next response.
	Changed(urgent bool)
	// Hurry requests a response now for the changes that were reported as not urgent. It must not block.
	Hurry()
	// Heard returns the follower's ID and the time of its last request, which is zero if there was none. It must not
	// block.
	Heard() (follower model.NodeID, at time.Time)
}

// Watch registers w until Unwatch is called.
func (p *Partition) Watch(w Watcher) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.watchers = append(p.watchers, w)
}

// Unwatch ends the notifications of w.
func (p *Partition) Unwatch(w Watcher) {
	p.mu.Lock()
	defer p.mu.Unlock()
	// Keep the time of the pipeline's last request, which would otherwise be lost with the watcher.
	p.hearWatchersLocked()
	p.watchers = slices.DeleteFunc(p.watchers, func(have Watcher) bool { return have == w })
}

// hearWatchersLocked counts the latest request of each pipeline as a fetch of this partition. Pipelines skip idle
// partitions, so after an idle hour a follower would otherwise seem to have been silent for that hour.
func (p *Partition) hearWatchersLocked() {
	if p.lead == nil {
		return
	}
	for _, w := range p.watchers {
		p.lead.Heard(w.Heard())
	}
}

// notifyWatchers makes the next response to each follower read the partition.
func (p *Partition) notifyWatchers() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.notifyWatchersLocked(false)
}

func (p *Partition) notifyWatchersLocked(urgent bool) {
	for _, w := range p.watchers {
		w.Changed(urgent)
	}
}

// announceAppendLocked notifies the watchers of new records.
func (p *Partition) announceAppendLocked() {
	if len(p.watchers) == 0 {
		return
	}
	// The writer has more partitions to append to. Defer the response until its FlushJournals, so that writes which
	// arrive together share one response and one sync on the follower.
	if p.batching.Load() > 0 {
		p.notifyWatchersLocked(false)
		p.isrs.b.deferredWatchers.add(p.watchers)
	}
	// Check again, instead of using else. The write may belong to another goroutine, whose FlushJournals may have run
	// before the watchers were added.
	if p.batching.Load() == 0 {
		p.notifyWatchersLocked(true)
	}
}

// deferredWatchers holds the watchers that have new records, and that the next FlushJournals will hurry.
type deferredWatchers struct {
	any atomic.Bool // watchers is not empty; lets hurry skip the lock

	mu       sync.Mutex
	watchers []Watcher
	armed    bool // a timer will call expire
}

// maxWatcherDelay limits how long followers wait for a caller that is blocked before FlushJournals, for example
// by the roll of another partition's segment.
const maxWatcherDelay = 10 * time.Millisecond

func (u *deferredWatchers) add(watchers []Watcher) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.watchers = append(u.watchers, watchers...)
	u.any.Store(true)
	if !u.armed {
		u.armed = true
		time.AfterFunc(maxWatcherDelay, u.expire)
	}
}

func (u *deferredWatchers) expire() {
	u.mu.Lock()
	u.armed = false
	u.mu.Unlock()
	u.hurry()
}

func (u *deferredWatchers) hurry() {
	if !u.any.Load() {
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.any.Store(false)
	for _, w := range u.watchers {
		w.Hurry()
	}
	clear(u.watchers)
	u.watchers = u.watchers[:0]
}

// Confirm records that a follower has all records below r.Offset on its disk, without reading the log. An
// earlier Read in the leader epoch r.Epoch must have found that the follower's log does not diverge.
//
// If the result is idle, the call need not be repeated until the partition notifies the follower's Watcher.
func (p *Partition) Confirm(r *Read, now time.Time) (idle bool) {
	role, err := p.Lead(r.Epoch)
	if err != nil || role.Epoch != r.Epoch || r.Broker == repair.RestoreEpoch || p.mustRebuild(r, p.StartOffset()) {
		return false
	}
	return p.fetched(r, role, now)
}

// SentAll records that a follower is being sent the log up to its end, as the given read saw it. Once the follower
// acknowledges that offset, it counts as caught up as of now. Under steady load the log has always grown by then, so
// the follower would otherwise never seem caught up.
func (p *Partition) SentAll(follower model.NodeID, saw *Slice, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.lead != nil && p.role.Load().Epoch == saw.Role.Epoch {
		p.lead.SentAll(follower, saw.End, now)
	}
}
