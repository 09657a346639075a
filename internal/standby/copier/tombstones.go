package copier

import (
	"context"
	"fmt"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// This file deals with a copy that has been behind for delete.retention.ms, and so may lack tombstones or markers. A
// later copy stops. With a short retention no first copy would ever end, so that one is compared with the source once
// it has caught up, and counts as not validated until then.

// A proof is that comparison.
type proof struct {
	isDue bool
	// result is nil until it has started.
	result <-chan error
}

func (p *partition) mayMiss(fresh freshness, now time.Time) bool {
	retention := config.Span(p.local.Topic.Settings().DeleteRetentionMs, time.Millisecond)
	return mayCompact(p.local) && fresh.mayMiss(retention, now)
}

// checkTombstones is called before offsets without records are copied, which the source had at the given time or later.
func (p *partition) checkTombstones(asked time.Time) error {
	switch {
	case !p.mayMiss(p.progress.fresh, asked):
		return nil
	case p.progress.fresh.isFirstCopy:
		p.progress.proof = proof{isDue: true}
		p.publish(func(s *status) { s.validated = false })
		return nil
	}
	return newStop(mirror.Compacted, "the copy was behind for longer than delete.retention.ms, and the source "+
		"has compacted its log after offset %d, so it may have removed tombstones or markers", p.end)
}

// deriveFreshness finds out how fresh a log is that an earlier leader, or this cluster's producers, have filled.
func (p *partition) deriveFreshness(saved Saved, now time.Time) {
	g := &p.progress
	// What the log lacks was written after its last record.
	last, _ := p.local.Log().LastTimestamp()
	g.fresh = freshness{since: time.UnixMilli(last)}
	if saved.End > p.local.StartOffset() {
		if saved.End <= p.end {
			g.fresh.since = later(g.fresh.since, saved.Time)
		}
		return
	}
	// No checkpoint has any of its records. Those that were copied have been read since this time.
	first := freshness{since: later(p.topic.Since, saved.Time), isFirstCopy: true}
	g.proof.isDue = p.mayMiss(first, now) // the earlier leader may have owed it
	if !p.topic.Adopted {
		g.fresh = first
	}
}

// followProof starts a proof that is due when the copy has caught up, and takes its result. The copy goes on meanwhile.
func (l *link) followProof(ctx context.Context, p *partition) error {
	g := &p.progress
	if g.proof.isDue && g.proof.result == nil && g.isAtEnd {
		result := make(chan error, 1)
		remote := l.remoteLog(p)
		end := p.end
		l.running.Go(func() { result <- l.prove(ctx, p, remote, end) })
		g.proof.result = result
	}
	select {
	case err := <-g.proof.result:
		g.proof = proof{isDue: err != nil}
		return err
	default:
		return nil
	}
}

// prove returns a verdict unless compaction explains all that differs between the logs below an offset. It uses only
// the fields of p that never change.
func (l *link) prove(ctx context.Context, p *partition, remote *remoteLog, end model.Offset) error {
	l.searches <- struct{}{}
	defer func() { <-l.searches }()
	for v := l.newVerifier(p.local, remote, 0, end); !p.isRetired.Load(); {
		isDone, err := v.advance(ctx)
		switch {
		case err != nil:
			return fmt.Errorf("comparing the first copy with the source: %w", err)
		case !isDone:
		case v.hasCorrupt: // no fault of the source; a replica can repair it
			return fmt.Errorf("comparing the first copy with the source: %w", batch.ErrCorrupt)
		case v.Different > 0:
			d := v.Differences[0]
			return newStop(mirror.Compacted, "the first copy took longer than delete.retention.ms, and has missed a "+
				"tombstone or a marker: at offset %d, %s", d.Offset, d.What)
		case v.To < end:
			return errLagging
		case v.Next >= end:
			return nil
		default:
			v = l.newVerifier(p.local, remote, v.Next, end)
		}
	}
	return context.Canceled
}
