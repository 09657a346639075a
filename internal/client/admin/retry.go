package admin

import (
	"context"
	"errors"
	"io"
	"net"
	"reflect"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The Kafka client retries broken connections and some error codes, but it returns most errors of
// single partitions, groups and resources inside a successful response. Retry and Retrying repeat
// such a request. They are for requests that are safe to repeat: those that read, and those that
// set a state. A request that creates or deletes something would fail on its own earlier success.

const (
	firstRetryPause = 50 * time.Millisecond
	maxRetryPause   = 500 * time.Millisecond
)

// Retry calls attempt until its results contain no transient error, or until the deadline of ctx
// is near, and returns the last results. Without a deadline it calls attempt once. T is a result
// type of package kadm or a response of package kmsg.
func Retry[T any](ctx context.Context, attempt func() (T, error)) (T, error) {
	return retryWhile(ctx, attempt, func(result T, err error) bool { return isTransient(err) || hasTransient(result) })
}

// retryWhile is Retry with the caller's own test of the results.
func retryWhile[T any](ctx context.Context, attempt func() (T, error), again func(T, error) bool) (T, error) {
	deadline, limited := ctx.Deadline()
	result, err := attempt()
	for pause := firstRetryPause; limited && again(result, err); pause = min(2*pause, maxRetryPause) {
		if time.Until(deadline) < 2*pause || sleep(ctx, pause) != nil {
			break
		}
		next, nextErr := attempt()
		if nextErr != nil && ctx.Err() != nil {
			break // the previous error names the cause, whereas this one is only the timeout
		}
		result = next
		err = nextErr
	}
	return result, err
}

// Retrying returns a Requestor that sends requests through r with Retry.
func Retrying(r kmsg.Requestor) kmsg.Requestor { return retrying{r} }

type retrying struct{ kmsg.Requestor }

// Request implements kmsg.Requestor.
func (r retrying) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	if req.Key() == kmsg.Metadata.Int16() { // its error codes describe the partitions, and are the result
		return r.Requestor.Request(ctx, req)
	}
	return Retry(ctx, func() (kmsg.Response, error) { return r.Requestor.Request(ctx, req) })
}

// isTransient reports whether a request that failed with err is likely to succeed soon. Some codes
// that Kafka marks as retriable are left out, because for a command they are the result.
func isTransient(err error) bool {
	var shards *kadm.ShardErrors
	if errors.As(err, &shards) {
		return slices.ContainsFunc(shards.Errs, func(s kadm.ShardError) bool {
			return isTransient(s.Err) || isBrokerDown(s)
		})
	}
	var code *kerr.Error
	if !errors.As(err, &code) {
		return false
	}
	switch code {
	case kerr.UnknownTopicOrPartition, kerr.UnknownTopicID, kerr.InconsistentTopicID,
		kerr.UnstableOffsetCommit, kerr.CorruptMessage, kerr.ElectionNotNeeded,
		kerr.PreferredLeaderNotAvailable, kerr.EligibleLeadersNotAvailable:
		return false
	}
	return code.Retriable
}

// isBrokerDown reports whether a part of a request failed because its broker has just stopped. The
// next attempt goes to the broker that takes over. It is false for a bootstrap server, so that a
// wrong address fails at once.
func isBrokerDown(s kadm.ShardError) bool { return s.Broker.NodeID >= 0 && isConnectionError(s.Err) }

// isConnectionError reports whether a broker refused or closed the connection. A host name that does
// not resolve is a mistake in the configuration instead.
func isConnectionError(err error) bool {
	closed := errors.Is(err, io.EOF) || errors.As(err, new(*kgo.ErrFirstReadEOF))
	return closed || errors.As(err, new(*net.OpError)) && !errors.As(err, new(*net.DNSError))
}

// hasTransient reports whether a result has a transient error at any depth. The types of kmsg have
// fields named ErrorCode, and those of kadm have values of type error.
func hasTransient(result any) bool { return valueHasTransient(reflect.ValueOf(result)) }

func valueHasTransient(v reflect.Value) bool {
	switch v.Kind() {
	case reflect.Pointer:
		return valueHasTransient(v.Elem())
	case reflect.Interface:
		err, _ := v.Interface().(error)
		return isTransient(err)
	case reflect.Slice, reflect.Map:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return false
		}
		for _, element := range v.Seq2() {
			if valueHasTransient(element) {
				return true
			}
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if field := v.Type().Field(i); field.IsExported() && fieldHasTransient(field.Name, v.Field(i)) {
				return true
			}
		}
	}
	return false
}

func fieldHasTransient(name string, v reflect.Value) bool {
	if name == "ErrorCode" && v.Kind() == reflect.Int16 {
		return isTransient(kerr.ErrorForCode(int16(v.Int())))
	}
	return valueHasTransient(v)
}
