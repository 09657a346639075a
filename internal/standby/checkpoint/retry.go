package checkpoint

import (
	"context"
	"time"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/sys/retry"
)

const (
	// stepTimeout limits a request with its retries. It outlasts an election.
	stepTimeout = 15 * time.Second

	firstPause   = 10 * time.Millisecond
	longestPause = 500 * time.Millisecond
)

// attempt repeats a request while its error may pass, for a limited time.
func attempt[T any](ctx context.Context, try func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	backoff := retry.Backoff{First: firstPause, Max: longestPause}
	for {
		result, err := try(ctx)
		if !isTransient(err) || backoff.Wait(ctx) != nil {
			return result, err
		}
	}
}

// repeat is attempt for a request without a result.
func repeat(ctx context.Context, try func(context.Context) error) error {
	_, err := attempt(ctx, func(ctx context.Context) (struct{}, error) { return struct{}{}, try(ctx) })
	return err
}

func isTransient(err error) bool {
	return fetch.Retriable(err) || errclass.Transient(err) || errclass.BrokerDown(err) || errclass.Unlisted(err) ||
		errclass.Disconnected(err)
}
