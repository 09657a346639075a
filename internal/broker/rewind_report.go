package broker

import (
	"context"
	"sync"
	"time"

	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/sys/retry"
)

const (
	// maxRewindsPerReport is the number of partitions in one request to the controller.
	maxRewindsPerReport = 1000
	// rewindReportPause is how long no leader must have started before a report. Each one makes all brokers apply the roles
	// of its topics again, which delays the replicas that are not ready yet.
	rewindReportPause = 250 * time.Millisecond
)

// pendingOrders holds the partitions that this node leads while they have a mirror.Rewind. A goroutine runs only
// while there are any.
type pendingOrders struct {
	mu      sync.Mutex
	parts   map[*Partition]struct{}
	running bool
	added   bool // since the last round
}

// watchOrder has the controller remove a leader's order once all replicas have obeyed it.
func (rw *rewinder) watchOrder(p *Partition) {
	o := &rw.orders
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.parts == nil {
		o.parts = make(map[*Partition]struct{})
	}
	_, known := o.parts[p]
	o.added = o.added || !known
	o.parts[p] = struct{}{}
	if !o.running && rw.ctx.Err() == nil {
		o.running = true
		rw.tasks.Go(rw.reportDone)
	}
}

// reportDone polls, so that a follower's fetch need not look for orders. A report is repeated until the metadata
// shows its effect.
func (rw *rewinder) reportDone() {
	backoff := retry.Backoff{First: rewindReportPause, Max: maxBackoff}
	for backoff.Wait(rw.ctx) == nil {
		done, added, more := rw.orders.nextRound()
		if !more {
			return
		}
		if added {
			backoff.Reset()
		}
		if added || len(done) == 0 {
			continue
		}
		ctx, cancel := context.WithTimeout(rw.ctx, alterTimeout)
		if err := rw.host.ChangeMirror(ctx, mirror.Change{Obeyed: done}); err != nil {
			rw.logger.Debug("cannot report that rewinds are done; retrying", "partitions", len(done), "error", err)
		}
		cancel()
	}
}

// nextRound returns the partitions to report. Unless more is true, the caller must end.
func (o *pendingOrders) nextRound() (done []mirror.PartitionEpoch, added, more bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for p := range o.parts {
		order := p.rewinds.order.Load()
		role := p.Role()
		switch {
		case order == nil || !role.Leading:
			delete(o.parts, p)
		case len(done) < maxRewindsPerReport && order.Epoch <= role.Epoch && p.rewindDone(role):
			done = append(done, mirror.PartitionEpoch{TopicIDPartition: p.id(), LeaderEpoch: role.Epoch})
		}
	}
	added = o.added
	o.added = false
	o.running = len(o.parts) > 0
	return done, added, o.running
}

// rewindDone reports whether the followers, and the chain if there is one, have followed a leader into its epoch.
func (p *Partition) rewindDone(role *Role) bool {
	if !p.StartKnown() {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.lead != nil && p.Role().Epoch == role.Epoch && p.lead.AllFetched()
}
