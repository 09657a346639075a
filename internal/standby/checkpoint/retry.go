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

// retryStep calls try until it succeeds, fails with an error that is not transient, or stepTimeout has passed. After a
// timeout it returns try's last error, which names the cause.
func retryStep(ctx context.Context, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	return retry.Doubling(firstPause, longestPause).Do(ctx, isTransient, func() error { return try(ctx) })
}

// retryForResult is like retryStep, for a request with a result.
func retryForResult[T any](ctx context.Context, try func(context.Context) (T, error)) (result T, err error) {
	err = retryStep(ctx, func(ctx context.Context) error {
		result, err = try(ctx)
		return err
	})
	return result, err
}

// isTransient reports whether an error is likely to end by itself, as when a leader or a coordinator moves, or a broker
// restarts.
func isTransient(err error) bool {
	return fetch.Retriable(err) || errclass.Transient(err) || errclass.Unreachable(err)
}
