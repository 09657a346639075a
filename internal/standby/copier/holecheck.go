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

// A proof compares the holes of a doubt with the source, once the copy has caught up. The copy goes on meanwhile, but
// counts as not validated.
type holeCheck struct {
	isDue bool
	// result and cancel are nil until it has started.
	result <-chan error
	cancel context.CancelFunc
}

var errOtherLeader = fmt.Errorf("the source's leader has changed: %w", kerr.FencedLeaderEpoch)

// requireHoleCheck has the current leader of the source resolve an open doubt. It discards a proof that has started.
func (p *partition) requireHoleCheck() {
	if p.holeCheck.cancel != nil {
		p.holeCheck.cancel()
	}
	p.holeCheck = holeCheck{isDue: true}
	// A proof accepts a hole because of any later record at the source. So the doubt outlasts it, until those are copied.
	p.holes.until = model.NoOffset
	p.holes.epoch = p.via.leader.Epoch
	p.holes.canValidate = false
	p.holes.isConfirmed = true
	p.publishHoles()
	p.publish(func(s *status) { s.validated = false })
}

// pollHoleCheck starts a proof that is due when the copy has caught up, and takes its result.
func (l *link) pollHoleCheck(ctx context.Context, p *partition) error {
	if p.holeCheck.isDue && p.holeCheck.result == nil && p.progress.isAtEnd {
		ctx, cancel := context.WithCancel(ctx)
		result := make(chan error, 1)
		v := &holeChecker{link: l, p: p, remote: l.remoteLog(p), holes: p.holes, end: p.end}
		l.running.Go(func() {
			defer cancel()
			result <- v.run(ctx)
		})
		p.holeCheck.result = result
		p.holeCheck.cancel = cancel
	}
	select {
	case err := <-p.holeCheck.result:
		p.holeCheck = holeCheck{isDue: err != nil}
		return err
	default:
		return nil
	}
}

// A prover carries out a proof in its own goroutine.
type holeChecker struct {
	link   *link
	p      *partition // of which it uses only the fields that never change
	remote *remoteLog
	holes  unresolvedHoles
	end    model.Offset // of the log when the proof started
}

// run returns a verdict unless compaction explains all that differs between the logs.
func (v *holeChecker) run(ctx context.Context) error {
	v.link.holeChecks <- struct{}{}
	defer func() { <-v.link.holeChecks }()
	leader := v.remote.route.leader
	err := v.compareHoles(ctx)
	if v.remote.route.leader != leader { // it has read two logs, which may differ
		err = errOtherLeader
	}
	if err != nil {
		return fmt.Errorf("comparing the compacted offsets of the copy with the source: %w", err)
	}
	return nil
}

func (v *holeChecker) compareHoles(ctx context.Context) error {
	hole, err := v.link.firstHole(ctx, v.p, v.holes.from, v.end)
	if err != nil || hole >= v.end {
		return err
	}
	if err := v.remote.checkHighWatermark(ctx); err != nil {
		return err
	}
	if err := v.compare(ctx, hole, v.end); err != nil || !v.isOverdue() {
		return err
	}
	// A tombstone in a hole may have left no other trace than that the source lacks an earlier record.
	return v.compare(ctx, 0, hole)
}

// isOverdue reports whether the source may have removed a tombstone or a marker that the log lacks.
func (v *holeChecker) isOverdue() bool {
	return v.p.mayMiss(tombstoneClock{since: v.holes.since}, time.Now())
}

// stop returns the verdict for a difference. Nothing is agreed, so a resync copies the partition again.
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
		part.inStandby.mayCompact = true
		part.inSource.mayCompact = true
		if err := v.finish(ctx, part); err != nil {
			return err
		}
		if part.To < to {
			return errLagging
		}
		from = part.Next
	}
	return nil
}

// finish returns a verdict if a verifier finds a difference.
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
