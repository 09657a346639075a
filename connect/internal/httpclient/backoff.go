package httpclient

import (
	"context"
	"math/rand/v2"
	"net/http"
	"strconv"
	"time"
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

// Delay returns the time to wait before a retry, counted from 0. It is at least what the
// Retry-After header of the response requests. The response may be nil.
func (b Backoff) Delay(retry int, resp *Response, now time.Time) time.Duration {
	delay := b.Initial
	if !b.Constant {
		for ; retry > 0 && delay > 0 && delay < maxGrowth; retry-- {
			delay = min(2*delay, maxGrowth)
		}
		delay -= rand.N(delay/2 + 1) //nolint:gosec // jitter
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
func (b Backoff) Wait(ctx context.Context, retry int, resp *Response) error {
	timer := time.NewTimer(b.Delay(retry, resp, time.Now()))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
	return ctx.Err()
}

// Transient reports whether a status usually means that the same request can succeed later.
func Transient(status int) bool {
	return status == http.StatusRequestTimeout || status == http.StatusTooManyRequests ||
		status >= 500 && status != http.StatusNotImplemented
}
