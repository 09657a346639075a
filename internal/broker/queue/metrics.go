package queue

import (
	"sync/atomic"

	"ottla.dev/ottla/internal/broker/delivery"
	"ottla.dev/ottla/internal/coord/share"
	"ottla.dev/ottla/internal/sys/metric"
)

// This file exports the broker's metrics for share groups. The counters are totals of the whole Service, so they
// outlive the share-partitions, which are discarded when they are idle. The gauges are computed during a scrape.

// counts holds the counters of all share-partitions.
type counts struct {
	acquired, accepted, released, rejected, renewed, expired, exhausted atomic.Int64

	letters, droppedLetters atomic.Int64
	writes, failedWrites    atomic.Int64
	rewinds                 atomic.Int64
}

// add adds a share-partition's counts to the totals, and resets them. The caller holds the share-partition's lock.
// Package delivery is pure, so it only counts in plain fields.
func (c *counts) add(s *delivery.Stats) {
	// add runs after every access to the state, including each empty fetch. Skip the shared counters then.
	if *s == (delivery.Stats{}) {
		return
	}
	c.acquired.Add(s.Acquired)
	c.accepted.Add(s.Accepted)
	c.released.Add(s.Released)
	c.rejected.Add(s.Rejected)
	c.renewed.Add(s.Renewed)
	c.expired.Add(s.Expired)
	c.exhausted.Add(s.Exhausted)
	*s = delivery.Stats{}
}

func (s *Service) registerMetrics() {
	t := s.cfg.Metrics.NewCollector()
	c := &s.counts
	records := t.Counter("ottla_share_records_total",
		"Number of records of share groups, by event: acquired, accepted, released, rejected, renewed, "+
			"expired (the lock timed out) or exhausted (the delivery limit was reached).", "event")
	letters := t.Counter("ottla_share_dead_letters_total",
		"Number of records for dead-letter topics, by result: written, or dropped because the group no longer has one.",
		"result")
	writes := t.Counter("ottla_share_state_writes_total",
		"Number of writes that this node sent to share coordinators, by result: ok or failed.", "result")
	rewinds := t.Counter("ottla_share_rewinds_total",
		"Number of times that this node's share coordinators rewound a share-partition because its log was truncated.")
	sessions := t.Gauge("ottla_share_sessions", "Number of open share sessions.")
	partitions := t.Gauge("ottla_share_partitions", "Number of share-partitions that this node has in memory.")
	locked := t.Gauge("ottla_share_records_acquired", "Number of records that members of share groups hold.")
	waiting := t.Gauge("ottla_share_records_waiting",
		"Number of records in flight that share groups do not get yet, by reason: backoff or delay.", "reason")
	t.Register(func(scrape metric.Scrape) {
		for event, n := range map[string]*atomic.Int64{
			"acquired": &c.acquired, "accepted": &c.accepted, "released": &c.released, "rejected": &c.rejected,
			"renewed": &c.renewed, "expired": &c.expired, "exhausted": &c.exhausted,
		} {
			records(scrape, float64(n.Load()), event)
		}
		letters(scrape, float64(c.letters.Load()), "written")
		letters(scrape, float64(c.droppedLetters.Load()), "dropped")
		writes(scrape, float64(c.writes.Load()), "ok")
		writes(scrape, float64(c.failedWrites.Load()), "failed")
		rewinds(scrape, float64(c.rewinds.Load()))
		s.mu.Lock()
		open := len(s.sessions)
		s.mu.Unlock()
		all := s.loaded()
		var held, retrying, delayed int64
		for _, p := range all {
			waits, _ := p.waits()
			retrying += waits.Retrying
			delayed += waits.Delayed
			p.mu.Lock()
			if p.state != nil { // nil while the share-partition is loading
				held += p.state.Count(share.Acquired)
			}
			p.mu.Unlock()
		}
		sessions(scrape, float64(open))
		partitions(scrape, float64(len(all)))
		locked(scrape, float64(held))
		waiting(scrape, float64(retrying), "backoff")
		waiting(scrape, float64(delayed), "delay")
	})
}
