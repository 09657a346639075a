package standbyctl

import (
	"context"
	"time"

	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/sys/retry"
)

// Discard plans to undo a failover, and with req.Execute repeats the request until the topics are mirrors again. It does
// not use the pair's source.
func (p *Pair) Discard(ctx context.Context, req standbyop.DiscardRequest) (standbyop.DiscardPlan, error) {
	req.Name = p.Name
	deadline := time.Now().Add(p.Wait)
	for {
		plan, err := call[standbyop.DiscardPlan](ctx, p.Standby, WorkTime, standbyop.DiscardFailover, req)
		if err != nil || !req.Execute || len(plan.Waiting) == 0 {
			return plan, err
		}
		p.Observe.report(Progress{Step: Discard, Waiting: plan.Waiting})
		if time.Now().After(deadline) {
			return plan, &GaveUpError{After: p.Wait, Waiting: plan.Waiting}
		}
		if err := retry.Sleep(ctx, pollInterval); err != nil {
			return plan, err
		}
	}
}
