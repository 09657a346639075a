package task

import (
	"context"
	"sync"
	"time"
)

// A lister sends a sink's requests in the background, because a partition that is offline would block the polls.
type lister[T any] struct {
	startedAt time.Time
	result    chan T // nil unless a listing is under way
	cancel    context.CancelFunc
	running   sync.WaitGroup
}

func (l *lister[T]) start(ctx context.Context, list func(context.Context) T) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	result := make(chan T, 1)
	l.startedAt = time.Now()
	l.result = result
	l.cancel = cancel
	l.running.Go(func() {
		defer cancel()
		result <- list(ctx)
	})
}

// reset discards the listing that is under way, which may be of a topic that has been created again since.
func (l *lister[T]) reset() {
	if l.cancel != nil {
		l.cancel()
	}
	l.startedAt = time.Time{}
	l.result = nil
}

// stop ends the listing after the last poll.
func (l *lister[T]) stop() {
	if l.cancel != nil {
		l.cancel()
	}
	l.running.Wait()
}
