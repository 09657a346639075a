package broker

import (
	"cmp"
	"sync"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/retry"
)

// Some replicas need slow work before they can take a new role. An uncleanly elected leader, for example, must ask the
// transaction coordinators about its open transactions. The goroutine that applies metadata cannot wait for that: it
// would delay all other partitions, and the coordinator may need the next metadata change in order to start.
//
// So the replica stays offline, a goroutine retries the work, and on success it applies the role again. This second
// attempt finds the work finished for the leader epoch, and goes on.

// preparation tracks one kind of such work on one partition. It holds the leader epochs for which the work was last
// started and finished, and is guarded by Broker.applying. The zero value counts as finished in epoch 0, in which a
// partition is new and needs no such work.
type preparation struct{ started, finished model.Epoch }

// preparatoryWork describes the work of a preparation. try makes one attempt, and must be safe to repeat.
type preparatoryWork struct {
	what     string        // completes "until it can" in a log message
	maxPause time.Duration // between attempts; 0 means maxBackoff
	try      func() error
}

// Work that keeps failing is logged after firstFailureLog, and then once in each failureLogInterval.
const (
	firstFailureLog    = 5 * time.Second
	failureLogInterval = time.Minute
)

// preparer runs the preparations of all partitions, each in its own goroutine.
type preparer struct {
	env

	applying    sync.Locker      // Broker.applying
	reapplyRole func(*Partition) // applies a partition's role again
}

// prepare starts the work for an epoch, unless it has been started. The work is retried until it succeeds or the epoch
// is over, and then the role is applied again. The caller holds Broker.applying.
func (pr *preparer) prepare(p *Partition, step *preparation, epoch model.Epoch, work preparatoryWork) {
	if step.started == epoch || pr.ctx.Err() != nil {
		return
	}
	step.started = epoch
	pr.tasks.Go(func() {
		if !pr.retryInEpoch(p, epoch, work) {
			return
		}
		pr.applying.Lock()
		// The work for a later epoch may have finished first.
		step.finished = max(step.finished, epoch)
		pr.applying.Unlock()
		pr.reapplyRole(p)
	})
}

// retryInEpoch reports whether the work has succeeded before the end of the epoch.
func (pr *preparer) retryInEpoch(p *Partition, epoch model.Epoch, work preparatoryWork) bool {
	defer p.prepareErr.Store(nil)
	logAt := time.Now().Add(firstFailureLog)
	backoff := retry.Backoff{First: minBackoff, Max: cmp.Or(work.maxPause, maxBackoff)}
	for {
		// The caller of prepare publishes the new role only afterwards, while it still holds the lock. Without the
		// lock, the first attempt could see the old epoch and give up.
		pr.applying.Lock()
		role := p.Role()
		pr.applying.Unlock()
		if role.Dead != nil || role.Epoch != epoch || pr.ctx.Err() != nil {
			return false
		}
		err := work.try()
		if err == nil {
			return true
		}
		// The health report shows this error as the reason why the partition is offline.
		p.prepareErr.Store(&err)
		if time.Now().After(logAt) {
			logAt = time.Now().Add(failureLogInterval)
			pr.logger.Error("the replica is offline until it can "+work.what,
				"partition", p.Name().String(), "error", err)
		}
		_ = backoff.Wait(pr.ctx)
	}
}
