package standbyctl

import (
	"context"

	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/sys/retry"
)

// Discard plans to undo a failover, and with req.Execute repeats the request until the topics are mirrors again. It does
// not use the pair's source.
func (p *Pair) Discard(ctx context.Context, req standbyop.DiscardRequest) (plan standbyop.DiscardPlan, err error) {
	req.Name = p.Name
	for attempt := range retry.Every(pollInterval).Within(p.Wait).Loop(ctx) {
		plan, err = call[standbyop.DiscardPlan](ctx, p.Standby, WorkTime, standbyop.DiscardFailover, req)
		if err != nil || !req.Execute || len(plan.Waiting) == 0 {
			return plan, err
		}
		p.Observe.report(Progress{Step: Discard, Waiting: plan.Waiting})
		if attempt.IsLast() {
			return plan, &GaveUpError{After: p.Wait, Waiting: plan.Waiting}
		}
	}
	return plan, ctx.Err()
}
