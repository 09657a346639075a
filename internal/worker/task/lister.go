package task

import (
	"context"
	"sync"
	"time"
)

// A lister runs one request at a time, such as ListOffsets, in the background of a sink's poll loop. In the loop
// itself, a request for an offline partition would delay the records of all other partitions until it timed out. The
// loop calls start, checks result without blocking after later polls, and sets result to nil once it has the value.
type lister[T any] struct {
	startedAt time.Time
	result    chan T // nil unless a listing is under way
	cancel    context.CancelFunc
	running   sync.WaitGroup
}

func (l *lister[T]) start(ctx context.Context, list func(context.Context) T) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	// Each listing has its own buffered channel, so a discarded listing can finish without a receiver.
	result := make(chan T, 1)
	l.startedAt = time.Now()
	l.result = result
	l.cancel = cancel
	l.running.Go(func() {
		defer cancel()
		result <- list(ctx)
	})
}

// reset discards the listing that is under way, and makes the next listing due. It is called for a new assignment,
// because the old result may describe a topic that has since been deleted and created again.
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
