package vfs

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/sys/retry"
)

// Shortages makes file operations wait and retry while descriptors or memory are exhausted. Many of
// them are one step of a change that cannot be undone halfway, and an error there would take the
// log directory offline.
type Shortages struct {
	log     *slog.Logger
	ended   chan struct{} // closed when the node stops: operations fail instead of waiting
	once    sync.Once
	retries interface{ Inc() }
	warned  atomic.Pointer[time.Time] // when the last warning was logged
}

const shortageWarnEvery = 10 * time.Second

// NewShortages returns a policy that counts its retries, and warns of them at a limited rate.
func NewShortages(log *slog.Logger, retries interface{ Inc() }) *Shortages {
	return &Shortages{log: log, ended: make(chan struct{}), retries: retries}
}

// Retry is a RetryPolicy.
func (s *Shortages) Retry(path string, err error, failures int) bool {
	if !Shortage(err) {
		return false
	}
	s.retries.Inc()
	last := s.warned.Load()
	if (last == nil || time.Since(*last) >= shortageWarnEvery) && s.warned.CompareAndSwap(last, new(time.Now())) {
		s.log.Warn("out of file descriptors or memory; retrying the file operation. "+
			"If this persists, raise the open file limit (ulimit -n) or the memory limit", "path", path, "error", err)
	}
	backoff := retry.Backoff{First: time.Millisecond, Max: 250 * time.Millisecond}
	return retry.SleepUnless(s.ended, backoff.After(failures+1))
}

// End stops the retries: operations that are waiting for descriptors or memory, and all later ones,
// return their error. It is safe to call on nil.
func (s *Shortages) End() {
	if s != nil {
		s.once.Do(func() { close(s.ended) })
	}
}
