package objstore

import (
	"context"
	"errors"
	"fmt"
	"time"

	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/wakeup"
)

// A Policy says how long to wait for a store, and how to retry.
type Policy struct {
	// Timeout is how long an attempt may make no progress. It must be positive.
	Timeout time.Duration
	// Retries is the number of attempts after the first.
	Retries int
	// Backoff is the longest wait before the first retry. It doubles with each retry, up to a minute.
	Backoff time.Duration
	// Jitter chooses a wait of at most limit. If it is nil, the wait is random.
	Jitter func(limit time.Duration) time.Duration
	// OnRetry, if not nil, is told of each failure that is going to be retried.
	OnRetry func(error)
}

const maxBackoff = time.Minute

// DefaultPolicy returns the policy of the stores that Open returns. It outlasts about ten seconds of
// throttling. Longer outages are for the caller to report and to retry.
func DefaultPolicy() Policy {
	return Policy{Timeout: 20 * time.Second, Retries: 4, Backoff: 200 * time.Millisecond}
}

type permanentError struct{ error }

func (e permanentError) Unwrap() error { return e.error }

// Permanent marks an error that a retry cannot cure. It returns nil for nil.
func Permanent(err error) error {
	if err == nil {
		return nil
	}
	return permanentError{err}
}

// IsPermanent reports whether repeating a call cannot cure its error.
func IsPermanent(err error) bool {
	return errors.Is(err, ErrNotFound) || errors.Is(err, ErrRange) || Forbidden(err) ||
		errors.As(err, new(permanentError))
}

// Pause returns the wait before the retry that follows the given number of failures.
func (p Policy) Pause(failures int) time.Duration {
	backoff := retry.Backoff{First: p.Backoff, Max: maxBackoff, Exact: p.Jitter != nil}
	wait := backoff.After(failures)
	if p.Jitter != nil {
		wait = p.Jitter(wait)
	}
	return wait
}

// Retry calls attempt until it succeeds, fails permanently or has used up the retries. An attempt that does
// not call [Progress] for the timeout is canceled. Retry does not wait for a canceled attempt, which may
// hang in a system call, so an attempt must hand over its results only by returning them.
func Retry[T any](ctx context.Context, p Policy, attempt func(context.Context) (T, error)) (T, error) {
	return repeat(ctx, p, func() (T, error) {
		limited, cancel := context.WithCancel(ctx)
		defer cancel()
		return watch(limited, p.Timeout, attempt)
	})
}

func repeat[T any](ctx context.Context, p Policy, try func() (T, error)) (result T, err error) {
	for attempt := range retry.Every(0).Loop(ctx) {
		result, err = try()
		if err == nil {
			return result, nil
		}
		if ctx.Err() != nil {
			break
		}
		if IsPermanent(err) || attempt.Number > p.Retries {
			return result, err
		}
		if p.OnRetry != nil {
			p.OnRetry(err)
		}
		attempt.SetPause(p.pauseAfter(attempt.Number, err))
	}
	if errors.Is(err, ctx.Err()) {
		return result, err
	}
	return result, fmt.Errorf("%w, after: %w", ctx.Err(), err)
}

type progressKey struct{}

// Progress restarts the timeout of the attempt that ctx belongs to.
func Progress(ctx context.Context) {
	if report, ok := ctx.Value(progressKey{}).(func()); ok {
		report()
	}
}

// WithProgress returns a context with which calls of a Store run report whenever they transfer data or succeed. The
// function must not block. It may run concurrently, and after its call has been abandoned.
func WithProgress(ctx context.Context, report func()) context.Context {
	return context.WithValue(ctx, progressKey{}, func() {
		Progress(ctx) // of an enclosing attempt or caller
		report()
	})
}

// watch runs call in a goroutine, and abandons it if it stalls or ctx ends. The caller then cancels ctx.
func watch[T any](ctx context.Context, timeout time.Duration, call func(context.Context) (T, error)) (T, error) {
	var none T
	if err := ctx.Err(); err != nil {
		return none, err
	}
	type outcome struct {
		result T
		err    error
	}
	done := make(chan outcome, 1)
	progressed := wakeup.New()
	report := progressed.Raise
	go func() {
		result, err := call(WithProgress(ctx, report))
		done <- outcome{result, err}
	}()
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	for {
		select {
		case o := <-done:
			if o.err == nil {
				Progress(ctx)
			}
			return o.result, o.err
		case <-progressed:
			timer.Reset(timeout)
		case <-timer.C:
			return none, fmt.Errorf("%w for %v", ErrStalled, timeout)
		case <-ctx.Done():
			return none, ctx.Err()
		}
	}
}
