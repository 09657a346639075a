package copier

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// A holeCheck verifies a mirror's holes, the offsets that the source had compacted away before they were copied
// (holes.go).
//
// Say offset 5 was missing because offset 900 had replaced it, and the source then has an election whose epochs do not
// show that 900 has survived. If the new leader has offset 5 again and no later record with its key, the mirror lacks
// that key for good. So the check compares both logs from the first hole on, as `ottla standby verify` does, and stops
// the copy at any difference that compaction does not explain. A first copy that takes longer than delete.retention.ms
// is checked in the same way (tombstones.go).
//
// The check starts when the copy has caught up, and runs in the background. The copy goes on meanwhile, but is reported
// as not validated, so no checkpoint relies on it.
type holeCheck struct {
	isDue bool
	// result and cancel are nil until the check has started.
	result <-chan error
	cancel context.CancelFunc
}

var errOtherLeader = fmt.Errorf("the source's leader has changed: %w", kerr.FencedLeaderEpoch)

// requireHoleCheck schedules a check of the unresolved holes against the source's current leader. It cancels a check
// that has started.
func (p *partition) requireHoleCheck() {
	if p.holeCheck.cancel != nil {
		p.holeCheck.cancel()
	}
	p.holeCheck = holeCheck{isDue: true}
	// The check accepts a hole because of any later record in the source, even a record that has not been copied yet.
	// So the holes stay unresolved after the check, up to a high watermark that is not known yet.
	p.holes.until = model.NoOffset
	p.holes.epoch = p.fetchRoute.leader.Epoch
	p.holes.canValidate = false
	p.holes.isConfirmed = true
	p.publishHoles()
	p.publish(func(s *status) { s.validated = false })
}

// pollHoleCheck starts a due check once the copy has caught up, and returns the result of a finished check. It does not
// block.
func (l *link) pollHoleCheck(ctx context.Context, p *partition) error {
	if p.holeCheck.isDue && p.holeCheck.result == nil && p.progress.isAtEnd {
		ctx, cancel := context.WithCancel(ctx)
		// The buffer lets the goroutine end even if the check is canceled and its result is never received.
		result := make(chan error, 1)
		v := &holeChecker{link: l, p: p, remote: l.remoteLog(p), holes: p.holes, end: p.end}
		l.running.Go(func() {
			defer cancel()
			result <- v.run(ctx)
		})
		p.holeCheck.result = result
		p.holeCheck.cancel = cancel
	}
	// Before a check has started, the channel is nil, and the default case applies.
	select {
	case err := <-p.holeCheck.result:
		// A failed check stays due, so it is repeated unless its error stops the copy.
		p.holeCheck = holeCheck{isDue: err != nil}
		return err
	default:
		return nil
	}
}

// A holeChecker runs a holeCheck in its own goroutine.
type holeChecker struct {
	link   *link
	p      *partition // a fetcher owns it, so use only its immutable and atomic fields
	remote *remoteLog
	holes  unresolvedHoles
	end    model.Offset // of the log when the check started
}

// run returns a lossError if the logs differ in a way that compaction does not explain, and another error if it cannot
// finish.
func (v *holeChecker) run(ctx context.Context) error {
	// This semaphore limits how many checks of a standby run at a time.
	v.link.holeChecks <- struct{}{}
	defer func() { <-v.link.holeChecks }()
	leader := v.remote.route.leader
	err := v.compareHoles(ctx)
	if v.remote.route.leader != leader { // the check has read two replicas, whose logs may differ
		err = errOtherLeader
	}
	if err != nil {
		return fmt.Errorf("comparing the compacted offsets of the copy with the source: %w", err)
	}
	return nil
}

func (v *holeChecker) compareHoles(ctx context.Context) error {
	// holes.from is only a lower bound. If the log has no hole after it, there is nothing to compare.
	hole, err := v.link.firstHole(ctx, v.p, v.holes.from, v.end)
	if err != nil || hole >= v.end {
		return err
	}
	// While a new leader hides its latest records, the records that they have replaced would count as differences.
	if err := v.remote.checkHighWatermark(ctx); err != nil {
		return err
	}
	if err := v.compare(ctx, hole, v.end); err != nil || !v.isOverdue() {
		return err
	}
	// A hole may have held a tombstone that has expired since. Its only trace is an earlier record that the mirror has
	// and the source lacks, so compare the offsets before the holes too.
	return v.compare(ctx, 0, hole)
}

// isOverdue reports whether the source may have removed a tombstone or a marker that the log lacks.
func (v *holeChecker) isOverdue() bool {
	return v.p.mayMiss(tombstoneClock{since: v.holes.since}, time.Now())
}

// stop returns the error for a difference. It names no offset below which the logs agree, so a resync copies the whole
// partition again.
func (v *holeChecker) stop(at model.Offset, what string) *lossError {
	if v.isOverdue() {
		return newStop(mirror.Compacted, "the copy took longer than delete.retention.ms, and has missed what the "+
			"source had compacted its log with: at offset %d, %s", at, what)
	}
	return newStop(mirror.Truncated, "the source has lost records with which it had compacted its log before that "+
		"was copied: at offset %d, %s", at, what)
}

// compare compares a range of offsets as Verify does.
func (v *holeChecker) compare(ctx context.Context, from, to model.Offset) error {
	for from < to {
		part := v.link.newVerifier(v.p.local, v.remote, from, to)
		// The holes show that the source compacts the topic, whatever the mirror's cleanup policy is.
		part.standbyLacks.mayCompact = true
		part.sourceLacks.mayCompact = true
		if err := v.finish(ctx, part); err != nil {
			return err
		}
		// The verifier lowers To to the source's high watermark, but this check must cover the whole range.
		if part.To < to {
			return errLagging
		}
		from = part.Next
	}
	return nil
}

// finish runs a verifier to its end, and returns a lossError if it has found a difference.
func (v *holeChecker) finish(ctx context.Context, part *verifier) error {
	for isDone := false; !isDone; {
		err := v.p.interruption(ctx)
		if err == nil {
			isDone, err = part.advance(ctx)
		}
		if err != nil {
			return err
		}
	}
	switch {
	case part.hasCorrupt: // no fault of the source; a replica can repair it
		return batch.ErrCorrupt
	case part.Different > 0:
		return v.stop(part.Differences[0].Offset, part.Differences[0].What)
	}
	return nil
}
