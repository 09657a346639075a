package worker

import (
	"context"
	"time"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/text/warnlist"
	"ottla.dev/ottla/internal/worker/store"
)

// This file has what a runner does for a sink that holds topics.

// maxHeldWarnings limits the warnings about held topics. Details.Tables has all of them.
const maxHeldWarnings = 20

// backOff waits before the next attempt. A request to skip a record ends the wait, because only an attempt can do that.
func (r *runner) backOff(ctx context.Context, wait time.Duration) error {
	if len(heldWarnings(r.meter.Details().Tables)) == 0 {
		return retry.Sleep(ctx, wait)
	}
	for end := time.Now().Add(wait); time.Now().Before(end); {
		if err := retry.Sleep(ctx, min(skipPoll, time.Until(end))); err != nil {
			return err
		}
		for _, request := range r.requests() {
			if request.Kind == store.SkipRequest && request.Expires > r.lastSkip {
				r.lastSkip = request.Expires
				return nil
			}
		}
	}
	return ctx.Err()
}

func heldWarnings(tables []connectstatus.Table) (warnings []string) {
	for _, t := range tables {
		if t.State == connectstatus.TableHeld {
			warnings = append(warnings, t.String())
		}
	}
	return warnlist.Limit(warnings, maxHeldWarnings, "topics are held")
}
