package checkpoint

import (
	"context"
	"time"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/sys/retry"
)

// This file retries the single requests with which checkpoints are read and applied. A checkpoint takes many requests
// to many brokers. If one leader moves meanwhile, only the affected step is repeated, instead of the whole checkpoint.

const (
	// stepTimeout limits a request together with its retries. It is long enough for a leader election.
	stepTimeout = 15 * time.Second

	firstPause   = 10 * time.Millisecond
	longestPause = 500 * time.Millisecond
)

// retryForResult calls try until it succeeds, fails with an error that is not transient, or stepTimeout has passed.
// After a timeout it returns try's last error, which names the cause.
func retryForResult[T any](ctx context.Context, try func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	backoff := retry.Backoff{First: firstPause, Max: longestPause}
	for {
		result, err := try(ctx)
		// nil is not transient, so a success returns here too. Wait fails when ctx ends.
		if !isTransient(err) || backoff.Wait(ctx) != nil {
			return result, err
		}
	}
}

// retryStep is like retryForResult, for a request without a result.
func retryStep(ctx context.Context, try func(context.Context) error) error {
	_, err := retryForResult(ctx, func(ctx context.Context) (struct{}, error) { return struct{}{}, try(ctx) })
	return err
}

// isTransient reports whether an error is likely to end by itself, as when a leader or a coordinator moves, or a broker
// restarts.
func isTransient(err error) bool {
	return fetch.Retriable(err) || errclass.Transient(err) || errclass.BrokerDown(err) || errclass.Unlisted(err) ||
		errclass.Disconnected(err)
}
