package tier

import (
	"context"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/kafka/model"
)

// A user may switch tiering off and remove remote.log.delete.on.disable right afterwards, before the objects are
// deleted. After a restart, no config then shows that the topic was ever tiered, and its objects would stay for ever.
// So once in each leader epoch, a replica of an untiered partition looks in the catalog for a chain, the list of a
// partition's remote segments. If there is a chain, the scheduler completes the switch (switchoff.go).

// findLeftovers loads the chains of untiered partitions on this broker, if they have any. One request serves many
// partitions.
func (s *Service) findLeftovers(ctx context.Context, partitions []*broker.Partition) {
	// The map is rebuilt on each call, so that it forgets the replicas that were removed.
	searched := make(map[*broker.Partition]model.Epoch, len(partitions))
	pending := make(map[*broker.Partition]model.Epoch)
	var ids []model.TopicIDPartition
	for _, p := range partitions {
		epoch := p.Role().Epoch
		if last, ok := s.work.searched[p]; ok && last == epoch {
			searched[p] = epoch
			continue
		}
		pending[p] = epoch
		ids = append(ids, p.ID())
	}
	chains, err := s.cfg.Catalog.Get(ctx, ids...)
	if err != nil { // the next pass tries again
		s.cfg.Log.Debug("cannot search for the remote state of untiered partitions", "error", err)
	}
	for p, epoch := range pending {
		c, responded := chains[p.ID()]
		if responded {
			searched[p] = epoch
		}
		// Version 0 means that the partition has no chain.
		if c.Version > 0 {
			p.SetChain(c)
		}
	}
	s.work.searched = searched
}
