package remote

import (
	"errors"
	"fmt"

	"ottla.dev/ottla/internal/broker/tiered"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/sys/metric"
	"ottla.dev/ottla/internal/text/finding"
)

// A consumer whose remote records cannot be downloaded sees only a delay or an error code. This file gives the operator
// the cause, through health conditions, rate-limited log lines and metrics. The conditions are derived from the failed
// items in the cache, so they end by themselves when a download succeeds or the item expires.

// lastingFailures is the number of consecutive failures of an item from which they are reported as a condition. A
// single failure may be a read of an object that retention has just deleted, which no reader requests again.
const lastingFailures = 2

// Conditions returns the problems of the objects that readers have asked for within the last minute. It
// does no I/O.
func (r *Reader) Conditions() (found []finding.Finding) {
	r.mu.Lock()
	defer r.mu.Unlock()
	first := map[finding.Kind]*item{}
	for _, it := range r.items {
		if it.failures < lastingFailures {
			continue
		}
		kind := condition.RemoteReadsFailing
		if errors.Is(it.err, tiered.ErrRemoteLost) {
			kind = condition.RemoteDataLost
		}
		// Report one example of each kind. Taking the lowest key keeps the message stable despite the map's order.
		if other := first[kind]; other == nil || it.key.entry < other.key.entry {
			first[kind] = it
		}
	}
	for _, kind := range []finding.Kind{condition.RemoteDataLost, condition.RemoteReadsFailing} {
		if it := first[kind]; it != nil {
			found = append(found, condition.New(kind, fmt.Sprintf("%s: %v", it.subject(), it.err)))
		}
	}
	return found
}

// subject names the partition or the search that has requested the item, for messages.
func (it *item) subject() string {
	if it.owner.Topic == "" {
		return "search by timestamp"
	}
	return "partition " + it.owner.String()
}

// reportFailure counts and logs a failed download.
func (r *Reader) reportFailure(it *item) {
	r.failures.Add(1)
	r.failureLog.Do(func() {
		r.cfg.Log.Warn("cannot read from the object store; readers of these records wait",
			"for", it.subject(), "object", it.key.entry+it.key.suffix, "error", it.err)
	})
}

// reportDisk makes the cache avoid a directory for a while.
func (r *Reader) reportDisk(dir *dir, err error) {
	dir.markFailed()
	r.diskLog.Do(func() {
		r.cfg.Log.Warn("cannot use the disk for the cache of remote reads; using other disks or memory",
			"log_dir", dir.Path(), "error", err)
	})
}

func (r *Reader) registerMetrics() {
	if r.cfg.Metrics == nil {
		return
	}
	c := r.cfg.Metrics.NewCollector()
	downloaded := c.Counter("ottla_tier_read_bytes_total", "Bytes of records downloaded from the object store.")
	failures := c.Counter("ottla_tier_read_errors_total", "Reads from the object store that failed despite retries.")
	cached := c.Gauge("ottla_tier_cache_bytes", "Size of the cache of remote reads, on disk and in memory.", "medium")
	c.Register(func(s metric.Scrape) {
		r.mu.Lock()
		disk := r.disk.used
		memory := r.memory.used + r.metadata.used
		r.mu.Unlock()
		downloaded(s, float64(r.downloaded.Load()))
		failures(s, float64(r.failures.Load()))
		cached(s, float64(disk), "disk")
		cached(s, float64(memory), "memory")
	})
}
