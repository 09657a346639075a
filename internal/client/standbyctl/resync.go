package standbyctl

import (
	"context"
	"fmt"

	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
)

// A partition stops when its source has lost records, so the offsets that a resync discards may exist nowhere else.
// This file saves them first.

// Resync plans to make stopped partitions follow the source again, and with req.Execute does it. If the pair has a
// Saver, that gets the committed records that are discarded. Resync does not use the pair's source.
func (p *Pair) Resync(ctx context.Context, req standbyop.ResyncRequest) (standbyop.ResyncPlan, error) {
	req.Name = p.Name
	if !req.Execute || p.Saver == nil {
		return p.Standby.Resync(ctx, req)
	}
	preview := req
	preview.Execute = false
	plan, err := p.Standby.Resync(ctx, preview)
	if err != nil {
		return plan, err
	}
	var tails []standbyop.Tail
	for _, d := range plan.Partitions {
		handover := mirror.Handover{Stable: d.First, End: d.First}
		tails = append(tails, standbyop.Tail{Topic: d.Topic, Partition: d.Partition, Handover: handover, High: d.End})
	}
	if err := p.saveTails(ctx, tails); err != nil {
		return plan, fmt.Errorf("nothing was discarded: %w", err)
	}
	req.Saved = append([]standbyop.Discard{}, plan.Partitions...)
	return p.Standby.Resync(ctx, req)
}
