package standbyctl

import (
	"context"
	"fmt"
	"strings"
	"time"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/sys/retry"
)

const (
	pollInterval = 250 * time.Millisecond
	// failureTimeout is how long a standby may have failed before a wait for its copy ends. A restart of the source
	// makes it fail for a while.
	failureTimeout = time.Minute
)

// Step is a part of a long run.
type Step int

// The steps. Up to Promote, they are in the order of a failback.
const (
	StopWrites      Step = iota + 1 // topics of the source become read-only
	EndTransactions                 // the open transactions of the former source end
	Compare                         // the two sides are compared; Done and Total are partitions
	Save                            // what only the former source has is saved; Done and Total are partitions
	Adopt                           // the former source becomes the standby
	Copy                            // the standby catches up; Done and Total are offsets
	Promote                         // the promotion waits, or is carried out
	AllowWrites                     // a switch-over that has not happened is undone
	Watch                           // the former source is watched for new records
	SaveTails                       // what a failover removes is saved; Done and Total are partitions
	Discard                         // a failover is undone
)

// Progress is what a run is doing. The same value may be reported repeatedly.
type Progress struct {
	Step Step
	// Switched means that the clusters have swapped their roles, as in the second half of a failback.
	Switched    bool
	Waiting     []string
	Done, Total int64
}

// An Observer is told the progress, by one goroutine at a time. It may be nil.
type Observer func(Progress)

func (o Observer) report(p Progress) {
	if o != nil {
		o(p)
	}
}

// GaveUpError means that what a step has waited for has not happened in time.
type GaveUpError struct {
	After   time.Duration
	Waiting []string
}

func (e *GaveUpError) Error() string {
	return fmt.Sprintf("gave up after %v: %s", e.After, strings.Join(e.Waiting, "; "))
}

// FailedError means that a standby has been in the state condition.Failed for too long to wait for its copy.
type FailedError struct{ status standbyop.Status }

func (e *FailedError) Error() string {
	return fmt.Sprintf("standby %s has failed: %s; %s", e.status.Name, e.status.Cause, e.status.Fix)
}

// AwaitCopy returns the status of a standby once it has a checkpoint of all its mirror topics. It waits for as long as
// that takes, unless the standby has failed.
func (c *Cluster) AwaitCopy(ctx context.Context, name string, observe Observer) (status standbyop.Status, err error) {
	progress := Progress{Step: Copy}
	lastAlive := time.Now()
	for range retry.Every(pollInterval).Loop(ctx) {
		status, err = c.Status(ctx, name)
		if err != nil {
			return status, err
		}
		if isCopied(status) {
			progress.Done = progress.Total
			progress.Waiting = nil
			observe.report(progress)
			return status, nil
		}
		if status.State != condition.Failed {
			lastAlive = time.Now()
		} else if time.Since(lastAlive) > failureTimeout {
			return status, &FailedError{status}
		}
		if status.Lag != nil {
			progress.Total = max(progress.Total, *status.Lag)
			progress.Done = progress.Total - *status.Lag
		}
		progress.Waiting = nil
		if status.State == condition.Failed || status.State == condition.Degraded {
			progress.Waiting = []string{status.Cause}
		} else if status.HeldBy != "" && progress.Done == progress.Total {
			progress.Waiting = []string{status.HeldBy}
		}
		observe.report(progress)
	}
	return status, ctx.Err()
}

// isCopied reports whether the last checkpoint was taken after each mirror topic became one.
func isCopied(status standbyop.Status) bool {
	for _, t := range status.Topics {
		if t.State == mirror.Mirroring && (status.Checkpoint == nil || status.Checkpoint.Time.Before(t.Since)) {
			return false
		}
	}
	return true
}
