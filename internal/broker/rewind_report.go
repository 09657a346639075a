package broker

import (
	"context"
	"sync"
	"time"

	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/sys/retry"
)

// A standby's rewind order (rewind.go) must stay in the metadata until every replica has truncated its log. If the
// order were removed while one follower was down, that follower would never apply it. The partition's leader therefore
// watches its followers, and tells the controller when the order is done. A failover rewinds all mirrors at once, so
// many partitions share one report.

const (
	// maxRewindsPerReport is the number of partitions in one request to the controller.
	maxRewindsPerReport = 1000
	// rewindReportPause is how long no further partition must have been added before a report is sent. Each report
	// makes all brokers apply the roles of its topics again, which delays the replicas that are still rewinding.
	rewindReportPause = 250 * time.Millisecond
)

// pendingOrders holds the partitions that this node leads and that have a rewind order. A goroutine runs only while
// there are any.
type pendingOrders struct {
	mu      sync.Mutex
	parts   map[*Partition]struct{}
	running bool
	added   bool // a partition was added since the last round
}

// watchOrder starts to watch a partition that this node leads, so that its order is removed once all replicas have
// applied it.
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

// reportDone reports the completed rewinds until none is pending. It polls, so that serving a follower's fetch needs no
// check for orders. A report is repeated until the metadata no longer has the order.
func (rw *rewinder) reportDone() {
	backoff := retry.Backoff{First: rewindReportPause, Max: maxBackoff}
	for backoff.Wait(rw.ctx) == nil {
		done, added, more := rw.orders.nextRound()
		if !more {
			return
		}
		// More leaders are still starting, so postpone the report.
		if added {
			backoff.Reset()
		}
		if added || len(done) == 0 {
			continue
		}
		ctx, cancel := context.WithTimeout(rw.ctx, alterTimeout)
		if err := rw.host.ChangeMirror(ctx, mirror.Change{Rewound: done}); err != nil {
			rw.logger.Debug("cannot report that rewinds are done; retrying", "partitions", len(done), "error", err)
		}
		cancel()
	}
}

// nextRound returns the partitions whose rewind is done, and whether any partition was added since the last call. If
// more is false, nothing is pending and the goroutine must exit.
func (o *pendingOrders) nextRound() (done []mirror.PartitionEpoch, added, more bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for p := range o.parts {
		order := p.rewinds.order.Load()
		role := p.Role()
		switch {
		case order == nil || !role.Leading:
			// The controller has removed the order, or reporting it is now another leader's job.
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

// rewindDone reports whether every replica has applied the rewind. A follower truncates before it fetches in the new
// epoch, so one fetch from each is proof.
func (p *Partition) rewindDone(role *Role) bool {
	// The leader of a tiered partition must also have committed its shortened list of remote segments in this epoch.
	if !p.StartKnown() {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.lead != nil && p.Role().Epoch == role.Epoch && p.lead.AllFetched()
}
