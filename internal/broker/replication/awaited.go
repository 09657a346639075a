package replication

import (
	"time"

	"ottla.dev/ottla/internal/kafka/model"
)

// Awaited returns the followers that hold back the high watermark: those that it waits for and that
// lack records which the leader has flushed.
func (p *Leader) Awaited() (ids []model.NodeID) {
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

// Deserted reports whether the ISR has followers, and none of them has fetched after the given time.
func (p *Leader) ISRSilent(since time.Time) bool {
	silent := false
	for _, f := range p.followers {
		if !f.member {
			continue
		}
		if f.fetched.After(since) || f.caught.After(since) {
			return false
		}
		silent = true
	}
	return silent
}
