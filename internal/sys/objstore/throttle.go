package objstore

import (
	"errors"
	"net/http"
	"time"

	"ottla.dev/ottla/internal/sys/retry/httpretry"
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
	return throttledError{error: err, asked: httpretry.After(header, time.Now())}
}

// pauseAfter is Pause for a particular error. It obeys Retry-After up to half of the timeout, because an enclosing
// attempt, such as an upload in parts, would take a longer wait for a stall.
func (p Policy) pauseAfter(failures int, err error) time.Duration {
	busy, isThrottled := errors.AsType[throttledError](err)
	switch {
	case !isThrottled:
		return p.Pause(failures)
	case busy.asked > 0:
		return min(busy.asked, p.Timeout/2)
	}
	return p.Pause(failures + throttledDoublings)
}
