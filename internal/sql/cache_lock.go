package sql

import (
	"context"
	"sync"
	"time"
)

const (
	// stalledUpdate is how long an update may make no progress before the waiting queries give up and scan. A broker
	// may be down, or the updating query's user may be throttled.
	stalledUpdate = 3 * time.Second
	// maxUpdateWait is how long a query waits behind updates that make progress. It is longer, because scans would add
	// to the load that has made them slow.
	maxUpdateWait = 10 * time.Second
)

// updateLock lets one query at a time update a cached table. An update fetches from brokers, so with a plain mutex one
// throttled user would block every other query of that table. Here the holder reports its progress, and the waiting
// queries fall back to scanning the topic as soon as it stalls, or once they have waited for maxUpdateWait.
type updateLock struct {
	held  chan struct{} // has an element while the lock is held
	stall *time.Timer   // closes stalled; only the holder uses it

	mu      sync.Mutex
	stalled chan struct{} // is closed from a stall of the holder until it releases the lock
}

func newUpdateLock() *updateLock {
	return &updateLock{held: make(chan struct{}, 1), stalled: make(chan struct{})}
}

// acquire returns false if the caller should scan instead of waiting.
func (l *updateLock) acquire(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, maxUpdateWait)
	defer cancel()
	select {
	case l.held <- struct{}{}:
	case <-l.stallSignal():
		return false
	case <-ctx.Done():
		return false
	}
	// Read the channel again, because the previous holder may have replaced it during the wait.
	stalled := l.stallSignal()
	l.stall = time.AfterFunc(stalledUpdate, func() { close(stalled) })
	return true
}

// noteProgress is called by the holder, so that the others keep waiting.
func (l *updateLock) noteProgress() {
	// If the timer has fired, it has closed the channel, and must not do so again.
	if l.stall.Stop() {
		l.stall.Reset(stalledUpdate)
	}
}

func (l *updateLock) release() {
	// After a stall the channel is closed, so the next holder needs a new channel.
	if !l.stall.Stop() {
		l.mu.Lock()
		l.stalled = make(chan struct{})
		l.mu.Unlock()
	}
	<-l.held
}

func (l *updateLock) stallSignal() chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.stalled
}
