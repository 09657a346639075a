package broker

import (
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/broker/replication"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
)

// quota limits the rate of replication, so that a reassignment which copies a large partition does not take the whole
// network from clients (KIP-73). It is a replication.Quota that is safe for concurrent use.
//
// One quota counts the bytes that this node sends as a leader, and another the bytes that it fetches as a follower.
// Both apply to the replicas that the topic config lists as throttled. They delay only replicas that are out of sync,
// because producers wait for the others. A third quota limits the reassignments of the controller's balancer.
type quota struct {
	bounded atomic.Bool // lock-free copy of q.Bounded for the hot path

	mu sync.Mutex
	q  *replication.Quota
}

func newQuota(s *config.Config) *quota {
	windows := s.Int(config.ReplicationQuotaWindowNum)
	size := s.Int(config.ReplicationQuotaWindowSizeSeconds)
	return &quota{q: replication.NewQuota(int(windows), time.Duration(size)*time.Second)}
}

func (q *quota) set(bytesPerSecond int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.q.Set(bytesPerSecond)
	q.bounded.Store(q.q.Bounded())
}

func (q *quota) exceeded(now time.Time) bool {
	if !q.bounded.Load() {
		return false
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.q.Exceeded(now)
}

func (q *quota) record(bytes int64) {
	if bytes <= 0 {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.q.Record(bytes, time.Now())
}

// rate returns the measured rate in bytes per second, for metrics.
func (q *quota) rate() float64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.q.Rate(time.Now())
}

// throttled is the set of a topic's partitions to which a quota applies on this node.
type throttled struct {
	all   bool
	parts map[int32]struct{}
}

// newThrottled parses leader.replication.throttled.replicas or
// follower.replication.throttled.replicas: "*", or partition:broker pairs, of which only this
// broker's are kept.
func newThrottled(list []string, self model.NodeID) (t throttled) {
	for _, e := range list {
		if e == "*" {
			return throttled{all: true}
		}
		part, id, _ := strings.Cut(e, ":")
		p, errP := strconv.ParseInt(part, 10, 32)
		b, errB := strconv.ParseInt(id, 10, 32)
		if errP != nil || errB != nil || model.NodeID(b) != self {
			continue // another broker's entry; malformed entries were rejected when the config was set
		}
		if t.parts == nil {
			t.parts = make(map[int32]struct{})
		}
		t.parts[int32(p)] = struct{}{}
	}
	return t
}

func (t *throttled) has(partition int32) bool {
	if t.all || t.parts == nil {
		return t.all
	}
	_, ok := t.parts[partition]
	return ok
}

// throttlesFollower reports whether a follower must wait for the leader's replication quota.
func (p *Partition) throttlesFollower(role *replica.Role, follower model.NodeID) bool {
	return p.outbound.bounded.Load() && !contains(role.ISR, follower) &&
		p.Topic.Settings().leaderThrottled.has(p.Index) && p.outbound.exceeded(time.Now())
}
