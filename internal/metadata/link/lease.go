package link

import (
	"math"
	"sync/atomic"
	"time"
)

// A Lease is the time until which a broker may trust its metadata enough to accept writes.
//
// Say a network partition separates a leader and all its followers from the controllers. They can still replicate, so
// the leader would acknowledge records forever. Meanwhile the controller may recreate the topic or elect another leader
// uncleanly, and the acknowledged records are lost. The broker therefore checks Expired for each write. Heartbeats
// extend a lease that is still running, as does evidence that the controller quorum is down. An expired lease is
// renewed only by evidence that the broker has all committed metadata (renew.go). See docs/internals/replication.md.
//
// A Lease is safe for concurrent use.
type Lease struct {
	term   time.Duration
	origin time.Time
	end    atomic.Int64 // as a time.Duration since origin, or unlimited
}

// unlimited is the end of a lease that has not started, or that the broker does not need.
const unlimited = math.MaxInt64

// NewLease returns a lease that lasts for term from each renewal. It is unlimited until the first renewal.
func NewLease(term time.Duration) *Lease {
	l := &Lease{term: term, origin: time.Now()}
	l.end.Store(unlimited)
	return l
}

// Expired reports whether the broker must reject writes. It reads the monotonic clock, because a process that was
// paused may handle a request before any timer has fired.
func (l *Lease) Expired() bool {
	end := l.end.Load()
	return end != unlimited && int64(time.Since(l.origin)) >= end
}

// left returns the time until the lease expires.
func (l *Lease) left() time.Duration { return time.Duration(l.end.Load()) - time.Since(l.origin) }

// renew makes the lease last for a term from asOf, when the broker's metadata was known to be current.
func (l *Lease) renew(asOf time.Time) {
	next := int64(asOf.Sub(l.origin) + l.term)
	// Several goroutines renew the lease, and older evidence must not shorten it.
	for {
		end := l.end.Load()
		if end != unlimited && end >= next || l.end.CompareAndSwap(end, next) {
			return
		}
	}
}

// extend is like renew, but leaves an expired lease expired. It is for evidence that does not show whether the broker
// has missed metadata changes, such as a successful heartbeat.
func (l *Lease) extend(asOf time.Time) {
	if !l.Expired() {
		l.renew(asOf)
	}
}

// waive makes the lease unlimited until its next renewal. It is for a node that is the only voter, and so cannot lose
// contact with the controller.
func (l *Lease) waive() { l.end.Store(unlimited) }
