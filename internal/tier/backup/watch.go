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

const (
	// watchInterval is the time between two reads of the newest manifest.
	watchInterval = 10 * time.Second
	// lastingFailures is the number of failed reads in a row that are reported. One may be that of a point which has
	// just expired.
	lastingFailures = 2
)

// watchStore reads the newest manifest until ctx ends, so that a store that is unmounted, emptied or no longer
// accessible shows long before the next backup fails. Each broker does it, since each has its own mount and keys.
func (s *Service) watchStore(ctx context.Context) {
	var newest *backupop.Point
	failures := 0
	for retry.Sleep(ctx, watchInterval) == nil {
		status, err := s.coordinatorStatus(ctx)
		if err != nil {
			continue
		}
		// The coordinator forgets a point that has vanished, but only a later one makes up for it.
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
			s.unreadable.Store(new(fmt.Sprintf("the newest restore point cannot be read from the store: %v", err)))
		}
	}
}

// supersedes compares both orders, since sequence numbers restart in an emptied store, and clocks can be set back.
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
	if errors.Is(err, point.ErrVersion) { // the coordinator was upgraded first
		return nil
	}
	return err
}
