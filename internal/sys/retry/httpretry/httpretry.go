// Package httpretry decides for all HTTP clients whether a response is worth another attempt, and when. It is apart
// from package retry, which does not link net/http, and from errclass, which the object stores may not import.
package httpretry

import (
	"net/http"
	"strconv"
	"time"
)

// Transient reports whether a status usually means that the same request can succeed later.
func Transient(status int) bool {
	return status == http.StatusRequestTimeout || status == http.StatusTooManyRequests ||
		status >= http.StatusInternalServerError && status != http.StatusNotImplemented
}

// Max is the longest that a server can delay a client at a time.
const Max = 5 * time.Minute

// After returns the wait that the header Retry-After requests, in seconds or as a date. It is 0 without a valid header.
func After(header http.Header, now time.Time) time.Duration {
	value := header.Get("Retry-After")
	if seconds, err := strconv.ParseUint(value, 10, 32); err == nil {
		return min(time.Duration(seconds)*time.Second, Max)
	}
	if at, err := http.ParseTime(value); err == nil {
		return min(max(at.Sub(now), 0), Max)
	}
	return 0
}
