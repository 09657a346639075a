package rewind

import (
	"context"
	"sync"
	"time"

	"ottla.dev/ottla/internal/broker/replica"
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
	parts   map[Replica]struct{}
	running bool
	added   bool // a partition was added since the last round
}

// WatchOrder starts to watch a partition that this node leads, so that its order is removed once all replicas have
// applied it.
func (rw *Rewinder) WatchOrder(p Replica) {
	o := &rw.orders
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.parts == nil {
		o.parts = make(map[Replica]struct{})
	}
	_, known := o.parts[p]
	o.added = o.added || !known
	o.parts[p] = struct{}{}
	if !o.running && rw.Ctx.Err() == nil {
		o.running = true
		rw.Tasks.Go(rw.reportDone)
	}
}

// reportDone reports the completed rewinds until none is pending. It polls, so that serving a follower's fetch needs no
// check for orders. A report is repeated until the metadata no longer has the order.
func (rw *Rewinder) reportDone() {
	policy := retry.Policy{First: rewindReportPause, Max: replica.MaxBackoff, PauseFirst: true}
	for round := range policy.Loop(rw.Ctx) {
		done, added, more := rw.nextRound()
		if !more {
			return
		}
		// More leaders are still starting, so postpone the report.
		if added {
			round.Reset()
		}
		if added || len(done) == 0 {
			continue
		}
		ctx, cancel := context.WithTimeout(rw.Ctx, replica.ControllerTimeout)
		if err := rw.ChangeMirror(ctx, mirror.Change{Rewound: done}); err != nil {
			rw.Logger.Debug("cannot report that rewinds are done; retrying", "partitions", len(done), "error", err)
		}
		cancel()
	}
}

// nextRound returns the partitions whose rewind is done, and whether any partition was added since the last call. If
// more is false, nothing is pending and the goroutine must exit.
func (rw *Rewinder) nextRound() (done []mirror.PartitionEpoch, added, more bool) {
	o := &rw.orders
	o.mu.Lock()
	defer o.mu.Unlock()
	for p := range o.parts {
		order := rw.order(p)
		role := p.Role()
		switch {
		case order == nil || !role.Leading:
			// The controller has removed the order, or reporting it is now another leader's job.
			delete(o.parts, p)
		case len(done) < maxRewindsPerReport && order.Epoch <= role.Epoch && rewindDone(p, role):
			done = append(done, mirror.PartitionEpoch{TopicIDPartition: p.ID(), LeaderEpoch: role.Epoch})
		}
	}
	added = o.added
	o.added = false
	o.running = len(o.parts) > 0
	return done, added, o.running
}

// rewindDone reports whether every replica has applied the rewind. A follower truncates before it fetches in the new
// epoch, so one fetch from each is proof.
func rewindDone(p Replica, role *replica.Role) bool {
	// The leader of a tiered partition must also have committed its shortened list of remote segments in this epoch.
	return p.StartKnown() && p.AllFetched(role.Epoch)
}
