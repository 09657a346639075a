package standby

import (
	"context"
	"math"
	"sync"
	"time"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/standby/checkpoint"
)

const (
	// noLimit lets a replica compact, upload and delete all of its records.
	noLimit = model.Offset(math.MaxInt64)
	// raiseTimeout bounds one round of raising log start offsets.
	raiseTimeout = 5 * time.Second
	// concurrentRaises is how many log start offsets are raised at once. Each waits for the disk.
	concurrentRaises = 32
)

// followCheckpoints keeps the replicas on this broker in step with the last checkpoints, until ctx ends.
func (s *Service) followCheckpoints(ctx context.Context, current *session) {
	failures := problemLog{log: s.cfg.Log, message: "cannot raise the log start offset of a mirror"}
	// A replica can be opened or start to lead without a change of the metadata.
	again := time.NewTicker(checkpointInterval)
	defer again.Stop()
	for {
		saved := current.store.Changed()
		s.setLimits(current)
		failures.note(ctx, s.raiseStarts(ctx, current))
		select {
		case <-saved:
		case <-current.changed:
		case <-again.C:
		case <-ctx.Done():
			return
		}
	}
}

// mirrorReplicas yields the replicas of mirror topics on this broker, each with its standby.
func (s *Service) mirrorReplicas(yield func(*broker.Partition, string) bool) {
	for p := range s.broker.Partitions() {
		m := p.Topic.Mirror()
		if m.State == mirror.Mirroring && !yield(p, m.Standby) {
			return
		}
	}
}

func (s *Service) setLimits(current *session) {
	current.mu.Lock()
	defer current.mu.Unlock()
	for p, standby := range s.mirrorReplicas {
		limit := rewindLimit(current.store.Last(standby), p.ID())
		if hold, held := current.holds[standby][p.ID()]; held {
			limit = min(limit, hold)
		}
		p.SetRewindLimit(limit)
	}
}

// rewindLimit returns the offset below which a failover to a checkpoint, which may be nil, changes nothing in a
// partition. That is the start of the transactions that are open where it rewinds to: it may abort one that the copy
// has since seen committed, and neither compaction nor an upload can be undone.
func rewindLimit(cp *checkpoint.Checkpoint, id model.TopicIDPartition) model.Offset {
	p, found := entryOf(cp, id)
	_, hasTopic := entryOf(cp, model.TopicIDPartition{ID: id.ID})
	switch {
	case hasTopic && cp.Instant:
		return min(p.Stable, p.End) // 0 for a partition that was added after the instant
	case found && p.Keep != model.NoOffset:
		return min(p.Stable, p.Keep)
	}
	return noLimit
}

func (s *Service) raiseStarts(ctx context.Context, current *session) (failure error) {
	ctx, cancel := context.WithTimeout(ctx, raiseTimeout)
	defer cancel()
	var raising sync.WaitGroup
	var first sync.Once
	slots := make(chan struct{}, concurrentRaises)
	for p, standby := range s.mirrorReplicas {
		saved, found := entryOf(current.store.Last(standby), p.ID())
		if !found || !p.Role().Leading || saved.Start <= p.StartOffset() {
			continue
		}
		slots <- struct{}{}
		raising.Go(func() {
			defer func() { <-slots }()
			if err := s.broker.RaiseMirrorStart(ctx, p, saved.Start); err != nil && p.Role().Leading {
				first.Do(func() { failure = err })
			}
		})
	}
	raising.Wait()
	return failure
}
