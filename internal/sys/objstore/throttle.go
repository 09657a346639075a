package objstore

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"time"

	"ottla.dev/ottla/internal/sys/retry"
)

// throttledDoublings makes the waits for a busy store four times as long, which is about as long as in Azure's library.
// Other failures keep the short waits, so that a command soon reports a wrong address.
const throttledDoublings = 2

type throttledError struct {
	error
	asked time.Duration // 0 if the store has named no time
}

func (e throttledError) Unwrap() error { return e.error }

// Throttled marks the error of a response if its status means that the store is busy. The header may be nil.
func Throttled(err error, status int, header http.Header) error {
	if status != http.StatusTooManyRequests && status != http.StatusServiceUnavailable {
		return err
	}
	seconds, _ := strconv.ParseUint(header.Get("Retry-After"), 10, 16) // 0 for a date
	asked := time.Duration(seconds) * time.Second
	if date, invalid := http.ParseTime(header.Get("Retry-After")); invalid == nil {
		asked = time.Until(date)
	}
	return throttledError{error: err, asked: asked}
}

// waitAfter is Wait for a particular error. It obeys Retry-After up to half of the timeout, because an enclosing
// attempt, such as an upload in parts, would take a longer wait for a stall.
func (p Policy) waitAfter(ctx context.Context, failures int, err error) error {
	busy, isThrottled := errors.AsType[throttledError](err)
	switch {
	case !isThrottled:
		return p.Wait(ctx, failures)
	case busy.asked > 0:
		return retry.Sleep(ctx, min(busy.asked, p.Timeout/2))
	}
	return p.Wait(ctx, failures+throttledDoublings)
}
