package httpretry_test

import (
	"testing"

	"ottla.dev/ottla/internal/sys/retry/httpretry"
)

func TestTransientStatuses(t *testing.T) {
	for status, want := range map[int]bool{
		0: false, 200: false, 400: false, 401: false, 404: false, 409: false, 501: false,
		408: true, 429: true, 500: true, 502: true, 503: true, 504: true,
	} {
		if got := httpretry.Transient(status); got != want {
			t.Errorf("status %d: got %v", status, got)
		}
	}
}
