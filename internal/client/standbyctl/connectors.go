package standbyctl

import (
	"context"

	"ottla.dev/ottla/internal/client/servicetopic"
	"ottla.dev/ottla/internal/sys/retry"
)

// stopSourceConnectors returns when the source connectors that keep their state in some topics have stopped. They must
// store their last offsets while their other topics are writable, or they repeat records after the promotion.
//
// Ottla's workers stop when their config topic becomes read-only. Other connectors must be stopped by the user, who
// needs that topic to do so, and so they come first.
func (r *promotion) stopSourceConnectors(ctx context.Context, topics []string) error {
	workers, err := request(ctx, r.Source, 0, func(ctx context.Context) ([]servicetopic.Workers, error) {
		return servicetopic.FindWorkers(ctx, r.Source.client, topics)
	})
	if err != nil || len(workers) == 0 {
		return err
	}
	if err := r.awaitConnectors(ctx, workers, false); err != nil {
		return err
	}
	var configs []string
	for _, w := range workers {
		configs = append(configs, w.Configs...)
	}
	if err := r.makeReadOnly(ctx, configs); err != nil {
		return err
	}
	return r.awaitConnectors(ctx, workers, true)
}

func (r *promotion) awaitConnectors(ctx context.Context, workers []servicetopic.Workers, includePausing bool) error {
	for attempt := range retry.Every(pollInterval).Within(r.Wait).Loop(ctx) {
		running, err := request(ctx, r.Source, 0, func(ctx context.Context) (servicetopic.Sources, error) {
			return servicetopic.RunningSources(ctx, r.Source.client, workers)
		})
		if !includePausing {
			running.Pausing = nil
		}
		waiting := running.Waiting()
		if err != nil || len(waiting) == 0 {
			return err
		}
		r.Observe.report(Progress{Step: StopWrites, Waiting: waiting})
		if attempt.IsLast() {
			return &GaveUpError{After: r.Wait, Waiting: waiting}
		}
	}
	return ctx.Err()
}
