package backup

import (
	"context"
	"fmt"
	"sync"

	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/tier/point"
)

// A backup does not copy the remote segments of a tiered partition; it stores only their list, the chain. If a
// lifecycle rule has deleted one of the objects, the backup would report success and still be incomplete. So each
// broker checks the chains of its partitions (members) before it completes its share of the backup, and tiered storage
// uploads again the missing segments that are still on the disk.

// parallelChecks is the number of partitions whose remote segments are checked at the same time.
const parallelChecks = 8

// secureChains checks and repairs the remote segments that the members name, and counts the segments that remain lost.
// A loss does not fail the backup of everything else. The point goes on naming the lost segments, so that a restore
// reports their offsets, and can use an object that has been put back.
func (c *copier) secureChains(ctx context.Context, members []*member) (totals point.Totals, _ error) {
	ctx = objstore.WithProgress(ctx, func() { c.update(func() { c.state.Checks++ }) })
	lost := make([][]chain.Entry, len(members))
	errs := make([]error, len(members))
	slots := make(chan struct{}, parallelChecks)
	var checks sync.WaitGroup
	for i, m := range members {
		if m.Chain == nil {
			continue
		}
		slots <- struct{}{}
		checks.Go(func() {
			defer func() { <-slots }()
			lost[i], errs[i] = c.worker.cfg.SecureChain(ctx, m.replica, *m.Chain)
		})
	}
	checks.Wait()
	for i, m := range members {
		if errs[i] != nil {
			return totals, retryf("checking the remote segments of %s: %w", m.Name(), errs[i])
		}
		for _, e := range lost[i] {
			totals.Add(point.Totals{
				// A lost index object stands for all segments that it lists.
				LostSegments: int(max(e.Segments, 1)),
				FirstLost:    fmt.Sprintf("%s, offsets %d to %d", m.Name(), e.Start, e.End-1),
			})
		}
	}
	return totals, nil
}
