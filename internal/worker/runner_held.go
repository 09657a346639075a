package worker

import (
	"context"
	"time"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/text/warnlist"
	"ottla.dev/ottla/internal/worker/store"
)

// A sink holds a topic when it cannot write the topic's next record. If all its topics are held, the task fails, and
// its runner waits before each restart, by default for up to a minute. A user's `ottla connect skip` could time out
// during that wait, because only a running task can skip the record. So this file ends the wait when such a request
// arrives. It also turns held topics into warnings for the status.

// maxHeldWarnings limits the warnings about held topics. Details.Tables has all of them.
const maxHeldWarnings = 20

// backOff waits before the next attempt. If the task holds a topic, a new request to skip a record ends the wait.
func (r *runner) backOff(ctx context.Context, wait time.Duration) error {
	if len(heldWarnings(r.meter.Details().Tables)) == 0 {
		return retry.Sleep(ctx, wait)
	}
	for end := time.Now().Add(wait); time.Now().Before(end); {
		if err := retry.Sleep(ctx, min(skipPoll, time.Until(end))); err != nil {
			return err
		}
		for _, request := range r.requests() {
			// A request stays in the config topic for a while. Its expiry time identifies it, so that it causes only
			// one restart.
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
