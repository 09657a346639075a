package broker

import (
	"time"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/controller"
)

// One replica fetcher serves many partitions. If the leader rejects one of them, the fetcher must neither retry it in a
// tight loop nor make the others wait. This file selects the partitions for the next request: it leaves out the
// partitions that are paused after a failure or held back by a replication quota.

// ready returns the partitions that can be fetched now, and the time at which the next paused
// partition becomes ready.
func (f *fetcher) ready(now time.Time) (ready map[model.TopicIDPartition]*followed, next time.Time) {
	overFollowerQuota := f.b.inbound.exceeded(now)
	overBalancerQuota := f.b.balanced.exceeded(now)
	// Usually nothing is left out, and the map need not be copied.
	if f.paused == 0 && !overFollowerQuota && !overBalancerQuota && !f.held {
		return f.have, next
	}

	// The last request may have had other partitions, so the next request must compare them all.
	f.all = true
	f.held = false
	ready = make(map[model.TopicIDPartition]*followed, len(f.have))
	for id, it := range f.have {
		if !it.after.IsZero() && !it.after.After(now) {
			f.paused--
			it.after = time.Time{}
			// The pause is over, but a fetch offset now would acknowledge records that are not synced.
			if _, ok := it.onDisk(); !ok {
				f.pause(it)
			}
		}
		if !it.after.IsZero() {
			next = sooner(next, it.after)
			continue
		}
		// A quota delays only a replica that is behind, so that an in-sync replica stays in the ISR.
		if it.behind && ((overFollowerQuota && it.throttled()) || (overBalancerQuota && f.addedByBalancer(it))) {
			f.held = true
			next = sooner(next, now.Add(throttledPause))
			continue
		}
		ready[id] = it
	}
	return ready, next
}

// pause suspends fetching a partition after a failure, for longer each time.
func (f *fetcher) pause(it *followed) {
	it.failures++
	it.after = time.Now().Add(f.backoff(it.failures))
	f.paused++
}

// throttledPause is how long a throttled partition waits before the quota is checked again.
const throttledPause = 100 * time.Millisecond

// sooner returns the earlier of two times. If a is the zero time, it counts as unset.
func sooner(a, b time.Time) time.Time {
	if a.IsZero() || b.Before(a) {
		return b
	}
	return a
}

// throttled reports whether the follower replication quota applies to the replica. A replica that
// has caught up is never delayed, so that it stays in the ISR.
func (it *followed) throttled() bool { return it.p.Topic.Settings().followerThrottled.has(it.p.Index) }

// addedByBalancer reports whether this replica is being added by a reassignment that the controller's balancer has
// started. ottla.rebalance.rate limits such replicas.
func (f *fetcher) addedByBalancer(it *followed) bool {
	if contains(it.p.Role().ISR, f.b.cfg.NodeID) {
		return false // the common case
	}
	img := f.b.Image()
	topic, ok := img.TopicByID(it.p.Topic.ID)
	if !ok {
		return false
	}
	part, ok := topic.Partition(it.p.Index)
	tp := model.TopicIDPartition{ID: topic.ID, Partition: it.p.Index}
	return ok && contains(part.Adding, f.b.cfg.NodeID) && controller.Balances(img, tp, part)
}

// maxWait returns how long a request may wait for data at the leader: replica.fetch.wait.max.ms,
// but no longer than until a paused partition becomes ready.
func (f *fetcher) maxWait(now, next time.Time) time.Duration {
	most := f.millis(config.ReplicaFetchWaitMaxMs)
	if next.IsZero() {
		return most
	}
	// The request counts in milliseconds, and with 0 the fetcher would spin until the pause ends.
	return min(most, max(time.Millisecond, next.Sub(now)))
}
