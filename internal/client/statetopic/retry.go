package statetopic

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/sys/retry"
)

// Pauses have jitter, without which two writers that fence each other could do so for ever.
const (
	firstPause = 20 * time.Millisecond
	maxPause   = 500 * time.Millisecond
)

// permanent marks an error that another attempt would repeat.
type permanent struct{ error }

func (p permanent) Unwrap() error { return p.error }

func isPermanent(err error) bool {
	stopped := IsLost(err) || errors.Is(err, ErrClosed)
	unusable := errors.Is(err, ErrMissing) || errors.As(err, new(*InvalidError)) || fetch.IsCorrupt(err)
	rejected := errclass.Permanent(err) || errclass.Unsupported(err) || errclass.Is(err,
		kerr.InvalidConfig, kerr.InvalidRecord, kerr.RecordListTooLarge, kerr.InvalidTransactionTimeout)
	return stopped || unusable || rejected || errors.As(err, new(permanent))
}

// Retry repeats calls of this package until they succeed, fail in a way that needs an operator, or ctx ends. Unlike
// the calls themselves, it also waits for a cluster that cannot be reached.
func Retry(ctx context.Context, try func() error) error {
	return repeat(ctx, func(err error) bool { return !isPermanent(err) }, try)
}

// repeat calls try while it returns an error for which again is true.
func repeat(ctx context.Context, again func(error) bool, try func() error) error {
	var last error
	for range retry.Doubling(firstPause, maxPause).Loop(ctx) {
		err := try()
		switch {
		case err == nil:
			return nil
		case last != nil && ctx.Err() != nil && !isPermanent(err):
			// The attempt was interrupted, so it is the previous one that names the cause.
		case !again(err):
			return err
		default:
			last = err
		}
	}
	return fmt.Errorf("%w; last error: %w", context.Cause(ctx), last)
}
