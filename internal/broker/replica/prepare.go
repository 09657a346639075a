package replica

import (
	"cmp"
	"sync"
	"sync/atomic"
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

// Preparations tracks one kind of such work. It is guarded by Preparer.Applying.
type Preparations struct{ table Table[preparation] }

// preparation has the leader epochs for which a replica's work was last started and finished. The zero value counts as
// finished in epoch 0, in which a partition is new and needs no such work.
type preparation struct{ started, finished model.Epoch }

func (ps *Preparations) of(p Replica) preparation {
	if step := ps.table.Find(p); step != nil {
		return *step
	}
	return preparation{}
}

// Started reports whether the replica's latest work is for a leader epoch.
func (ps *Preparations) Started(p Replica, epoch model.Epoch) bool { return ps.of(p).started == epoch }

// Finished reports whether the replica's latest finished work was for a leader epoch.
func (ps *Preparations) Finished(p Replica, epoch model.Epoch) bool {
	return ps.of(p).finished == epoch
}

// Work describes the work of a preparation. Try makes one attempt, and must be safe to repeat.
type Work struct {
	What     string        // completes "until it can" in a log message
	MaxPause time.Duration // between attempts; 0 means MaxBackoff
	Try      func() error
}

// Work that keeps failing is logged after firstFailureLog, and then once in each failureLogInterval.
const (
	firstFailureLog    = 5 * time.Second
	failureLogInterval = time.Minute
)

// Preparer runs the preparations of all partitions, each in its own goroutine.
type Preparer struct {
	Env

	// Applying is the lock that the broker holds while it applies roles.
	Applying sync.Locker

	failures Table[atomic.Pointer[error]]
}

// Failure returns the last error of the work that keeps a replica from taking its role, or nil.
func (pr *Preparer) Failure(p Replica) error {
	if failure := pr.failures.Find(p); failure != nil {
		if err := failure.Load(); err != nil {
			return *err
		}
	}
	return nil
}

// Prepare starts the work for an epoch, unless it has been started. The work is retried until it succeeds or the epoch
// is over, and then the role is applied again. The caller holds Preparer.Applying.
func (pr *Preparer) Prepare(p Replica, kind *Preparations, epoch model.Epoch, work Work) {
	step := kind.table.Of(p)
	if step.started == epoch || pr.Ctx.Err() != nil {
		return
	}
	step.started = epoch
	pr.Tasks.Go(func() {
		if !pr.retryInEpoch(p, epoch, work) {
			return
		}
		pr.Applying.Lock()
		// The work for a later epoch may have finished first.
		step.finished = max(step.finished, epoch)
		pr.Applying.Unlock()
		p.ReapplyRole()
	})
}

// retryInEpoch reports whether the work has succeeded before the end of the epoch.
func (pr *Preparer) retryInEpoch(p Replica, epoch model.Epoch, work Work) bool {
	failure := pr.failures.Of(p)
	defer failure.Store(nil)
	logAt := time.Now().Add(firstFailureLog)
	for range retry.Doubling(MinBackoff, cmp.Or(work.MaxPause, MaxBackoff)).Loop(pr.Ctx) {
		// The caller of Prepare publishes the new role only afterwards, while it still holds the lock. Without the
		// lock, the first attempt could see the old epoch and give up.
		pr.Applying.Lock()
		role := p.Role()
		pr.Applying.Unlock()
		if role.Dead != nil || role.Epoch != epoch || pr.Ctx.Err() != nil {
			return false
		}
		err := work.Try()
		if err == nil {
			return true
		}
		// The health report shows this error as the reason why the partition is offline.
		failure.Store(&err)
		if time.Now().After(logAt) {
			logAt = time.Now().Add(failureLogInterval)
			pr.Logger.Error("the replica is offline until it can "+work.What,
				"partition", p.Name().String(), "error", err)
		}
	}
	return false
}
