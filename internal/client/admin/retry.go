package admin

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/sys/retry"
)

// The Kafka client retries broken connections and some error codes, but it returns most errors of
// single partitions, groups and resources inside a successful response. Retry and Retrying repeat
// such a request. They are for requests that are safe to repeat: those that read, and those that
// set a state. A request that creates or deletes something would fail on its own earlier success;
// see Repeats.

const (
	firstRetryPause = 50 * time.Millisecond
	maxRetryPause   = 500 * time.Millisecond
)

// Retry calls attempt until its results contain no transient error, or until the deadline of ctx
// is near, and returns the last results. Without a deadline it calls attempt once. If T has errors
// inside, hasTransient must know it.
func Retry[T any](ctx context.Context, attempt func() (T, error)) (T, error) {
	return retryWhile(ctx, attempt, mayPass)
}

// mayPass reports whether an attempt has a transient error, as a whole or in a part of its result.
func mayPass[T any](result T, err error) bool {
	// A failed request has no response, whereas kadm also returns partial results.
	_, isResponse := any(result).(kmsg.Response)
	return isTransient(err) || (err == nil || !isResponse) && hasTransient(result)
}

// RetryListing is Retry for an attempt that lists the brokers and then sends a request to each. It also starts again
// if one of them has left in between.
func RetryListing(ctx context.Context, attempt func() error) error {
	_, err := retryWhile(ctx,
		func() (struct{}, error) { return struct{}{}, attempt() },
		func(_ struct{}, err error) bool { return isTransient(err) || errclass.Unlisted(err) })
	return err
}

// retryWhile is Retry with the caller's own test of the results.
func retryWhile[T any](ctx context.Context, try func() (T, error), again func(T, error) bool) (result T, err error) {
	deadline, limited := ctx.Deadline()
	for attempt := range retry.Doubling(firstRetryPause, maxRetryPause).Loop(ctx) {
		next, nextErr := try()
		if attempt.Number > 1 && nextErr != nil && ctx.Err() != nil {
			break // the previous error names the cause, whereas this one is only the timeout
		}
		result = next
		err = nextErr
		if !limited || !again(result, err) || time.Until(deadline) < 2*attempt.Pause() {
			break
		}
	}
	return result, err
}

// Retrying returns a Requestor that sends requests through r with Retry.
func Retrying(r kmsg.Requestor) kmsg.Requestor {
	switch r.(type) {
	case retrying, once:
		return r
	}
	return retrying{r}
}

// Once returns a Requestor that Retrying leaves unchanged. It is for a caller that has its own loop of attempts, or
// that would rather do without a result than wait for it.
func Once(r kmsg.Requestor) kmsg.Requestor { return once{r} }

type once struct{ kmsg.Requestor }

type retrying struct{ kmsg.Requestor }

// Request implements kmsg.Requestor.
func (r retrying) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	if req.Key() == kmsg.Metadata.Int16() { // its error codes describe the partitions, and are the result
		return r.Requestor.Request(ctx, req)
	}
	return retryWhile(ctx,
		func() (kmsg.Response, error) { return r.Requestor.Request(ctx, req) },
		func(resp kmsg.Response, err error) bool {
			return mayPass(resp, err) || errclass.Unlisted(err) && !namesBroker(req)
		})
}

// preferring sends requests to one broker, and through the whole client if that broker has stopped.
type preferring struct{ broker, client kmsg.Requestor }

// Request implements kmsg.Requestor.
func (p preferring) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	resp, err := p.broker.Request(ctx, req)
	if errclass.BrokerDown(err) || errclass.Unlisted(err) {
		return p.client.Request(ctx, req)
	}
	return resp, err
}

// isTransient reports whether a request that failed with err is likely to succeed soon.
func isTransient(err error) bool {
	if errors.Is(err, ErrNoCoordinator) { // its partition is offline
		return false
	}
	var shards *kadm.ShardErrors
	if errors.As(err, &shards) {
		return slices.ContainsFunc(shards.Errs, func(s kadm.ShardError) bool {
			return isTransient(s.Err) || isBrokerDown(s)
		})
	}
	return errclass.Transient(err) || errclass.BrokerDown(err)
}

// isBrokerDown reports whether a part of a request failed because its broker has just stopped. The
// next attempt goes to the broker that takes over. It is false if no bootstrap server responds, so
// that a wrong address fails at once.
func isBrokerDown(s kadm.ShardError) bool {
	if errclass.Unlisted(s.Err) {
		return !namesBroker(s.Req)
	}
	return errclass.BrokerDown(s.Err) || s.Broker.NodeID >= 0 && errclass.Disconnected(s.Err)
}

// namesBroker reports whether a request may be about one broker, so that no other can take it over.
func namesBroker(req kmsg.Request) bool {
	switch req.(type) {
	case *kmsg.DescribeConfigsRequest, *kmsg.AlterConfigsRequest, *kmsg.IncrementalAlterConfigsRequest,
		*kmsg.DescribeLogDirsRequest, *kmsg.AlterReplicaLogDirsRequest:
		return true
	}
	return false
}

// Timed returns a requestor that limits each request of r to the timeout.
func Timed(r kmsg.Requestor, timeout time.Duration) kmsg.Requestor { return timed{r, timeout} }

type timed struct {
	kmsg.Requestor
	timeout time.Duration
}

// Request implements kmsg.Requestor.
func (t timed) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	ctx, cancel := context.WithTimeout(ctx, t.timeout)
	defer cancel()
	return t.Requestor.Request(ctx, req)
}
