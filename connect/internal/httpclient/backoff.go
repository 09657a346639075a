package httpclient

import (
	"time"

	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/retry/httpretry"
)

const maxGrowth = time.Minute // an exponential back-off grows no further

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
	return max(delay, httpretry.After(resp.Header, now))
}
