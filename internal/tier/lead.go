package tier

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
)

// Results of a change, besides its own errors.
var (
	// errUnchanged means that the chain already is as the change wants it.
	errUnchanged = errors.New("nothing to commit")
	// errOvertaken means that another change has made this one pointless. The next pass starts afresh.
	errOvertaken = errors.New("the chain of remote segments has changed meanwhile")
)

const (
	// commitAttempts limits how often one commit is tried.
	commitAttempts = 4
	// maxDropped bounds a chain's record while objects cannot be deleted. The sweep finds the others.
	maxDropped = 128
)

// A change derives the next version of a chain. After a lost reply it is applied again, possibly to its
// own result, so it must recognize that.
type change func(chain.Chain) (chain.Chain, error)

// commit applies a change to the claimed chain of a partition that this broker leads in the given epoch.
func (s *Service) commit(ctx context.Context, p *broker.Partition, epoch model.Epoch, apply change) error {
	base := *p.Chain()
	for attempt := 1; ; attempt++ {
		if _, err := p.Lead(epoch); err != nil || base.LeaderEpoch != epoch {
			return broker.ErrNotLeader
		}
		next, err := apply(base)
		if errors.Is(err, errUnchanged) {
			return nil
		}
		if err != nil {
			return err
		}
		next.Dropped = next.Dropped[max(0, len(next.Dropped)-maxDropped):]
		next, err = s.cfg.Catalog.Put(ctx, p.ID(), next)
		if err == nil {
			p.SetChain(next)
			return nil
		}
		if attempt == commitAttempts {
			return fmt.Errorf("committing the remote state: %w", err)
		}
		if base, err = s.loadChain(ctx, p); err != nil {
			return err
		}
	}
}

// loadChain reads a partition's chain from the catalog, and publishes it.
func (s *Service) loadChain(ctx context.Context, p *broker.Partition) (chain.Chain, error) {
	chains, err := s.cfg.Catalog.Get(ctx, p.ID())
	if err != nil {
		return chain.Chain{}, fmt.Errorf("loading the remote state: %w", err)
	}
	c := chains[p.ID()]
	p.SetChain(c)
	return c, nil
}

// control does the work for a partition that needs no store: it claims the chain, empties it if tiering
// was switched off, and applies retention.
func (s *Service) control(t *term) error {
	tiered := t.p.TieringEnabled()
	t.sawTiered = t.sawTiered || tiered
	if !tiered {
		t.p.EvictShortFollower()
	}
	// An upload that was under way may commit after the switch.
	if t.settled() && !t.p.Tiered() {
		return nil
	}
	err := s.claim(t, tiered)
	if err == nil && tiered {
		err = s.maintain(t)
	} else if err == nil && t.claimed() {
		err = s.switchOff(t)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if err == nil && (!t.controlled || t.tiered != tiered) {
		t.changed = time.Now()
		t.controlled = true
		t.tiered = tiered
	}
	return err
}

// claim commits the chain in the term's epoch, without the part that disagrees with the log. If the
// partition has no chain, it begins one only if create is set.
func (s *Service) claim(t *term, create bool) error {
	if t.claimed() {
		return nil
	}
	old, err := s.loadChain(t.ctx, t.p)
	if err != nil || t.claimed() || old.Version == 0 && !create {
		return err
	}
	if old.Version > 0 && old.LeaderEpoch > t.epoch {
		return broker.ErrNotLeader
	}
	log := describeLog(t.p.Log(), t.epoch)
	if err := t.leads(); err != nil { // a follower may have truncated the log meanwhile
		return err
	}
	next := chain.Chain{Start: log.start, End: log.start, FirstEpoch: t.epoch}
	if old.Version > 0 {
		next = t.p.Rewound(old, s.nowMs())
		next = next.Cut(commonEnd(next, log), s.nowMs())
	}
	next.LeaderEpoch = t.epoch
	if next, err = s.cfg.Catalog.Put(t.ctx, t.p.ID(), next); err != nil {
		return fmt.Errorf("claiming the remote state: %w", err)
	}
	t.p.SetChain(next)
	if next.End < old.End {
		s.cfg.Log.Warn("truncating the remote log to the offset where it diverges from the leader's",
			"partition", t.p.Name().String(), "from", int64(old.End), "to", int64(next.End))
	}
	return nil
}

// describeLog describes the log of the leader of an epoch. The earlier epochs of a log with holes are left
// out: the batches that stand for lost records do not have those records' epochs, and the chain may hold
// the only copy.
func describeLog(l *storage.Log, current model.Epoch) localLog {
	incomplete := l.Loss() != nil // read first, since a repair may end it by raising the start
	log := localLog{start: l.StartOffset(), end: l.EndOffset()}
	for _, e := range l.EpochStarts(math.MaxInt) {
		if incomplete && model.Epoch(e[0]) < current {
			continue
		}
		log.epochs = append(log.epochs, chain.EpochStart{Epoch: model.Epoch(e[0]), Start: model.Offset(e[1])})
	}
	return log
}

// nowMs returns the time to store in a chain. Its data expires some time later.
func (s *Service) nowMs() int64 { return s.cfg.Broker.Clock().Latest().UnixMilli() }
