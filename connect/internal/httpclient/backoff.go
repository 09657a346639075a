package httpclient

import (
	"context"
	"net/http"
	"strconv"
	"time"

	"ottla.dev/ottla/internal/sys/retry"
)

const (
	maxGrowth     = time.Minute     // an exponential back-off grows no further
	maxRetryAfter = 5 * time.Minute // a server cannot delay a task for longer at a time
)

// Backoff decides how often and when a request is retried.
type Backoff struct {
	Retries  int
	Initial  time.Duration
	Constant bool // otherwise the delay doubles, and a random part of up to half of it is left out
}

// Delay returns the time to wait after an attempt, counted from 0. It is at least what the
// Retry-After header of the response requests. The response may be nil.
func (b Backoff) Delay(attempt int, resp *Response, now time.Time) time.Duration {
	delay := b.Initial
	if !b.Constant {
		backoff := retry.Backoff{First: b.Initial, Max: max(b.Initial, maxGrowth)}
		delay = backoff.After(attempt + 1)
	}
	if resp == nil {
		return delay
	}
	header := resp.Header.Get("Retry-After")
	if seconds, err := strconv.ParseUint(header, 10, 32); err == nil {
		return max(delay, min(time.Duration(seconds)*time.Second, maxRetryAfter))
	}
	if at, err := http.ParseTime(header); err == nil {
		return max(delay, min(at.Sub(now), maxRetryAfter))
	}
	return delay
}

// Wait waits for the Delay, or returns the error of ctx if that ends first.
func (b Backoff) Wait(ctx context.Context, attempt int, resp *Response) error {
	return retry.Sleep(ctx, b.Delay(attempt, resp, time.Now()))
}

// Transient reports whether a status usually means that the same request can succeed later.
func Transient(status int) bool {
	return status == http.StatusRequestTimeout || status == http.StatusTooManyRequests ||
		status >= 500 && status != http.StatusNotImplemented
}
