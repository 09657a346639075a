package sink

import (
	"context"
	"sync"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/jdbc/internal/database"
	"ottla.dev/ottla/internal/client/repair"
)

// The pause between the retries of an idle task doubles within these limits.
const (
	minRetryPause = 100 * time.Millisecond
	maxRetryPause = 10 * time.Second
)

// A retryingSink wraps a sink to retry its waiting rows while no records arrive. A row waits if another row has its
// unique value (see waiting.go), and the sink itself retries only in Put. If a user deletes the other row while the
// topic is idle, the waiting row would otherwise stay unwritten until the next record. No timer runs while no row
// waits.
type retryingSink struct {
	mu sync.Mutex // serializes the timer's goroutine with Put and Close, which use the same connection
	*sink
	timer *time.Timer
	pause time.Duration
	retry func()
	stop  context.CancelFunc
}

func newRetryingSink(ctx context.Context, s *sink) *retryingSink {
	if s.op == database.Upsert {
		s.retryWaiting(ctx) // earlier tasks may have left waiting rows
	}
	r := &retryingSink{sink: s}
	// The retries outlive the context of this call, and end with Close.
	ctx, r.stop = context.WithCancel(context.WithoutCancel(ctx))
	r.retry = func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		// A timer that fired just before Close must not open a new connection.
		if ctx.Err() == nil {
			r.retryWaiting(ctx)
			r.schedule(min(2*r.pause, maxRetryPause))
		}
	}
	if reporter, ok := s.task.(repair.TargetReporter); ok && s.replica {
		go r.watchTarget(ctx, reporter)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.schedule(minRetryPause)
	return r
}

// schedule replaces the timer. The caller holds r.mu.
func (r *retryingSink) schedule(pause time.Duration) {
	if r.timer != nil {
		r.timer.Stop()
	}
	r.pause = pause
	if r.waiting.pending {
		// waiting.due is later after a slow retry, so that retries take only a small share of the task's time.
		r.timer = time.AfterFunc(max(pause, time.Until(r.waiting.due)), r.retry)
	}
}

func (r *retryingSink) Put(ctx context.Context, records []*connect.SinkRecord) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	// The records may have added waiting rows or ended conflicts, so the backoff starts again.
	defer r.schedule(minRetryPause)
	return r.sink.Put(ctx, records)
}

func (r *retryingSink) Close() error {
	// Cancel before locking, to interrupt a retry that holds the lock.
	r.stop()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.timer != nil {
		r.timer.Stop()
	}
	return r.sink.Close()
}
