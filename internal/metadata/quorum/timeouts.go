package quorum

import (
	"time"

	"go.etcd.io/raft/v3"
)

// This file maps Kafka's timeout properties to the quorum. An operator whose controllers are far apart may set
// controller.quorum.fetch.timeout.ms to 10 s, so that a short stall does not depose the leader. A failed election
// should still be repeated after the election timeout of 1 s.

// Timeouts lengthens the built-in timeouts of the connections to controllers, for slow links. A value below the
// built-in timeout, such as zero, has no effect.
type Timeouts struct {
	Connect time.Duration // socket.connection.setup.timeout.ms
	Request time.Duration // controller.quorum.request.timeout.ms
	Forward time.Duration // controller.socket.timeout.ms
	Fetch   time.Duration // controller.quorum.fetch.timeout.ms
	Backoff time.Duration // controller.quorum.retry.backoff.ms
}

// leaderTimeout is how long a voter tolerates silence from a known leader.
func (c *Config) leaderTimeout() time.Duration { return max(c.ElectionTimeout, c.FetchTimeout) }

// tickInterval returns the length of a Raft tick. Raft has one timeout where Kafka has two, so ticks
// follow the fetch timeout while there is a leader, and the election timeout while there is none.
func (q *Quorum) tickInterval() time.Duration {
	if q.core.lead == raft.None {
		return q.cfg.ElectionTimeout / electionTicks
	}
	return q.cfg.leaderTimeout() / electionTicks
}
