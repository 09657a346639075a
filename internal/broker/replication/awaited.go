package replication

import (
	"time"

	"ottla.dev/ottla/internal/kafka/model"
)

// This file has two queries with which the broker diagnoses a partition that makes no progress. Neither changes the
// Leader.

// Awaited returns the followers that hold back the high watermark, so that a report of slow writes can name them. A
// follower counts if it is in the ISR or about to join it, and lacks the first record above the high watermark.
func (p *Leader) Awaited() (ids []model.NodeID) {
	// Either everything is committed, or the leader's own disk is behind. No follower is to blame then.
	if p.local.Flushed <= p.high {
		return nil
	}
	for _, f := range p.followers {
		if (f.member || f.joining) && f.offset <= p.high {
			ids = append(ids, f.id)
		}
	}
	return ids
}

// ISRSilent reports whether the ISR has followers, and none of them has fetched after the given time. For a broker that
// cannot reach the controller, this is a sign that the followers have moved on to a new leader.
func (p *Leader) ISRSilent(since time.Time) bool {
	silent := false
	for _, f := range p.followers {
		if !f.member {
			continue
		}
		// caught covers a member that has had no chance to fetch yet: it is set to the start of the leader epoch.
		if f.fetched.After(since) || f.caught.After(since) {
			return false
		}
		silent = true
	}
	return silent
}
