package backup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"ottla.dev/ottla/internal/broker/forward"
	"ottla.dev/ottla/internal/metadata/backupop"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/tier/point"
)

// With daily backups, a store that is unmounted, emptied or no longer accessible would go unnoticed for up to a day,
// while health reported a recent restore point. So every broker reads the newest point's manifest every few seconds,
// and reports a health condition if it cannot.

const (
	// watchInterval is the time between two reads of the newest manifest.
	watchInterval = 10 * time.Second
	// lastingFailures is the number of consecutive failed reads from which the problem is reported. A single failure
	// may be the read of a point that has just expired.
	lastingFailures = 2
)

// watchStore reads the newest manifest periodically until ctx ends. It runs on every broker and not only on the
// coordinator, since each broker has its own mount and credentials.
func (s *Service) watchStore(ctx context.Context) {
	var newest *backupop.Point
	failures := 0
	for retry.Sleep(ctx, watchInterval) == nil {
		status, err := s.coordinatorStatus(ctx)
		if err != nil {
			continue
		}
		// If the newest point vanishes, the coordinator falls back to an older point or to nil. Keep watching the
		// vanished point, so that the problem is reported until a later backup has succeeded.
		if last := status.Last; last != nil && (newest == nil || supersedes(last, newest)) {
			newest = last
		}
		if newest == nil {
			continue
		}
		if err = s.readManifest(ctx, newest); err == nil {
			failures = 0
			s.unreadable.Store(nil)
			continue
		}
		failures++
		if failures >= lastingFailures {
			s.unreadable.Store(new(fmt.Sprintf("the newest backup cannot be read from the store: %v", err)))
		}
	}
}

// supersedes reports whether p is later than old, by time or by sequence number. Neither is enough alone: sequence
// numbers restart in an emptied store, and clocks can be set back.
func supersedes(p, old *backupop.Point) bool {
	return p.Time.After(old.Time) || point.ID(p.ID).Sequence() > point.ID(old.ID).Sequence()
}

func (s *Service) coordinatorStatus(ctx context.Context) (backupop.Status, error) {
	if s.coordinates() {
		return s.coordinator.status(), nil
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	peer := s.cfg.Broker.Peer(s.coordinatorID())
	return operation.Call[backupop.Status](ctx, peer, backupop.Describe+forward.Suffix, struct{}{})
}

func (s *Service) readManifest(ctx context.Context, p *backupop.Point) error {
	ctx, cancel := context.WithTimeout(ctx, watchInterval)
	defer cancel()
	_, err := s.history.load(ctx, point.ID(p.ID))
	// During a rolling upgrade, the coordinator may write a newer format. The store itself works.
	if errors.Is(err, point.ErrVersion) {
		return nil
	}
	return err
}
