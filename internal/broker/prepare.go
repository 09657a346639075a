package broker

import (
	"cmp"
	"sync"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/retry"
)

// preparation is work on a log that must precede a role, and that the metadata goroutine must not wait for. It has
// the leader epochs for which the work was last started and finished, and is guarded by Broker.applying. No such work
// is due in epoch 0.
type preparation struct{ started, finished model.Epoch }

// preparatoryWork is what a preparation does.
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
// is over, and then the role is applied again. The caller holds b.applying.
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
		pr.applying.Lock() // waits until the image with the role has been applied
		role := p.Role()
		pr.applying.Unlock()
		if role.Dead != nil || role.Epoch != epoch || pr.ctx.Err() != nil {
			return false
		}
		err := work.try()
		if err == nil {
			return true
		}
		p.prepareErr.Store(&err)
		if time.Now().After(logAt) {
			logAt = time.Now().Add(failureLogInterval)
			pr.logger.Error("the replica is offline until it can "+work.what,
				"partition", p.Name().String(), "error", err)
		}
		_ = backoff.Wait(pr.ctx)
	}
}
