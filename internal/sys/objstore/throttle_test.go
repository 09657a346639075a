package objstore_test

import (
	"context"
	"io"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/sys/objstore"
)

func TestBusyStoreGetsMoreTime(t *testing.T) {
	for _, c := range []struct {
		status     int
		retryAfter string
		want       time.Duration
	}{
		{http.StatusInternalServerError, "", 3 * time.Second},
		{http.StatusServiceUnavailable, "", 12 * time.Second},
		{http.StatusTooManyRequests, "7", 4 * 7 * time.Second},
		{http.StatusTooManyRequests, "3600", 4 * 10 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			policy := objstore.DefaultPolicy()
			policy.Jitter = func(limit time.Duration) time.Duration { return limit }
			start := time.Now()
			_ = policy.Do(t.Context(), func(context.Context) error {
				return objstore.Throttled(io.EOF, c.status, http.Header{"Retry-After": {c.retryAfter}})
			})
			if got := time.Since(start); got != c.want {
				t.Errorf("%+v: waited %v", c, got)
			}
		})
	}
}
